"""The server's indexes and query service inside this process, without a socket.

They live on the event loop of the database's parts. It plans a query and waits for the index; the caller's thread then
reads the result.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from pynori import limits
from pynori.api.cancellation import CANCELLED, on_cancel
from pynori.embed.definitions import FolderDefinitions
from pynori.embed.near_queries import NearQueries
from pynori.embed.parts import CLOSED, EmbeddedParts
from pynori.errors import DatabaseClosed, OperationCanceled
from pynori.indexes.indexes import Indexes
from pynori.indexes.worker import IndexThreads
from pynori.parts.part import Part
from pynori.queries.ready import ReadyQueries
from pynori.queries.request import QueryRequest, from_body
from pynori.queries.running import RunningQueries
from pynori.queries.service import Prepared, prepare


class EmbeddedQueries(Part):
    """A part that opens with the first query, and closes with the others. Any thread may call it."""

    def __init__(self, embedded: EmbeddedParts) -> None:
        self._embedded = embedded
        self._database, self._clock, self._thread = embedded.database, embedded.clock, embedded.thread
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
        self._ready = ReadyQueries(database, self.indexes, self._clock)
        self._near = NearQueries(database, self.indexes, self._clock, self._on_loop)
        database.note_commit()
        self._embedded.parts.add(self)

    async def _close_unused(self) -> None:
        self._embedded.parts.remove(self)
        await self.indexes.close()

    async def close(self) -> None:
        for each in self._running.all():
            each.job.cancel(DatabaseClosed(CLOSED))
        async with self.indexes.steady():  # a call that makes an index must not be cut off
            calls = self._embedded.cancel_calls()
        await calls
        await self.indexes.close()

    def answer(self, body: bytes) -> bytes:
        """The answer to the body of `POST /queries`."""
        try:
            return self._answer(body)
        except Exception as error:
            if self._embedded.is_closed:  # whatever the query has made of an index that closed under it
                raise DatabaseClosed(CLOSED) from error
            raise

    def _answer(self, body: bytes) -> bytes:
        if (answer := self._near.try_answer(body)) is not None:
            return answer
        prepared = self._on_loop(partial(self._prepare, body))
        if isinstance(prepared, bytes):
            return prepared
        step = partial(prepared.job.step, partial(_whole, prepared), limits.QUERY_TIME_MS_DEFAULT, _late, of_cpu=True)
        if asyncio._get_running_loop() is None:
            with on_cancel(partial(prepared.job.cancel, OperationCanceled(CANCELLED))):
                return step()
        # Scripts refuse to hold up an event loop, and the cells of a notebook run in one.
        try:
            return self._thread.pool.submit(step).result()
        finally:
            prepared.job.cancel(OperationCanceled("the query was cancelled"))

    async def _prepare(self, body: bytes) -> Prepared | bytes:
        """A small query that has come before gets its answer at once."""
        if (ready := self._ready.answer(body)) is not None:
            return ready[0]
        return await self.prepare(from_body(msgspec.json.decode(body), body))

    async def prepare(self, request: QueryRequest) -> Prepared:
        database = self._database
        return await prepare(
            database, self.indexes, request, database.scripts, self._clock, lambda key: None, 0, self._running
        )

    def definitions(self) -> list[dict[str, Any]]:
        async def read() -> list[dict[str, Any]]:
            return [each.to_json() for each in self.indexes.all()]

        return self._on_loop(read)

    def put(self, definitions: list[dict[str, Any]]) -> None:
        self._on_loop(lambda: self.indexes.put(*definitions))

    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        return self._on_loop(lambda: self.indexes.while_still(index, call))

    def delete(self, name: str) -> None:
        self._on_loop(lambda: self.indexes.delete(name))


def _whole(prepared: Prepared) -> bytes:
    with contextlib.closing(prepared.begin()) as execution:
        return b"".join(execution.pieces())


def _late() -> Exception:
    return OperationCanceled(f"the query took longer than {limits.QUERY_TIME_MS_DEFAULT // 1_000} s. Narrow it.")
