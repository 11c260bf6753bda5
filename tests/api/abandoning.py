"""Abandons a call at each of its *points* in turn: before and after each request, and each call of the engine's writer.

The work at that point is held up for as long as possible: until another call waits for it, or until the test has ended
its round. A request that the interrupted thread was about to send arrives only then, as over a slow network.
"""

import asyncio
import inspect
import itertools
import signal
import threading
from contextlib import suppress
from functools import partial

from pynori.api.aio_order import RunningCall
from pynori.api.shield import Shield
from pynori.client.node import Node
from pynori.embed.abandoned import AbandonedWrite
from pynori.embed.channel import Channel
from pynori.embed.held import Held
from pynori.embed.joined import Joined
from pynori.embed.parts import EmbeddedParts
from pynori.runtime.scheduling.waits import run_blocking

STEPS = [(Node, "send"), (Channel, "call"), (Held, "put"), (Held, "execute"), (EmbeddedParts, "on_loop")]
WAITS = [(RunningCall, "wait"), *((kind, "wait_briefly") for kind in (RunningCall, Shield, AbandonedWrite))]


class Interrupt(BaseException):
    """Stands for KeyboardInterrupt, which would end the whole test run if it escaped."""


async def result_of(value):
    """Let one test serve the blocking API and the asyncio API."""
    return await value if inspect.isawaitable(value) else value


class Round:
    """One run of a call, which is abandoned at the point with this number."""

    def __init__(self, number, cancels):
        self.is_reached = False
        self.released = threading.Event()
        self._points_left = number
        self._cancels = cancels
        self._task = None
        self._abandoned = threading.Event()
        self._step_ended = threading.Event()
        self._late_request = None
        self._is_stuck = False

    async def run(self, call):
        async def interruptible():
            with suppress(Interrupt):
                await result_of(call())

        task = self._task = asyncio.create_task(interruptible())
        with suppress(asyncio.CancelledError):
            await task
        self._task = None
        self._abandoned.set()

    async def finish(self):
        """Let the work that was held up take effect."""
        self.released.set()
        if self.is_reached:
            assert await asyncio.to_thread(self._step_ended.wait, 60)
        assert not self._is_stuck, "a call has waited for the abandoned one in a way that is not in WAITS"
        if self._late_request is not None:
            self._late_request()

    def take_step(self, step, is_request):
        is_chosen = False
        try:
            if is_chosen := self._is_due():
                self._abandon(step if is_request else None)
            result = step()
            if self._is_due():
                is_chosen = True
                self._abandon(None)
            return result
        finally:
            if is_chosen:
                self._step_ended.set()

    def _is_due(self):
        if self._task is None or self.is_reached:
            return False
        self.is_reached = self._points_left == 0
        self._points_left -= 1
        return self.is_reached

    def _abandon(self, request):
        if self._cancels:
            self._task.get_loop().call_soon_threadsafe(self._task.cancel)
        elif threading.current_thread() is threading.main_thread():
            self._late_request = request
            raise Interrupt
        else:
            while not self._abandoned.wait(0.001):  # A signal that comes just before a wait does not end it.
                signal.pthread_kill(threading.main_thread().ident, signal.SIGURG)
        self._is_stuck = not run_blocking(self.released.wait, 60)  # Nobody would see an error of this thread.

    def handle_signal(self, frame):
        if self.is_reached and not self._abandoned.is_set() and frame.f_globals["__name__"].startswith("pynori."):
            self._abandoned.set()
            raise Interrupt


class Sweep:
    """Yields a round for each point of a call, and a last one in which the call completes."""

    def __init__(self, monkeypatch, cancels):
        self.cancels = cancels
        self.round = Round(0, cancels)
        for kind, name in STEPS:
            monkeypatch.setattr(kind, name, self._with_points(getattr(kind, name), kind is Node))
        for kind, name in WAITS:
            monkeypatch.setattr(kind, name, self._releasing(getattr(kind, name)))
        monkeypatch.setattr(Joined, "_backend_or_channel", self._releasing_a_handshake(Joined._backend_or_channel))

    def __iter__(self):
        for number in itertools.count():
            self.round = Round(number, self.cancels)
            yield self.round
            if not self.round.is_reached:
                assert number, "the call has no point"
                return

    def _with_points(self, method, is_request):
        return lambda *arguments, **keywords: self.round.take_step(partial(method, *arguments, **keywords), is_request)

    def _releasing(self, wait):
        def release_and_wait(leftover):
            self.round.released.set()
            return wait(leftover)

        return release_and_wait

    def _releasing_a_handshake(self, connect):
        """Connections are made one at a time, so a call also waits for one that is held up while it connects."""

        def release_and_connect(joined):
            if joined._connecting.locked():
                self.round.released.set()
            return connect(joined)

        return release_and_connect
