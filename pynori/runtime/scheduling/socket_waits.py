"""Waits on an event loop for sockets that do not belong to it.

A client's connection moves between loops and threads, so it cannot stay registered with a loop. Adding and removing a
reader and a timer for each request would take several system calls. Here the sockets are in a set of their own,
where each is armed for one event, and all waits share one timer.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import partial

from pynori.runtime.system.host import ONE_EVENT, open_socket_set

_EVENTS_MAX = 64  # in one turn of the loop


class SocketWaits:
    """Only the thread of its loop may use it. The loop keeps it alive until it is closed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._sockets = open_socket_set()
        self._waits: dict[int, tuple[Callable[[bool], None], float]] = {}  # callback and deadline, by descriptor
        self._alarm_s = math.inf  # when the timer fires, which is no later than any deadline
        self._context = Context()  # The loop would otherwise keep the context variables of some caller.
        Context().run(loop.add_reader, self._sockets.fileno(), partial(self.end_ready, 0))

    def begin(self, descriptor: int, events: int, timeout_ms: float, callback: Callable[[bool], None]) -> None:
        """Call back once: with True when the socket has one of these poll events, or with False after the timeout."""
        try:
            self._sockets.modify(descriptor, events | ONE_EVENT)
        except FileNotFoundError:
            self._sockets.register(descriptor, events | ONE_EVENT)
        deadline_s = self.loop.time() + timeout_ms / 1_000
        self._waits[descriptor] = callback, deadline_s
        if deadline_s < self._alarm_s:
            self._set_alarm(deadline_s)

    def end(self, descriptor: int) -> None:
        """End a wait now, as its timeout would."""
        callback, _ = self._waits.pop(descriptor)
        with suppress(OSError):  # The socket is closed.
            self._sockets.unregister(descriptor)
        callback(False)

    def end_ready(self, wait_s: float) -> None:
        for descriptor, _ in self._sockets.poll(wait_s, _EVENTS_MAX):
            if wait := self._waits.pop(descriptor, None):
                wait[0](True)

    def fire_due_alarm(self) -> None:
        """Do the timer's work, for a loop that is blocked."""
        if self.loop.time() >= self._alarm_s:
            self._end_overdue(self._alarm_s)

    def _set_alarm(self, alarm_s: float) -> None:
        self._alarm_s = alarm_s
        self.loop.call_at(alarm_s, self._end_overdue, alarm_s, context=self._context)

    def _end_overdue(self, alarm_s: float) -> None:
        if alarm_s != self._alarm_s:  # An earlier alarm has replaced this one.
            return
        for descriptor, wait in list(self._waits.items()):
            if wait[1] <= alarm_s and self._waits.get(descriptor) is wait:
                self.end(descriptor)
        self._alarm_s = math.inf
        if self._waits:
            self._set_alarm(min(deadline_s for _, deadline_s in self._waits.values()))
