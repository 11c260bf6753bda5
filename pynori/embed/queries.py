"""Runs the queries and the indexes of an embedded database, with the server's code but without a socket.

A query runs in the caller's thread, because the switch to the database's event loop and back costs more than a small
query. Only what belongs to the loop goes there: creating an index, and waiting for its worker.

The engine takes the members of a request, and returns the documents one by one. A whole response in JSON is written
only for a request that came as JSON, for one with includes or the like, and by the stages in Python.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from pynori_core.plans import Call, Finished

from pynori import limits
from pynori.api.backend import Query
from pynori.api.cancellation import CANCELLED, on_cancel
from pynori.api.column_offers import body_with_offer
from pynori.api.inline import inline_read, require_thread
from pynori.api.records import Answer, Response, read_answer
from pynori.documents.database import Database
from pynori.documents.query_sources import QuerySource
from pynori.documents.wire import OFFERS_COLUMNS
from pynori.embed.definitions import FolderDefinitions
from pynori.embed.parts import CLOSED, EmbeddedParts
from pynori.embed.query_history import HistoryFile
from pynori.errors import DatabaseClosed, InvalidQuery, OperationCanceled, PynoriError
from pynori.indexes.index import Index
from pynori.indexes.indexes import Indexes
from pynori.indexes.moment import Moment
from pynori.indexes.worker import IndexThreads
from pynori.parts.part import Part
from pynori.queries.match.index_source import moment_at_once
from pynori.queries.pipeline.cache import NO_FLAGS, Pipelines
from pynori.queries.pipeline.held import HeldMoments, stamp_of
from pynori.queries.pipeline.planned import PlannedQuery, plan_query
from pynori.queries.request import QueryRequest
from pynori.queries.running import RunningQueries
from pynori.queries.serializable import read_response, request_in
from pynori.queries.threads import timed
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.scheduling.loop_thread import OnLoop
from pynori.runtime.time.clock import Clock
from pynori.upgrade.parts import refuse_rules_as_indexes

T = TypeVar("T")
Read = Callable[[PlannedQuery], tuple[bytes, int]]
Argument = TypeVar("Argument")
LOCK_WAIT_S = 0.005  # how long a query waits for another thread's batch of an index, before it asks the worker


class _PipelinesForAnyThread(Pipelines):
    """Forwards to the event loop what belongs to it. An embedded database has no compare-exchange values."""

    def __init__(
        self, database: Database, indexes: Indexes, clock: Clock, running: RunningQueries, on_loop: OnLoop
    ) -> None:
        super().__init__(database, indexes, clock, running)
        self._on_loop = on_loop

    def block_on(self, work: Callable[[], Awaitable[T]]) -> T:
        return self._on_loop(work)

    def open_moment(self, index: Index, waits: bool) -> Moment | None:
        return moment_at_once(index, waits, LOCK_WAIT_S if inline_read.budget is None else 0)


class EmbeddedQueries(Part):
    """Opens at the first query, and closes with the database's other parts. Any thread may call it."""

    def __init__(self, embedded: EmbeddedParts) -> None:
        self._embedded = embedded
        self._database = embedded.database
        self._clock = embedded.clock
        self._thread = embedded.thread
        self._on_loop = embedded.on_loop
        self._running = RunningQueries()
        embedded.open_on_loop(self._open, self._close_unused)

    async def _open(self) -> None:
        database = self._database
        definitions = FolderDefinitions(
            database.directory, database.id, database.options.key, database.options.read_only
        )
        threads = IndexThreads(self._thread.pool)
        self.indexes = Indexes(database, definitions, definitions.index_directory, threads, self._clock)
        self._history = HistoryFile(database.directory, database.options.key)
        self.indexes.paged.update(self._history.at_open.paged_indexes)
        try:
            await self.indexes.open(begins_run=True)
        except BaseException:
            await self.indexes.close()
            raise
        self._pipelines = _PipelinesForAnyThread(database, self.indexes, self._clock, self._running, self._on_loop)
        database.scan_counts.restore(self._history.at_open.scans)
        self.held_moments = HeldMoments(self._pipelines)
        database.note_commit()
        self._embedded.renew_index_holds = self.indexes.renew_holds
        self._embedded.parts.add(self)

    async def _close_unused(self) -> None:
        self._embedded.parts.remove(self)
        await self.indexes.close()

    async def close(self) -> None:
        self.held_moments.close()
        for query in self._running.all():
            query.job.cancel(DatabaseClosed(CLOSED))
        async with self.indexes.steady():  # Do not cancel a call while it is creating an index.
            calls = self._embedded.cancel_calls()
        await calls
        with suppress(PynoriError):  # The next close tries again.
            await self.indexes.delete_briefly_used()
        await self.indexes.close()
        if not self._database.options.read_only:
            self._history.save(self._database.scan_counts.all(), self.indexes.paged.copy())

    def answer(self, query: Query) -> tuple[Response, int]:
        """Return the response to a query, and the last etag of the documents that it has read."""
        if query.members is None:
            return self.answer_with_etag(query.body)
        return self._while_open(self._answer_directly, query)

    def answer_with_etag(self, body: bytes) -> tuple[bytes, int]:
        """As `answer`, from JSON to JSON."""
        return self._while_open(self._answer, body)

    def answer_stamped(self, query: Query) -> tuple[Response, str]:
        """As `answer`, with the stamp of the documents in place of their etag."""
        response, last_etag = self.answer(query)
        return response, stamp_of(self._database, last_etag)

    def source_of(self, body: bytes) -> QuerySource:
        """Return where the query in a body of `POST /queries` would get its candidates."""
        from pynori.queries.sources import describe_source

        return self._while_open(self._on_loop, partial(describe_source, self._pipelines, request_in(body)))

    def hold_moment(self, bodies: Sequence[bytes]) -> str:
        """Hold a moment with the indexes that some queries need, and return its id."""
        hold = partial(self.held_moments.hold, list(map(request_in, bodies)))
        return self._while_open(self._on_loop, hold)

    def answer_held(self, id: str, body: bytes) -> bytes:
        """Return the response to a body of `POST /queries` at a held moment."""
        planned = self._on_loop(partial(self.held_moments.plan, id, request_in(body)))
        return self._while_open(self._run, planned)[0]

    def _while_open(self, call: Callable[[Argument], T], argument: Argument) -> T:
        try:
            return call(argument)
        except Exception as error:
            if self._embedded.is_closed:  # the error then comes from an index that was closed during the query
                raise DatabaseClosed(CLOSED) from error
            raise

    def _answer_directly(self, query: Query) -> tuple[Response, int]:
        if (budget := inline_read.budget) is not None:
            budget.charge_request()
        outcome = self._pipelines.try_run_directly(query, NO_FLAGS)
        if not isinstance(outcome, Finished):
            return self._finish(outcome, body_with_offer(query))
        answer = _answer_of(outcome)
        if budget is not None:
            size_bytes = len(outcome.body) or sum(map(len, answer.results))
            budget.charge_documents(len(answer.results) + len(answer.includes), size_bytes)
        return answer, outcome.last_etag

    def _answer(self, body: bytes) -> tuple[bytes, int]:
        outcome = self._pipelines.try_run(body, NO_FLAGS)
        if isinstance(outcome, Finished):
            return outcome.body, outcome.last_etag
        return self._finish(outcome, body)

    def _finish(self, call: Call | None, body: bytes) -> tuple[bytes, int]:
        """Run a query that the engine could not answer at once."""
        require_thread()
        read: Read = read_response
        if body.endswith(OFFERS_COLUMNS):
            from pynori.queries.exports import read_columns_or_json  # slow to import

            read = partial(read_columns_or_json, self._database)
        planned = None
        try:
            if call is not None:
                planned = PlannedQuery.of_call(self._pipelines, call)
                return self._run(planned, read)
        except InvalidQuery:
            if planned is not None and not planned.has_lifted_literals:
                raise
        return self._run(self._on_loop(partial(self.plan, request_in(body))), read)

    def _run(self, planned: PlannedQuery, read: Read = read_response) -> tuple[bytes, int]:
        """Return the whole response of a planned query, and the last etag of the documents that it has read."""
        if not planned.is_ready:
            self._on_loop(planned.wait)
        return self._run_step(planned.job, partial(timed, planned, partial(read, planned)))

    def _run_step(self, job: Job, call: Callable[[], T]) -> T:
        """Make a call as a step of a job, within the limit of CPU time."""
        # Stages refuse to block an event loop. A caller whose thread runs one, as in a notebook, has chosen to.
        loop = asyncio._get_running_loop()
        try:
            asyncio._set_running_loop(None)
            with on_cancel(partial(job.cancel, OperationCanceled(CANCELLED))):
                return job.step(call, limits.QUERY_TIME_MS_DEFAULT, _timeout_error, of_cpu=True)
        finally:
            asyncio._set_running_loop(loop)

    async def plan(self, request: QueryRequest) -> PlannedQuery:
        """Plan a query and wait for its index."""
        return await plan_query(self._pipelines, request)

    def definitions(self) -> list[dict[str, Any]]:
        async def read() -> list[dict[str, Any]]:
            return [self.indexes.shown(index) for index in self.indexes.all()]

        return self._on_loop(read)

    def put(self, definitions: list[dict[str, Any]]) -> None:
        refuse_rules_as_indexes(definitions)
        self._on_loop(lambda: self.indexes.put(*definitions))

    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        return self._on_loop(lambda: self.indexes.while_still(index, call))

    def delete(self, name: str) -> None:
        self._on_loop(lambda: self.indexes.delete(name))


def _answer_of(finished: Finished) -> Answer:
    if finished.results is None:
        return read_answer(finished.body)
    binding = finished.call.binding
    assert binding is not None
    texts = list(map(msgspec.Raw, finished.results))
    answer = Answer(texts, {}, finished.total, binding.pipeline.index_name, finished.is_stale)
    answer.scanned_results = finished.scanned
    return answer


def _timeout_error() -> Exception:
    return OperationCanceled(f"the query took longer than {limits.QUERY_TIME_MS_DEFAULT // 1_000} s. Narrow it.")
