"""Runs imports of files inside the server.

The importer is blocking code, so each import runs in a thread. That thread asks the event loop for its input and for
its writes, through `LoopCalls`. The folder `Imports` of the data directory holds the state with which a second request
can resume an interrupted import.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, TypeVar

from pynori import limits
from pynori.cluster.model.sharding import plain_name
from pynori.documents.database import Batch, Database
from pynori.documents.export.lookups import count_documents
from pynori.documents.export.replacing import settle_replaced
from pynori.documents.export.rules import RulesOrder
from pynori.documents.export.storing import differing_lines, store_lines
from pynori.documents.export.versions import is_archived
from pynori.documents.kinds import Flag
from pynori.documents.numbers import POSITION_PREFIX
from pynori.documents.other_shards import Fetched, ForeignConflict, read_for_neighbour
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import (
    BadRequest,
    Conflict,
    OperationCanceled,
    Overloaded,
    PynoriError,
    StorageFailed,
    with_our_errors,
)
from pynori.etl.source import is_possible_id
from pynori.importer.target import DatabaseFacts, Refused, Stored, Write, blames_document
from pynori.runtime.scheduling.loop_thread import OnLoop
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.time.clock import Clock
from pynori.server.base.operations import Operation

Result = TypeVar("Result")


class LoopCalls:
    """Lets a thread wait for work on the loop, until its operation is killed."""

    def __init__(self, operation: Operation) -> None:
        self._loop = asyncio.get_running_loop()
        self._operation = operation

    def __call__(self, work: Callable[[], Awaitable[Result]]) -> Result:
        """Run `work` on the event loop, and return its result. Raises OperationCanceled if the operation is killed."""
        self._operation.check_killed()
        return asyncio.run_coroutine_threadsafe(self._unless_killed(work), self._loop).result()

    async def _unless_killed(self, work: Callable[[], Awaitable[Result]]) -> Result:
        working = asyncio.ensure_future(work())
        killed = asyncio.ensure_future(self._operation.killed.wait())
        try:
            await asyncio.wait((working, killed), return_when=asyncio.FIRST_COMPLETED)
            if not working.done():
                self._operation.check_killed()
            return working.result()
        finally:
            working.cancel()
            killed.cancel()


class Imports:
    """The threads and the folder of a server's imports."""

    def __init__(self, folder: Path | None, clock: Clock) -> None:
        """`folder` is None for a server that runs in memory, which then uses a temporary folder."""
        self._folder = folder
        self._clock = clock
        self._temporary: tempfile.TemporaryDirectory[str] | None = None
        self._threads = concurrent.futures.ThreadPoolExecutor(limits.IMPORTS_RUNNING_MAX, "import")
        self._running: dict[asyncio.Future[Any], Operation] = {}

    async def run(self, operation: Operation, work: Callable[[Path], Result]) -> Result:
        """Call `work` with the folder in a thread. Raises: Overloaded, and what the work raises."""
        if len(self._running) >= limits.IMPORTS_RUNNING_MAX:
            raise Overloaded(f"IMPORTS_RUNNING_MAX: {limits.IMPORTS_RUNNING_MAX} imports are running")
        if self._folder is None:
            self._temporary = tempfile.TemporaryDirectory(prefix="pynori-imports-")
            self._folder = Path(self._temporary.name)
        folder = self._folder
        future = asyncio.wrap_future(self._threads.submit(lambda: work(self._prepare_folder(folder))))
        self._running[future] = operation
        future.add_done_callback(self._running.pop)
        try:
            return await shield(future)
        except asyncio.CancelledError:
            operation.killed.set()
            await asyncio.gather(shield(future), return_exceptions=True)
            raise

    async def close(self) -> None:
        """End the imports, and wait for their threads."""
        for operation in self._running.values():
            operation.killed.set()
        await asyncio.gather(*self._running, return_exceptions=True)
        self._threads.shutdown()
        if self._temporary is not None:
            self._temporary.cleanup()

    def _prepare_folder(self, folder: Path) -> Path:
        """Create the folder if needed, delete the files of imports that were abandoned long ago, and return it."""
        try:
            folder.mkdir(0o700, exist_ok=True)
        except OSError as error:
            raise StorageFailed(f"the import cannot create its folder: {error}") from error
        oldest_s = self._clock.now().timestamp() - limits.IMPORT_UNFINISHED_KEPT_MS / 1_000
        for path in folder.iterdir():
            with suppress(FileNotFoundError, IsADirectoryError):  # an import has just ended; a folder is not ours
                if path.stat().st_mtime < oldest_s:
                    path.unlink()
        return folder


class LocalTarget:
    """A database of this process, as the target of an import in a thread."""

    def __init__(
        self, database: Database, on_loop: OnLoop, import_rules: Callable[[RulesOrder], list[UniqueRule]]
    ) -> None:
        """`import_rules` blocks, and does what `import_carried_rules` does."""
        self._import_rules = import_rules
        self._database = database
        self._on_loop = on_loop

    def facts(self) -> DatabaseFacts:
        async def look() -> DatabaseFacts:
            database = self._database
            document_count = await count_documents(database)
            return DatabaseFacts("", plain_name(database.name), database.id, database.change_vector, document_count)

        return self._on_loop(look)

    def stored(self, ids: Sequence[str]) -> list[Stored | None]:
        possible = list(filter(is_possible_id, ids))
        neighbours = self._database.neighbours
        if neighbours is None or not possible:
            documents = _read(self._database, possible)
        else:
            documents = self._on_loop(lambda: neighbours.fetch(possible))
        by_id = dict(zip(possible, documents, strict=True))
        return [_as_stored(by_id.get(id)) for id in ids]

    def new_ids(self, prefix: str, count: int) -> list[str]:
        if not count:
            return []
        id_range = self._on_loop(lambda: self._database.next_hilo(prefix.removesuffix("/"), count, None, "/", 0))
        return [f"{prefix}{number}-{id_range.server_tag}" for number in range(id_range.low, id_range.high + 1)[:count]]

    def skip_numbers(self, tag: str, last: int) -> None:
        async def reserve_and_return() -> None:
            unused = await self._database.next_hilo(tag, 0, None, "/", last)
            await self._database.return_hilo(tag, unused.high, unused.low - 1)

        self._on_loop(reserve_and_return)

    def store(self, documents: Sequence[Write]) -> None:
        try:
            batch = _batch_of(documents)
            settle_replaced(self._database, batch, self._on_loop)
            self._on_loop(lambda: self._database.submit(batch))
        except PynoriError as error:
            is_fault_of_document = blames_document(error.status, error.wire_name)
            if not is_fault_of_document or isinstance(error, OperationCanceled | StorageFailed):
                raise
            raise Refused(str(error)) from error

    def differing_extensions(self, lines: list[bytes]) -> list[int]:
        return self._on_loop(lambda: differing_lines(self._database, _pulled(iter([b"".join(lines)]))))

    def store_extensions(self, pieces: Iterator[bytes]) -> dict[int, str]:
        return self._on_loop(lambda: store_lines(self._database, _pulled(pieces)))

    def import_rules(self, order: RulesOrder) -> list[UniqueRule]:
        try:
            return self._import_rules(order)
        except (BadRequest, Conflict) as error:
            raise Refused(str(error)) from error


class FolderTarget(LocalTarget):
    """An embedded database, which keeps its numbers without HiLo documents (`pynori/embed/ids.py`)."""

    def skip_numbers(self, tag: str, last: int) -> None:
        @with_our_errors
        def batch_for(position: str) -> Batch:
            batch = Batch()
            if self._database.position(position) < last:
                batch.set_position(position, last)
            return batch

        if len(batch := batch_for(POSITION_PREFIX + tag)):
            self._on_loop(lambda: self._database.submit(batch))


async def _pulled(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    while piece := await asyncio.to_thread(next, pieces, b""):
        yield piece


@with_our_errors
def _read(database: Database, ids: list[str]) -> list[Fetched]:
    with closing(database.snapshot()) as snapshot:
        return [read_for_neighbour(snapshot, id, has_json=True) for id in ids]


def _as_stored(document: Fetched) -> Stored | None:
    if document is None:
        return None
    if isinstance(document, ForeignConflict):
        return Stored(document.id)
    return Stored(document.id, document.json, document.change_vector, document.collection or "@empty")


@with_our_errors
def _batch_of(documents: Sequence[Write]) -> Batch:
    batch = Batch()
    for id, body, expected in documents:
        batch.flags = Flag.ARCHIVED * is_archived(body)
        batch.put(id, body, expected)
    return batch
