"""Keeps the order of asyncio calls, also of those that outlive their cancelled tasks.

**Invariant:** a call joins its `Leftovers` in the very step in which its task is cancelled, and leaves them when it has
ended. Whatever waits for those leftovers therefore cannot be overtaken by it.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any, Final

from pynori.api.long_writes import LongWrite
from pynori.api.write_order import Leftover, Leftovers, Preparation, WriteOrder, admitted_by, current_preparation
from pynori.runtime.scheduling.fibers import advance_fibers

_LOOP_CHECK_S: Final = 0.1  # An event loop tells nobody that it has stopped.


def running_future() -> Future[None]:
    """Return a future that no waiter can cancel."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future


class RunningCall(Leftover):
    """A call that no task awaits. It runs on `loop` or, for None, in a thread."""

    is_whole_call = True

    def __init__(self, ended: Future[None], loop: asyncio.AbstractEventLoop | None) -> None:
        self._ended = ended
        self._loop = loop

    def join(self, leftovers: Leftovers) -> None:
        """Be one of these leftovers until the call ends."""
        leftovers.add(self)
        self._ended.add_done_callback(lambda _: leftovers.discard(self))

    @property
    def is_suspended(self) -> bool:
        return self._loop is not None and not (self._loop.is_running() or self._loop.is_closed())

    @property
    def has_ended(self) -> bool:
        return self._ended.done() or (self._loop is not None and self._loop.is_closed())

    def wait_briefly(self) -> bool:
        if self.has_ended:
            return True
        blocked_loop = None
        with suppress(RuntimeError):  # This thread runs no loop.
            blocked_loop = asyncio.get_running_loop()
        if blocked_loop is not None and blocked_loop is self._loop:
            advance_fibers(blocked_loop)
        else:
            wait([self._ended], timeout=_LOOP_CHECK_S)
        return self.has_ended

    async def wait(self) -> None:
        """Wait until the call has ended or is suspended."""
        awaitable = asyncio.wrap_future(self._ended)
        try:
            while not (self.has_ended or self.is_suspended):
                await asyncio.wait([awaitable], timeout=_LOOP_CHECK_S)
        finally:
            awaitable.cancel()  # Otherwise the call would report its end to a loop that may be closed by then.


async def wait_for_calls(leftovers: Leftovers) -> None:
    """Wait for the asyncio calls that are ahead of the caller. `ordered` waits for any other leftovers."""
    for call in leftovers.ahead():
        if isinstance(call, RunningCall):
            await call.wait()
            if call.has_ended:
                leftovers.discard(call)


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


async def _wait_when_closed(leftovers: Leftovers) -> AsyncGenerator[None]:
    try:
        yield
    finally:
        await wait_for_calls(leftovers)


_shutdown = _Shutdown()


class Outcome[T](asyncio.Future[None]):
    """The future that a task awaits for its call. `take` then gives the call's result."""

    leftovers: Sequence[Leftovers] = ()  # which the call joins if it is cancelled
    in_thread: Future[None] | None = None  # the call in its pool, unless a fiber runs it
    admitted_by: Sequence[WriteOrder] = ()  # the value of that context variable within the call
    long_write: LongWrite | None = None
    preparation: Preparation | None = None  # of a write in a thread. A fiber encodes its object before it first waits.
    _ended: Future[None] | None = None  # of a fiber, from the cancellation on
    _error: BaseException | None = None
    _value: T

    def run(self, call: Callable[[], T]) -> None:
        orders = list(self.admitted_by)
        try:
            admitted_by.set(orders)
            current_preparation.set(self.preparation)
            self._value = call()
        except BaseException as error:
            self._error = error
        orders.clear()  # A task that the call has started inherits the list.
        if self.preparation is not None:
            self.preparation.has_ended = True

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
        if self.preparation is not None:
            self.preparation.is_cancelled = True
        if self.in_thread is None:
            self._ended = running_future()
            for leftovers in self.leftovers:
                RunningCall(self._ended, self.get_loop()).join(leftovers)
        elif not self.in_thread.cancel():
            ended = self.in_thread
            if self.long_write is not None:
                ended = running_future()
                self.long_write.stop(lambda: ended.set_result(None))
            for leftovers in self.leftovers:
                RunningCall(ended, None).join(leftovers)
        return True

    def delay_shutdown(self) -> None:
        """Keep `asyncio.run` from closing the loop under the fiber of a cancelled call."""
        if self._ended is not None and not self._ended.done():
            RunningCall(self._ended, self.get_loop()).join(_shutdown.leftovers_of(self.get_loop()))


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
