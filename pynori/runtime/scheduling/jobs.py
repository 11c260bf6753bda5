"""Jobs: blocking work that can be stopped by a request, by the disconnection of its client, or by a time limit.

A job runs in *steps*, one at a time, each of which may use a different thread. Stopping is cooperative: long loops and
waits within a step call `check`, which raises if the current job has to end. Native code cannot call `check`. For it,
the job has a *brake*, a function that is told how much time is left, and that stops the native work after that.

Time limits that users can run into count CPU time: that of the step's thread, plus what child processes report through
`charge`. So a step does not time out merely because the machine is overloaded. A limit that only decides when work
moves to another thread counts wall-clock time.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, wait
from contextvars import Context, ContextVar, copy_context
from typing import Final, Protocol, TypeVar

from pynori.runtime.scheduling.query_memory import Account
from pynori.runtime.time.clock import SystemClock

Result = TypeVar("Result")
ITEMS_UNCHECKED: Final = 256
POLL_MS: Final = 50  # how soon a blocked step notices that its job has ended

_now_ms = SystemClock().monotonic_ms
_current: ContextVar[Job | None] = ContextVar("job", default=None)
_charging = threading.Lock()  # guards `_charged_ms` of all jobs


class Brake(Protocol):
    """Stops native work after some milliseconds of wall-clock time or, with `of_cpu`, of its thread's CPU time."""

    def __call__(self, milliseconds: float, of_cpu: bool = False) -> None: ...


class Job:
    """A unit of work that can be cancelled.

    `owner` says whose share of the node the work uses. `close`, if set, releases what the job holds between its steps.
    """

    __slots__ = (
        "_brake",
        "_charged_ms",
        "_cpu_end_ms",
        "_cpu_ms_max",
        "_end_ms",
        "_late",
        "_reason",
        "_thread",
        "close",
        "memory",
        "owner",
    )

    def __init__(self, owner: str = "") -> None:
        self.owner = owner
        self.close: Callable[[], None] | None = None
        self.memory: Account | None = None  # of a query whose database has a limit
        self._brake: Brake | None = None
        self._end_ms = math.inf  # the deadline; under a CPU limit, the earliest time at which that may be used up
        self._cpu_ms_max: float | None = None  # None: the step has no limit of CPU time
        self._cpu_end_ms = math.inf  # by the clock of the step's thread
        self._thread = 0
        self._charged_ms = 0.0
        self._late: Callable[[], Exception] = TimeoutError
        self._reason: Exception | None = None

    def step(
        self,
        call: Callable[[], Result],
        time_ms: float = math.inf,
        late: Callable[[], Exception] = TimeoutError,
        of_cpu: bool = False,
    ) -> Result:
        """Run a call in this thread as a step of the job, and return its result.

        Raises the reason that was given to `cancel`, or after `time_ms` the error that `late` returns. With `of_cpu`,
        only CPU time counts towards `time_ms`.
        """
        self._end_ms, self._late = _now_ms() + time_ms, late
        self._cpu_ms_max = time_ms if of_cpu else None
        if of_cpu:
            self._thread = threading.get_ident()
            self._cpu_end_ms = time.thread_time() * 1_000 + time_ms
            with _charging:
                self._charged_ms = 0.0
        token = _current.set(self)
        try:
            self.brake_with(self._brake)
            return call()
        except Exception:
            self.check()  # Native code that the brake has stopped does not know why, so raise the real reason.
            raise
        finally:
            _current.reset(token)

    def brake_with(self, brake: Brake | None) -> None:
        """Set the job's brake, which is told the remaining milliseconds now and whenever the limit changes."""
        self._brake = brake
        if brake is not None and self._cpu_ms_max is None:
            brake(self._end_ms - _now_ms())
        elif brake is not None:
            brake(self._cpu_left_ms(), True)
        self.check()  # A cancellation may have come just before the brake was set.

    def cancel(self, reason: Exception) -> None:
        """Make the running step and all later ones raise `reason`. Any thread may call this."""
        self._reason = reason
        if (brake := self._brake) is not None:
            brake(0)

    def wait_for(self, future: Future[Result]) -> Result:
        """Block until a future has its result. If the job ends first, the work of the future goes on without it."""
        while not wait([future], POLL_MS / 1_000).done:
            self.check()
        return future.result()

    def check(self) -> None:
        """Raise if the job has been cancelled, or its step has exceeded the time limit."""
        if self._reason is not None:
            raise self._reason
        if _now_ms() < self._end_ms:
            return
        left_ms = self._cpu_left_ms()
        if left_ms <= 0:
            raise self._late()
        if threading.get_ident() == self._thread:
            self._end_ms = _now_ms() + left_ms

    def _cpu_left_ms(self) -> float:
        """Return how much of the step's CPU time is left, or 0 if its limit is on wall-clock time.

        A thread other than the step's own cannot read that thread's CPU clock, and counts only the charged time.
        """
        if self._cpu_ms_max is None:
            return 0.0
        if threading.get_ident() != self._thread:
            return self._cpu_ms_max - self._charged_ms
        return self._cpu_end_ms - time.thread_time() * 1_000 - self._charged_ms


def current() -> Job | None:
    """The job whose step this thread runs."""
    return _current.get()


def context_without_job() -> Context:
    """Return a copy of the present context, for work that must not end with the job that happens to start it."""
    context = copy_context()
    context.run(_current.set, None)
    return context


def check() -> None:
    """Raise when the job of this thread has to end."""
    if (job := _current.get()) is not None:
        job.check()


def charge(cpu_ms: float) -> None:
    """Count CPU time that another process has used for the job of this thread."""
    if (job := _current.get()) is not None:
        with _charging:
            job._charged_ms += cpu_ms


def checked[Result](items: Iterable[Result]) -> Iterator[Result]:
    """Yield the items, and call `check` after every ITEMS_UNCHECKED of them."""
    for count, item in enumerate(items, 1):
        if count % ITEMS_UNCHECKED == 0:
            check()
        yield item
