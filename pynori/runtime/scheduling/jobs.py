"""Blocking work that can be ended from outside: by a request, by a client that has gone, or by its time.

A job runs in steps, one at a time, each in some thread. Long loops and waits within a step call `check`, which knows
the job of its thread. Native code cannot call it, so the job tells a brake how much time is left.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import Final, TypeVar

from pynori.runtime.clock import SystemClock
from pynori.runtime.scheduling.query_memory import Account

Result = TypeVar("Result")
ITEMS_UNCHECKED: Final = 256

_now_ms = SystemClock().monotonic_ms
_current: ContextVar[Job | None] = ContextVar("job", default=None)


class Job:
    """owner: whose share of the node the work takes. close: gives back what the job holds between its steps."""

    __slots__ = ("_brake", "_end_ms", "_late", "_reason", "close", "memory", "owner")

    def __init__(self, owner: str = "") -> None:
        self.owner = owner
        self.close: Callable[[], None] | None = None
        self.memory: Account | None = None  # of a query whose database has a limit
        self._brake: Callable[[float], None] | None = None
        self._end_ms = math.inf
        self._late: Callable[[], Exception] = TimeoutError
        self._reason: Exception | None = None

    def step(
        self, call: Callable[[], Result], time_ms: float = math.inf, late: Callable[[], Exception] = TimeoutError
    ) -> Result:
        """Run a call in this thread. Raises the reason of `cancel`, or after `time_ms` the error that `late` makes."""
        self._end_ms, self._late = _now_ms() + time_ms, late
        token = _current.set(self)
        try:
            self.brake_with(self._brake)
            return call()
        except Exception:
            self.check()  # native code that was braked does not know why
            raise
        finally:
            _current.reset(token)

    def brake_with(self, brake: Callable[[float], None] | None) -> None:
        """Tell a function the milliseconds that are left, now and whenever that changes."""
        self._brake = brake
        if brake is not None:
            brake(self._end_ms - _now_ms())
        self.check()  # behind the brake: a cancellation may have come between

    def cancel(self, reason: Exception) -> None:
        """Let the step under way and all later ones raise the reason. From any thread."""
        self._reason = reason
        if (brake := self._brake) is not None:
            brake(0)

    def check(self) -> None:
        """Raise when the job is cancelled or its step is late."""
        if self._reason is not None:
            raise self._reason
        if _now_ms() >= self._end_ms:
            raise self._late()


def current() -> Job | None:
    """The job whose step this thread runs."""
    return _current.get()


def check() -> None:
    """Raise when the job of this thread has to end."""
    if (job := _current.get()) is not None:
        job.check()


def checked(items: Iterable[Result]) -> Iterator[Result]:
    """The items, with a `check` now and then."""
    for count, item in enumerate(items, 1):
        if count % ITEMS_UNCHECKED == 0:
            check()
        yield item
