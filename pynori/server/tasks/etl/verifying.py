"""Runs the verification of an ETL task or a CDC sink in a thread, and gives that thread access to the task.

`Verifying` creates a comparison of `pynori.verify` for each script or root table. The task itself belongs to the event
loop, so a comparison reaches it through `_Sending` or `_Capturing`, which run each request on the loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import Future
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeVar

import msgspec

from pynori import limits
from pynori.cdc.definition import parse_sink
from pynori.cdc.loading import READ_SETTINGS
from pynori.cdc.mapping import Key, bind
from pynori.cdc.state import State
from pynori.errors import InvalidArgument, OperationCanceled, Unavailable, with_our_errors
from pynori.etl.script import Entry, Failed
from pynori.etl.source import Position, Source
from pynori.etl.targets.documents import DocumentTarget
from pynori.etl.targets.sql import SqlTarget
from pynori.letters import to_lower
from pynori.runtime.scheduling import threads
from pynori.runtime.scheduling.jobs import Job
from pynori.server.base.operations import Operation
from pynori.server.tasks.etl.cdc_shards import holdings_of
from pynori.server.tasks.etl.cdc_sinks import CdcSink
from pynori.server.tasks.etl.kinds import RAVEN_ETL
from pynori.server.tasks.etl.part import DatabaseEtl
from pynori.server.tasks.etl.pipeline import BREACH_ADVICE, Pipeline
from pynori.server.tasks.etl.script_pipeline import ScriptPipeline, check_channel
from pynori.sql.postgresql import Interrupt, Session
from pynori.verify.captured import CapturedComparison
from pynori.verify.documents import DocumentComparison
from pynori.verify.leftovers import LeftoverComparison, may_have_leftovers
from pynori.verify.outgoing import Sides
from pynori.verify.report import Options
from pynori.verify.tables import TableComparison
from pynori.verify.verification import Comparison, Verification

Result = TypeVar("Result")

_COMPARISONS: Final[dict[type, Callable[[Sides], Comparison]]] = {
    SqlTarget: TableComparison,
    DocumentTarget: DocumentComparison,
}


class Verifying:
    """One verification of the pipelines of a task. Create it on the event loop. Raises: InvalidArgument."""

    def __init__(self, part: DatabaseEtl, pipelines: Sequence[Pipeline], options: Options) -> None:
        self._part = part
        self._pipelines = pipelines
        self._options = options
        self._loop = asyncio.get_running_loop()
        self._job = Job(part.site.database.id)
        self._interrupt = Interrupt()
        self.holdings = holdings_of(part.site.database)
        self._operation: Operation | None = None
        self.verification = Verification(options, part.site.clock, self._show_progress)
        self.respellings: dict[str, str] = {}  # see `Sides`
        self._scripts = [pipeline for pipeline in part.pipelines() if isinstance(pipeline, ScriptPipeline)]
        if not pipelines:
            raise InvalidArgument("the definition of the task is invalid, so it cannot be verified")
        for pipeline in pipelines:
            if isinstance(pipeline, ScriptPipeline):
                if pipeline.target_class not in _COMPARISONS:
                    raise InvalidArgument("only SQL targets, other databases and CDC sinks can be verified")
                pipeline.target_class.admit(pipeline.task, pipeline.setting.string)
                check_channel(part.site, pipeline.target_class, pipeline.task, pipeline.setting.string)

    async def run(self, operation: Operation) -> dict[str, Any]:
        """Run the verification and return its report, unless the operation is killed first. Raises: PynoriError."""
        self._operation = operation
        verification = self.verification
        ended: Future[None] = Future()
        threads.start("verify", threads.run_once, ended, [partial(self._job.step, partial(self._work, verification))])
        work = asyncio.wrap_future(ended)
        killed = asyncio.ensure_future(operation.killed.wait())
        waits: list[asyncio.Future[Any]] = [work, killed]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
            operation.check_killed()
            work.result()
        finally:
            killed.cancel()
            work.cancel()  # nothing interrupts a driver, so its thread may be left behind
            self._job.cancel(OperationCanceled("the verification has ended"))
            self._interrupt.set()
        report = verification.report
        return {"Outcome": report.outcome, **msgspec.to_builtins(report)}

    def _show_progress(self, checked: int) -> None:
        self._loop.call_soon_threadsafe(setattr, self._operation, "progress", {"Checked": checked})

    def on_loop(self, coroutine: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine on the event loop, and wait for its result."""
        future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return self._job.wait_for(future)
        finally:
            future.cancel()

    async def why_stopped(self, pipeline: Pipeline) -> str:
        """Return why a pipeline is not running here, or "" if it is."""
        if pipeline not in self._part.own():
            return "the task was changed or has moved to another node"
        if not pipeline.is_enabled:
            return "the task is disabled"
        if breach := pipeline.breach(pipeline.stored()):
            return f"the task has stopped, because {breach}. {BREACH_ADVICE}"
        return "the task is stopped by failed documents" if pipeline.is_stopped(pipeline.stored()) else ""

    @with_our_errors
    def _work(self, verification: Verification) -> None:
        sink = next((pipeline for pipeline in self._pipelines if isinstance(pipeline, CdcSink)), None)
        if sink is None:
            verification.run(self._script_comparisons)
            return
        with closing(Session(sink.source_address(), self._interrupt)) as session:
            session.query(READ_SETTINGS)
            verification.run(partial(self._sink_comparisons, sink, session))

    def _script_comparisons(self) -> Iterator[Comparison]:
        """Yield a comparison of the source and the target for each script, and one for what the task has dropped."""
        for script in self._pipelines:
            assert isinstance(script, ScriptPipeline)
            # With the script's own identity, its transactions would wait for the lock that the task takes.
            identity = f"verify/{script.setting.identity}"
            setting = replace(script.setting, identity=identity, tls=self._part.site.state.tls)
            others = self._scripts_of_same_kind(script)
            neighbours = [_source_of(other) for other in others if _loads_together(script, other)]
            sides = Sides(
                setting, _Sending(self, script), neighbours, [*map(_source_of, others)], self._options, self.respellings
            )
            yield _COMPARISONS[script.target_class](sides)
            if script.target_class is DocumentTarget and script is self._pipelines[-1]:
                written = frozenset(RAVEN_ETL.written_names(script.task))
                if may_have_leftovers(setting, written):
                    yield LeftoverComparison(setting, sides.task, written, self._options)

    def _sink_comparisons(self, sink: CdcSink, session: Session) -> Iterator[Comparison]:
        """Yield a comparison of the rows and the documents for each enabled root table of a CDC sink."""
        for root in bind(session, parse_sink(sink.task).enabled_tables):
            yield CapturedComparison(self.holdings, session, root, _Capturing(self, sink), self._options)

    def _scripts_of_same_kind(self, script: ScriptPipeline) -> list[ScriptPipeline]:
        """Return the other scripts of the database that have the same kind of target."""
        return [other for other in self._scripts if other is not script and other.target_class is script.target_class]


def _source_of(script: ScriptPipeline) -> Source:
    return Source(script.site.database, script.setting.transform.collections)


def _loads_together(first: ScriptPipeline, second: ScriptPipeline) -> bool:
    """Return whether two scripts have the same destination, and may load to the same table or collection."""

    def names(script: ScriptPipeline) -> set[str]:
        transform = script.setting.transform
        return {to_lower(name) for name in transform.loaded() or transform.collections}

    may_overlap = not names(first) or not names(second) or not names(first).isdisjoint(names(second))
    return first.destination == second.destination and may_overlap


class _Watching[Watched: Pipeline]:
    """Implements `WatchedTask`: gives the verification's thread access to a pipeline on the event loop."""

    def __init__(self, verifying: Verifying, pipeline: Watched) -> None:
        self._verifying = verifying
        self._pipeline = pipeline

    def why_stopped(self) -> str:
        return self._verifying.on_loop(self._verifying.why_stopped(self._pipeline))

    def failures(self) -> dict[str, str]:
        return {failure.document_id: failure.error for failure in self._read(self._pipeline.stored).failures}

    def waiting_ids(self) -> list[str]:
        return [failure.document_id for failure in self._read(self._pipeline.stored).failures if failure.is_waiting]

    def _read(self, read: Callable[[], Result]) -> Result:
        """Call a function on the event loop, and return its result."""

        async def call() -> Result:
            return read()

        return self._verifying.on_loop(call())

    def _request(self, request: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Run a request that makes the running task write, and return its result. Raises: Unavailable."""

        async def call() -> Result:
            if reason := await self._verifying.why_stopped(self._pipeline):
                raise Unavailable(reason)
            try:
                return await asyncio.wait_for(request(), limits.ETL_TIMEOUT_MS / 1_000)
            except TimeoutError:
                raise Unavailable("the task has not written it in time") from None

        return self._verifying.on_loop(call())


class _Sending(_Watching[ScriptPipeline]):
    """The access to an outgoing script, whose position a comparison reads and through which it sends repairs."""

    def position(self) -> Position:
        """Return how far the script has read."""
        return Position.of(self._read(self._pipeline.stored).position, self._pipeline.site.database)

    def resend(self, entries: list[Entry], etags: dict[str, int], surrendered: frozenset[str]) -> list[Failed]:
        return self._request(partial(self._pipeline.resend, entries, etags, surrendered))


class _Capturing(_Watching[CdcSink]):
    """The access to a CDC sink, whose state a comparison reads and which reads documents again for a repair."""

    def state(self) -> State | None:
        return self._pipeline.read_state(self._verifying.holdings)

    def shared_collections(self) -> frozenset[str]:
        return self._verifying.on_loop(self._pipeline.shared_collections())

    def refresh(self, collection: str, keys: Sequence[Key]) -> None:
        self._request(partial(self._pipeline.refresh, [(collection, key) for key in keys]))
