"""Runs the queries and the indexes of an embedded database, with the server's code but without a socket.

A query goes to the first of three places that can run it: a prepared query in the caller's thread, a prepared query on
the database's event loop, or the general path. On the general path the loop plans the query and waits for its index,
and the caller's thread then reads the results.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from pynori_core.plans import PreparedResult

from pynori import limits
from pynori.api.cancellation import CANCELLED, on_cancel
from pynori.embed.definitions import FolderDefinitions
from pynori.embed.direct_queries import DirectQueries
from pynori.embed.parts import CLOSED, EmbeddedParts
from pynori.errors import DatabaseClosed, OperationCanceled
from pynori.indexes.indexes import Indexes
from pynori.indexes.worker import IndexThreads
from pynori.parts.part import Part
from pynori.queries.prepared.cache import PreparedQueries
from pynori.queries.request import QueryRequest, from_body
from pynori.queries.running import RunningQueries
from pynori.queries.service import PlannedQuery, plan_query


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
        definitions = FolderDefinitions(database.directory, database.id, database.options.key)
        threads = IndexThreads(self._thread.pool)
        self.indexes = Indexes(database, definitions, definitions.index_directory, threads, self._clock)
        try:
            await self.indexes.open()
        except BaseException:
            await self.indexes.close()
            raise
        self._prepared = PreparedQueries(database, self.indexes, self._clock)
        self._direct = DirectQueries(database, self.indexes, self._clock, self._on_loop)
        database.note_commit()
        self._embedded.parts.add(self)

    async def _close_unused(self) -> None:
        self._embedded.parts.remove(self)
        await self.indexes.close()

    async def close(self) -> None:
        for query in self._running.all():
            query.job.cancel(DatabaseClosed(CLOSED))
        async with self.indexes.steady():  # Do not cancel a call while it is creating an index.
            calls = self._embedded.cancel_calls()
        await calls
        await self.indexes.close()

    def answer(self, body: bytes) -> bytes:
        """Return the response to a body of `POST /queries`."""
        try:
            return self._answer(body)
        except Exception as error:
            if self._embedded.is_closed:  # the error then comes from an index that was closed during the query
                raise DatabaseClosed(CLOSED) from error
            raise

    def _answer(self, body: bytes) -> bytes:
        response = self._direct.run_directly(body)
        if response is not None:
            return response
        response_or_plan = self._on_loop(partial(self._run_prepared_or_plan, body))
        if isinstance(response_or_plan, bytes):
            return response_or_plan
        return self._execute(response_or_plan)

    def _execute(self, planned: PlannedQuery) -> bytes:
        """Read the whole response of a planned query, within the limit of CPU time."""
        read = partial(_read_response, planned)
        step = partial(planned.job.step, read, limits.QUERY_TIME_MS_DEFAULT, _timeout_error, of_cpu=True)
        if asyncio._get_running_loop() is None:
            with on_cancel(partial(planned.job.cancel, OperationCanceled(CANCELLED))):
                return step()
        # The caller's thread runs an event loop, as the cells of a notebook do. Scripts refuse to block one, so use a
        # thread of the pool.
        try:
            return self._thread.pool.submit(step).result()
        finally:
            planned.job.cancel(OperationCanceled("the query was cancelled"))

    async def _run_prepared_or_plan(self, body: bytes) -> PlannedQuery | bytes:
        """Return the response of a prepared query, or else plan the query for the general path."""
        outcome = self._prepared.try_run(body)
        if isinstance(outcome, PreparedResult):
            return outcome.body
        return await self.plan(from_body(msgspec.json.decode(body), body))

    async def plan(self, request: QueryRequest) -> PlannedQuery:
        """Plan a query and wait for its index.

        An embedded database has no compare-exchange values, so the planner gets a lookup that finds none.
        """
        database = self._database
        return await plan_query(
            database, self.indexes, request, database.scripts, self._clock, lambda key: None, 0, self._running
        )

    def definitions(self) -> list[dict[str, Any]]:
        async def read() -> list[dict[str, Any]]:
            return [self.indexes.shown(index) for index in self.indexes.all()]

        return self._on_loop(read)

    def put(self, definitions: list[dict[str, Any]]) -> None:
        self._on_loop(lambda: self.indexes.put(*definitions))

    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        return self._on_loop(lambda: self.indexes.while_still(index, call))

    def delete(self, name: str) -> None:
        self._on_loop(lambda: self.indexes.delete(name))


def _read_response(planned: PlannedQuery) -> bytes:
    with contextlib.closing(planned.begin()) as execution:
        return b"".join(execution.pieces())


def _timeout_error() -> Exception:
    return OperationCanceled(f"the query took longer than {limits.QUERY_TIME_MS_DEFAULT // 1_000} s. Narrow it.")
