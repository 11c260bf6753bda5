"""Runs blocking client code on an event loop.

A *fiber* is one call in a greenlet. Where the code would block (`waits.py`), the fiber returns to the loop, and a
callback resumes it. It belongs to no task, so it can finish a write whose task was cancelled.
"""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from typing import TypeVar, cast
from weakref import WeakValueDictionary

from greenlet import getcurrent, greenlet

from pynori.errors import OperationCanceled
from pynori.runtime.scheduling.socket_waits import SocketWaits
from pynori.runtime.scheduling.waits import running

T = TypeVar("T")
_STEP_S = 0.005


class _Host(SocketWaits):
    """What the fibers of one loop share in one thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop)
        # Greenlets are reused, because Python maps and unmaps memory for the frames of each. There are never more of
        # them than fibers have run at once.
        self.idle_greenlets: list[greenlet] = []
        self.returned: deque[Fiber] = deque()  # those whose call in a thread has ended

    def resume_returned(self) -> None:
        while self.returned:
            self.returned.popleft().resume()


class _Hosts(threading.local):
    def __init__(self) -> None:
        self.by_loop_id: WeakValueDictionary[int, _Host] = WeakValueDictionary()


_hosts = _Hosts()


def advance_fibers(loop: asyncio.AbstractEventLoop) -> None:
    """Run the fibers of this thread's loop for a moment, while the caller blocks that loop."""
    host = _hosts.by_loop_id[id(loop)]
    host.resume_returned()
    host.end_ready(_STEP_S)
    host.fire_due_alarm()


def _run_fibers(_: bool) -> None:
    """Run one fiber after another. Between them, the greenlet refers to nothing, so it ends when it is dropped."""
    while True:
        cast(Fiber, running.fiber).function()
        cast(greenlet, getcurrent().parent).switch(True)


class Fiber:
    """A function that raises nothing, in a copy of the caller's context. Only the thread of its loop may use it."""

    def __init__(self, loop: asyncio.AbstractEventLoop, pool: Executor, function: Callable[[], None]) -> None:
        self._loop = loop
        self._pool = pool
        self.function = function
        host = _hosts.by_loop_id.get(id(loop))
        if host is None:
            host = _hosts.by_loop_id[id(loop)] = _Host(loop)
        self._host = host
        self._greenlet = host.idle_greenlets.pop() if host.idle_greenlets else greenlet(_run_fibers)
        self._greenlet.gr_context = contextvars.copy_context()
        self._is_interrupted = False
        self._awaited_descriptor: int | None = None

    def resume(self, is_ready: bool = True) -> None:
        """Run the function until it waits or ends."""
        self._greenlet.parent = getcurrent()
        running.fiber = self
        try:
            has_ended = self._greenlet.switch(is_ready)
        finally:
            running.fiber = None
        if has_ended:
            self._greenlet.gr_context = None
            self._host.idle_greenlets.append(self._greenlet)

    def interrupt(self) -> None:
        """Make the present wait for a socket, and all later ones, raise OperationCanceled."""
        self._is_interrupted = True
        if self._awaited_descriptor is not None:
            self._host.end(self._awaited_descriptor)

    def run_in_thread(self, call: Callable[[], T]) -> T:
        self.check_interruption()
        future = self._pool.submit(contextvars.copy_context().run, call)
        future.add_done_callback(self._resume_from_thread)
        self._suspend()
        return future.result()

    def wait_for_socket(self, descriptor: int, events: int, timeout_ms: float) -> bool:
        """Wait until a socket has one of these poll events. Return False after a timeout."""
        self.check_interruption()
        self._host.begin(descriptor, events, timeout_ms, self.resume)
        self._awaited_descriptor = descriptor
        is_ready = self._suspend()
        self._awaited_descriptor = None
        self.check_interruption()
        return is_ready

    def _suspend(self) -> bool:
        assert self._greenlet.parent is not None
        is_ready: bool = self._greenlet.parent.switch(False)
        return is_ready

    def _resume_from_thread(self, future: object) -> None:
        if not self._loop.is_closed():
            self._host.returned.append(self)
            self._loop.call_soon_threadsafe(self._host.resume_returned)

    def check_interruption(self) -> None:
        if self._is_interrupted:
            raise OperationCanceled("the call was cancelled")
