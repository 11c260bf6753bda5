"""Runs the real writer thread of a strong database, with its real gate, in lock-step with the simulation.

A writer waits at its gate in the middle of a transaction, so it needs a thread. That thread runs only during a *step*,
which gives it one batch or one verdict. The simulation then blocks until the thread waits at the gate or has nothing
left to do. Batches that come while it waits gather in the real queue, and are merged as on a server.
"""

from __future__ import annotations

import asyncio
import select
from collections.abc import Callable
from functools import partial
from typing import Any

from pynori_core import writer as engine
from pynori_core.base import EngineError
from pynori_core.documents import Batch

from tests.robustness.simulation.loop import Stuck
from tests.robustness.simulation.storage import Dispatcher, Writer, _failed, _succeeded

STEP_S_MAX = 120  # of real time


class _Completions:
    """Stands in for the event loop of the engine's dispatcher."""

    def add_reader(self, descriptor: int, drain: Callable[[], None]) -> None:
        self.descriptor = descriptor


class _Result:
    """Stands in for the future of one batch, which must not end before the node's loop is told."""

    def __init__(self, gate: SteppedGate, future: asyncio.Future[Any], dispatcher: Dispatcher) -> None:
        self._gate = gate
        self._future = future
        self._dispatcher = dispatcher
        gate.unfinished_count += 1

    def done(self) -> bool:
        return False

    def set_result(self, result: Any) -> None:
        self._finish(_succeeded(self._future, result))

    def set_exception(self, error: EngineError) -> None:
        self._finish(_failed(self._future, self._dispatcher.make_exception(error)))

    def _finish(self, tell: Callable[[], None]) -> None:
        self._gate.unfinished_count -= 1
        self._dispatcher.ended.append(tell)


class SteppedGate:
    """The event loop's side of a gate, whose verdicts reach the writer's thread as steps."""

    def __init__(self, writer: GatedWriter) -> None:
        self.unfinished_count = 0  # of the batches that the thread has
        self._writer = writer
        self._real = writer.real.open_gate()
        self._completions = _Completions()
        self.dispatcher = engine.Dispatcher.acquire(self._completions, lambda error: error)
        self._offer: engine.Offer | None = None  # at which the thread waits
        self._untaken: engine.Offer | None = None

    def run_step(self, step: Callable[[], None]) -> None:
        step()
        while self.unfinished_count and self._offer is None:
            descriptors = select.poll()
            descriptors.register(self._real.fileno(), select.POLLIN)
            descriptors.register(self._completions.descriptor, select.POLLIN)
            if not descriptors.poll(STEP_S_MAX * 1_000):
                raise Stuck("a writer neither makes an offer nor completes its batches")
            self._offer = self._untaken = self._real.take()
            self.dispatcher.drain()

    def _decide(self, verdict: Callable[[], None]) -> None:
        def step() -> None:
            self._offer = self._untaken = None
            verdict()

        if self._writer.gate is self:
            self._writer.add_step(step)

    def fileno(self) -> int:
        return self._real.fileno()

    def take(self) -> engine.Offer | None:
        offer = self._untaken
        self._untaken = None
        return offer

    def accept(self, commit_id: int) -> None:
        self._decide(lambda: self._real.accept(commit_id))

    def retry(self) -> None:
        self._decide(self._real.retry)

    def fail(self, may_be_agreed: bool, reason: str) -> None:
        self._decide(partial(self._real.fail, may_be_agreed, reason))

    def close(self) -> None:
        self._decide(self._real.close)


class GatedWriter(Writer):
    """A simulated writer that may get a gate. While it has one, `waiting` holds steps."""

    gate: SteppedGate | None = None

    def open_gate(self) -> SteppedGate:
        if self._threads.storage.toss(0.5):  # The batches that wait may be written before it, or meet it.
            self._write()
        self.gate = SteppedGate(self)
        waiting = self.waiting
        self.waiting = []
        for batch, future, answer, _, timestamp in waiting:
            self._take(batch, future, self._dispatcher, answer, timestamp)
        return self.gate

    def remove_gate(self) -> None:
        if self.gate is not None:
            self.gate.close()
            self._write()
            self.real.remove_gate()
            self.gate = None

    def close(self) -> None:
        if self.gate is not None:
            self.gate.close()
        super().close()

    def submit_alone(self, batch: Batch, future: asyncio.Future[Any], dispatcher: Dispatcher, *numbers: int) -> None:
        self._add_batch(self.real.submit_alone, batch, future, dispatcher, *numbers)

    def submit_agreed(self, batch: Batch, future: asyncio.Future[Any], dispatcher: Dispatcher, *numbers: int) -> None:
        self._add_batch(self.real.submit_agreed, batch, future, dispatcher, *numbers)

    def _take(
        self, batch: Batch, future: asyncio.Future[Any], dispatcher: Dispatcher, answer: str, timestamp: int = 0
    ) -> None:
        if self.gate is None:
            super()._take(batch, future, dispatcher, answer, timestamp)
        elif answer == "frame":
            self._add_batch(self.real.submit_frame, batch, future, dispatcher)
        else:
            self._add_batch(self.real.submit, batch, future, dispatcher, answer == "single", True, timestamp)

    def _add_batch(
        self, submit: Callable[..., None], batch: Batch, future: asyncio.Future[Any], dispatcher: Dispatcher, *rest: Any
    ) -> None:
        gate = self.gate
        assert gate is not None
        growth_refused = self.growth_refused
        self.real.counters()  # raises when it is closed
        self._dispatcher = dispatcher

        def step() -> None:
            self.growth_refused = growth_refused  # The real writer decides when it is given the batch.
            result = _Result(gate, future, dispatcher)
            try:
                submit(batch, result, gate.dispatcher, *rest)
            except EngineError as error:
                result.set_exception(error)

        self.add_step(step)

    def add_step(self, step: Callable[[], None]) -> None:
        self.waiting.append(step)
        self._schedule()

    def perform(self) -> list[Callable[[], None]]:
        if self.gate is None:
            return super().perform()
        steps = self.waiting
        self.waiting = []
        growth_refused = self.growth_refused
        for step in steps:
            self._threads.storage.act(partial(self.gate.run_step, step))
        self.growth_refused = growth_refused
        has_news = steps and self._dispatcher is not None
        return [partial(self._threads.loop.report_readable, self.gate.fileno())] if has_news else []

    def execute(self, batch: Batch) -> Any:
        assert self.gate is None, "a blocking write would wait for a verdict from its own thread"
        return super().execute(batch)
