"""Keeps the order of asyncio calls, also of those that outlive their cancelled tasks.

**Invariant:** a call joins its `Leftovers` in the very step in which its task is cancelled, and leaves them when it has
ended. Whatever waits for those leftovers therefore cannot be overtaken by it.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any, Final, Generic, TypeVar

from pynori.api.long_writes import LongWrite
from pynori.runtime.scheduling.fibers import advance_fibers
from pynori.runtime.time.clock import SystemClock

T = TypeVar("T")
_LOOP_CHECK_S: Final = 0.1  # An event loop tells nobody that it has stopped.
_now_ms = SystemClock().monotonic_ms


def running_future() -> Future[None]:
    """Return a future that no waiter can cancel."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future


class Leftovers:
    """Running calls that no task awaits, as after a cancellation. Any thread and any event loop may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process_id = os.getpid()
        self._loops: dict[Future[None], asyncio.AbstractEventLoop | None] = {}  # by the end of each call

    def __bool__(self) -> bool:
        return bool(self._loops)

    def add(self, ended: Future[None], loop: asyncio.AbstractEventLoop | None) -> None:
        """Note a call that runs on `loop` or, for None, in a thread."""
        with self._lock:
            self._loops[ended] = loop
        ended.add_done_callback(self._remove)

    def _remove(self, ended: Future[None]) -> None:
        with self._lock:
            self._loops.pop(ended, None)

    async def wait(self) -> None:
        """Wait for the calls that were added so far, except those whose loop the program has stopped."""
        with self._lock:
            loops = self._loops.copy()
        for ended, loop in loops.items():
            awaitable = asyncio.wrap_future(ended)
            try:
                while not ended.done() and (loop is None or loop.is_running()):
                    await asyncio.wait([awaitable], timeout=_LOOP_CHECK_S)
            finally:
                awaitable.cancel()  # Otherwise the call would report its end to a loop that may be closed by then.
            if loop is not None and loop.is_closed():
                self._remove(ended)

    def wait_blocking(self, timeout_ms: int) -> bool:
        """As `wait`, also for the calls of a loop that the caller blocks. Return False after the timeout."""
        if os.getpid() != self._process_id:  # The calls run in the parent of a fork.
            return True
        deadline_ms = _now_ms() + timeout_ms
        with self._lock:
            loops = self._loops.copy()
        blocked_loop = None
        with suppress(RuntimeError):  # This thread runs no loop.
            blocked_loop = asyncio.get_running_loop()
        for ended, loop in loops.items():
            while not ended.done() and (loop is None or loop.is_running()):
                if _now_ms() >= deadline_ms:
                    return False
                if loop is not None and loop is blocked_loop:
                    advance_fibers(loop)
                else:
                    wait([ended], timeout=_LOOP_CHECK_S)
        return True


class _Shutdown(threading.local):
    """Lets `asyncio.run` finish the leftovers on its loop, which it does as it closes the asynchronous generators."""

    loop: asyncio.AbstractEventLoop | None = None

    def leftovers_of(self, loop: asyncio.AbstractEventLoop) -> Leftovers:
        if self.loop is not loop:
            self.loop = loop
            self._leftovers = Leftovers()
            self._generator = _wait_when_closed(self._leftovers)
            with suppress(StopIteration):
                self._generator.asend(None).send(None)  # The first step makes it known to the running loop.
        return self._leftovers


async def _wait_when_closed(leftovers: Leftovers) -> AsyncGenerator[None, None]:
    try:
        yield
    finally:
        await leftovers.wait()


_shutdown = _Shutdown()


class Outcome(asyncio.Future[None], Generic[T]):
    """The future that a task awaits for its call. `take` then gives the call's result."""

    leftovers: Sequence[Leftovers] = ()  # which the call joins if it is cancelled
    in_thread: Future[None] | None = None  # the call in its pool, unless a fiber runs it
    long_write: LongWrite | None = None
    _ended: Future[None] | None = None  # of a fiber, from the cancellation on
    _error: BaseException | None = None
    _value: T

    def run(self, call: Callable[[], T]) -> None:
        try:
            self._value = call()
        except BaseException as error:
            self._error = error

    def end(self) -> None:
        """Report, on the event loop, that the call has returned."""
        if not self.done():
            self.set_result(None)
        elif self._ended is not None:
            self._ended.set_result(None)

    def take(self) -> T:
        if self._error is None:
            return self._value
        try:
            raise self._error
        finally:
            self._error = None  # Its traceback refers to this object.

    def cancel(self, msg: Any = None) -> bool:
        if not super().cancel(msg):
            return False
        if self.in_thread is None:
            self._ended = running_future()
            for leftovers in self.leftovers:
                leftovers.add(self._ended, self.get_loop())
        elif not self.in_thread.cancel():
            ended = self.in_thread
            if self.long_write is not None:
                ended = running_future()
                self.long_write.stop(lambda: ended.set_result(None))
            for leftovers in self.leftovers:
                leftovers.add(ended, None)
        return True

    def delay_shutdown(self) -> None:
        """Keep `asyncio.run` from closing the loop under the fiber of a cancelled call."""
        if self._ended is not None and not self._ended.done():
            _shutdown.leftovers_of(self.get_loop()).add(self._ended, self.get_loop())


class SessionLock:
    """Lets the calls of a session run one at a time, in order. Unlike `asyncio.Lock`, it belongs to no event loop."""

    def __init__(self) -> None:
        self.leftovers = Leftovers()
        self._lock = threading.Lock()
        self._is_held = False
        self._waiters: deque[Future[None]] = deque()

    async def acquire(self) -> None:
        with self._lock:
            if not self._is_held:
                self._is_held = True
                return
            waiter: Future[None] = Future()
            self._waiters.append(waiter)
        try:
            await asyncio.wrap_future(waiter)
        except asyncio.CancelledError:
            if not waiter.cancel():  # It was given the lock meanwhile.
                self.release()
            raise

    def release(self) -> None:
        with self._lock:
            while self._waiters:
                waiter = self._waiters.popleft()
                if waiter.set_running_or_notify_cancel():
                    waiter.set_result(None)
                    return
            self._is_held = False
