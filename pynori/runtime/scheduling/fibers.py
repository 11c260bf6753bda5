"""Runs blocking client code on an event loop.

A *fiber* is one call in a greenlet. Where the code would block (`waits.py`), the fiber returns to the loop, and a
callback resumes it. It belongs to no task, so it can finish a write whose task was cancelled.
"""

from __future__ import annotations

import asyncio
import contextvars
import socket
import ssl
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from typing import TypeVar

from greenlet import getcurrent, greenlet

from pynori.errors import OperationCanceled
from pynori.runtime.scheduling.waits import running

T = TypeVar("T")


class Fiber:
    """A function that raises nothing, in a copy of the caller's context. Only the thread of its loop may use it."""

    def __init__(self, loop: asyncio.AbstractEventLoop, pool: Executor, function: Callable[[], None]) -> None:
        self._loop = loop
        self._pool = pool
        self._greenlet = greenlet(function)
        self._greenlet.gr_context = contextvars.copy_context()
        self._is_interrupted = False
        self._waits_for_socket = False

    def resume(self, has_timed_out: bool = False) -> None:
        """Run the function until it waits or ends."""
        self._greenlet.parent = getcurrent()
        running.fiber = self
        try:
            if self._greenlet:
                self._greenlet.switch(has_timed_out)
            else:
                self._greenlet.switch()
        finally:
            running.fiber = None

    def interrupt(self) -> None:
        """Make the present wait for a socket, and all later ones, raise OperationCanceled."""
        self._is_interrupted = True
        if self._waits_for_socket:
            self.resume()

    def run_in_thread(self, call: Callable[[], T]) -> T:
        self._check_interruption()
        future = self._pool.submit(contextvars.copy_context().run, call)
        future.add_done_callback(self._resume_from_thread)
        self._suspend()
        return future.result()

    def send_all(self, connected: socket.socket, data: bytes | memoryview) -> None:
        unsent = memoryview(data)
        while unsent:
            sent_size = self._transfer(connected, partial(connected.send, unsent), is_sending=True)
            unsent = unsent[sent_size:]

    def receive(self, connected: socket.socket, size_max: int) -> bytes:
        return self._transfer(connected, partial(connected.recv, size_max), is_sending=False)

    def _transfer(self, connected: socket.socket, attempt: Callable[[], T], is_sending: bool) -> T:
        """Repeat a read or a write of a socket until it would not block, or the socket's timeout has passed."""
        self._check_interruption()
        timeout_s = connected.gettimeout()
        assert timeout_s, "the sockets of a client have timeouts"
        has_timed_out = False
        if not is_sending and not isinstance(connected, ssl.SSLSocket):  # TLS may have buffered the bytes.
            has_timed_out = self._wait_for_socket(connected, False, timeout_s)
        while True:  # An attempt follows the timeout too, since the loop may have been held up.
            connected.settimeout(0)
            try:
                return attempt()
            except BlockingIOError:
                needs_room = is_sending
            except ssl.SSLWantReadError:
                needs_room = False
            except ssl.SSLWantWriteError:
                needs_room = True
            finally:
                connected.settimeout(timeout_s)
            if has_timed_out:
                raise TimeoutError("timed out")
            has_timed_out = self._wait_for_socket(connected, needs_room, timeout_s)

    def _wait_for_socket(self, connected: socket.socket, needs_room: bool, timeout_s: float) -> bool:
        """Wait until a socket can be read or, with `needs_room`, written. Return True after a timeout."""
        loop = self._loop
        watch = loop.add_writer if needs_room else loop.add_reader
        stop_watching = loop.remove_writer if needs_room else loop.remove_reader
        descriptor = connected.fileno()
        watch(descriptor, self.resume)
        timer = loop.call_later(timeout_s, self.resume, True)
        self._waits_for_socket = True
        try:
            has_timed_out = self._suspend()
        finally:
            self._waits_for_socket = False
            timer.cancel()
            stop_watching(descriptor)
        self._check_interruption()
        return has_timed_out

    def _suspend(self) -> bool:
        assert self._greenlet.parent is not None
        has_timed_out: bool = self._greenlet.parent.switch()
        return has_timed_out

    def _resume_from_thread(self, future: object) -> None:
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self.resume)

    def _check_interruption(self) -> None:
        if self._is_interrupted:
            raise OperationCanceled("the call was cancelled")
