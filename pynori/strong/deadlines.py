"""Fails the futures of requests that have had their time. All have the same time, so one timer serves them."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

from pynori import limits
from pynori.errors import OutcomeNotKnown, PynoriError, Unavailable

T = TypeVar("T")
MakeError = Callable[[], PynoriError]


class Deadlines:
    """The waiting requests of one member. Belongs to its event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[tuple[float, asyncio.Future[Any], MakeError]] = deque()  # by deadline
        self._timer: asyncio.TimerHandle | None = None

    def bound(self, future: asyncio.Future[T], make_error: MakeError) -> asyncio.Future[T]:
        """Give a future an error unless it ends within STRONG_REQUEST_MS_MAX, and return it. It must not be a task."""
        waiting = self._waiting
        while waiting and waiting[0][1].done():
            waiting.popleft()
        deadline = self._loop.time() + limits.STRONG_REQUEST_MS_MAX / 1_000
        waiting.append((deadline, future, make_error))
        if self._timer is None:
            self._timer = self._loop.call_at(deadline, self._expire)
        return future

    def _expire(self) -> None:
        waiting = self._waiting
        now = self._loop.time()
        while waiting and (waiting[0][0] <= now or waiting[0][1].done()):
            _, future, make_error = waiting.popleft()
            if not future.done():
                future.set_exception(make_error())
        self._timer = self._loop.call_at(waiting[0][0], self._expire) if waiting else None


def late_before_write() -> PynoriError:
    return Unavailable(f"nothing was read or written: this node has not caught up with the others {_in_time()}")


def late_in_write() -> PynoriError:
    return OutcomeNotKnown(f"the write may or may not be stored: it was not committed {_in_time()}")


def _in_time() -> str:
    return f"within {limits.STRONG_REQUEST_MS_MAX / 1_000:g} s (STRONG_REQUEST_MS_MAX)"
