"""The server's indexes and query service inside this process, without a socket.

They live on an event loop in a thread of their own. It plans a query and waits for the index; the caller's thread then
reads the answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from pynori_core.documents import DocumentStore
from pynori_core.writer import DocumentWriter

from pynori import limits
from pynori.api.options import Options
from pynori.documents.database import Database, DatabaseOptions
from pynori.embed.definitions import FolderDefinitions
from pynori.errors import DatabaseClosed, OperationCanceled
from pynori.indexes.indexes import Indexes
from pynori.indexes.worker import IndexThreads
from pynori.queries.ready import ReadyQueries
from pynori.queries.request import from_body
from pynori.queries.running import RunningQueries
from pynori.queries.service import Prepared, prepare
from pynori.runtime.clock import SystemClock
from pynori.runtime.scheduling.loop_thread import LoopThread
from pynori.vectors.embedder import Embedder

T = TypeVar("T")
CLOSED = "the database is closed"


class EmbeddedQueries:
    """Any thread may call it. after_commit: has a function called once, after the next write."""

    def __init__(
        self, store: DocumentStore, writer: DocumentWriter, directory: Path | None, name: str, options: Options,
        after_commit: Callable[[Callable[[], object]], None],
    ) -> None:  # fmt: skip
        self._clock = SystemClock()
        self._running = RunningQueries()
        self._after_commit = after_commit
        self._entering = threading.Lock()  # no call reaches the loop after `close` has begun
        self._is_closed = False
        self._calls: set[asyncio.Task[Any]] = set()
        self._thread = LoopThread("indexes", asyncio.SelectorEventLoop())
        opening = asyncio.run_coroutine_threadsafe(
            self._open(store, writer, directory, name, options), self._thread.loop
        )
        try:
            opening.result()
        except BaseException:
            if opening.exception() is None:  # the wait was interrupted
                self._thread.run(self._close())
            self._thread.close()
            raise

    async def _open(
        self, store: DocumentStore, writer: DocumentWriter, directory: Path | None, name: str, options: Options
    ) -> None:
        embedder = None if options.embed is None else Embedder(options.embed)
        chosen = DatabaseOptions(embedder=embedder, key=options.database_key)
        async with contextlib.AsyncExitStack() as opened:
            self._database = database = Database(store, directory, name, chosen, self._clock, writer)
            opened.push_async_callback(database.close)
            await database.tombstones.stop()  # `changes` and `watch` may begin anywhere
            definitions = FolderDefinitions(directory, database.id, chosen.key)
            threads = IndexThreads(self._thread.pool)
            self._indexes = Indexes(database, definitions, definitions.index_directory, threads, self._clock)
            opened.push_async_callback(self._indexes.close)
            await self._indexes.open()
            self._ready = ReadyQueries(database, self._indexes, self._clock)
            self._opened = opened.pop_all()
        self._follow()

    def _follow(self) -> None:
        """Let the indexes read what is new, and again a while after the next write. A query wakes its index itself."""
        if not self._is_closed:
            self._after_commit(self._committed)
            self._database.note_commit()

    def _committed(self) -> None:
        loop = self._thread.loop
        with contextlib.suppress(RuntimeError):  # it has been closed
            loop.call_soon_threadsafe(loop.call_later, limits.EMBEDDED_INDEX_WAKE_MS / 1_000, self._follow)

    def close(self) -> None:
        with self._entering:
            self._is_closed = True
        try:
            self._thread.run(self._close())
        finally:
            self._thread.close()

    async def _close(self) -> None:
        for each in self._running.all():
            each.job.cancel(DatabaseClosed(CLOSED))
        async with self._indexes.steady():  # a call that makes an index must not be cut off
            for call in self._calls:
                call.cancel()
        await asyncio.gather(*self._calls, return_exceptions=True)
        await self._opened.aclose()

    def _on_loop(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        async def call() -> T:
            task = asyncio.current_task()
            assert task is not None
            self._calls.add(task)
            try:
                return await work()
            finally:
                self._calls.discard(task)

        with self._entering:
            if self._is_closed:
                raise DatabaseClosed(CLOSED)
            future = asyncio.run_coroutine_threadsafe(call(), self._thread.loop)
        try:
            return future.result()
        except CancelledError:
            raise DatabaseClosed(CLOSED) from None

    def answer(self, body: bytes) -> bytes:
        """The answer to the body of `POST /queries`."""
        try:
            return self._answer(body)
        except Exception as error:
            if self._is_closed:  # whatever the query has made of an index that closed under it
                raise DatabaseClosed(CLOSED) from error
            raise

    def _answer(self, body: bytes) -> bytes:
        prepared = self._on_loop(partial(self._prepare, body))
        if isinstance(prepared, bytes):
            return prepared
        step = partial(prepared.job.step, partial(_whole, prepared), limits.QUERY_TIME_MS_DEFAULT, _late)
        if asyncio._get_running_loop() is None:
            return step()
        # Scripts refuse to hold up an event loop, and the cells of a notebook run in one.
        try:
            return self._thread.pool.submit(step).result()
        finally:
            prepared.job.cancel(OperationCanceled("Nobody waits for the query any more"))

    async def _prepare(self, body: bytes) -> Prepared | bytes:
        """A small query that has come before gets its answer at once."""
        if (ready := self._ready.answer(body)) is not None:
            return ready[0]
        request, database = from_body(msgspec.json.decode(body)), self._database
        return await prepare(
            database, self._indexes, request, database.scripts, self._clock, lambda key: None, 0, self._running
        )

    def definitions(self) -> list[dict[str, Any]]:
        async def read() -> list[dict[str, Any]]:
            return [each.to_json() for each in self._indexes.all()]

        return self._on_loop(read)

    def put(self, definitions: list[dict[str, Any]]) -> None:
        self._on_loop(lambda: self._indexes.put(*definitions))

    def while_still(self, index: Path, call: Callable[[], object]) -> bool:
        return self._on_loop(lambda: self._indexes.while_still(index, call))

    def delete(self, name: str) -> None:
        self._on_loop(lambda: self._indexes.delete(name))


def _whole(prepared: Prepared) -> bytes:
    with contextlib.closing(prepared.begin()) as execution:
        return b"".join(execution.pieces())


def _late() -> Exception:
    return OperationCanceled(f"The query took longer than {limits.QUERY_TIME_MS_DEFAULT // 1_000} s; narrow it")
