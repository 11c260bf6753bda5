"""Compacts an open database: writes new files beside the old ones, swaps the two folders, and removes the old files.

The new files are written into a folder whose name begins with a dot, and the swap leaves the old files under that name.
The server removes such folders when it starts. So whenever the server stops or crashes, one complete folder has the
name of the database. `pynori.runtime.files.replacement` describes what happens on a file system that cannot swap two
names.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

from pynori_core.base import EngineError
from pynori_core.tools import Compaction

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import OperationFailed, PynoriError, from_engine
from pynori.runtime.files.replacement import replace_files
from pynori.server.base.operations import Operation
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.databases.open_databases import OpenDatabases
from pynori.strong.member import Member

OPERATIONS_POLL_MS = 20
IN_MEMORY = (
    "Unable to cast object of type 'PureMemoryStorageEnvironmentOptions' to type 'DirectoryStorageEnvironmentOptions'"
)


def check_compactable(found: OpenDatabase) -> Path:
    """Return the folder of a database. Raises OperationFailed if the database is in memory."""
    if found.database.directory is None:
        raise OperationFailed(IN_MEMORY)
    return found.database.directory


async def compact(databases: OpenDatabases, name: str, operation: Operation) -> None:
    """Rewrite the files of a database without their free space, and report the outcome through `operation`.

    Reads and writes continue until the last rows are being copied. Then new requests wait, streams end, the folders are
    swapped in one step, and the new files are opened.
    """
    try:
        async with databases.turn(name):
            operation.complete(await _compact(databases, databases.find(name), operation))
    except BaseException as error:
        operation.fail(from_engine(error) if isinstance(error, EngineError) else error)
        if not isinstance(error, EngineError | PynoriError | OSError):
            raise


async def _compact(databases: OpenDatabases, opened: OpenDatabase, operation: Operation) -> dict[str, Any]:
    """Copy the database, swap the folders and reopen it. Return the result of the operation for the client."""
    loop = asyncio.get_running_loop()
    directory = check_compactable(opened)
    target = directory.with_name(f".compacting-{directory.name}")
    before_bytes = size_bytes(directory)
    await loop.run_in_executor(None, shutil.rmtree, target, True)
    switched = False

    def before_switch() -> None:
        nonlocal switched
        if not switched:
            operation.check_killed()
            switched = True
            databases.withdraw(opened)

    started: asyncio.Future[Compaction] = loop.create_future()
    watchers: list[asyncio.Task[None]] = []

    def compacting(compaction: Compaction) -> None:
        started.set_result(compaction)
        watchers.append(loop.create_task(_cancel_when_killed(operation, compaction)))

    async def after_copy() -> None:
        await _wait_for_operations(opened, operation)
        if (instance := opened.strong) is not None:
            await asyncio.to_thread(started.result().catch_up)  # so that new requests do not wait for these rows
            before_switch()
            await _finish_requests(opened.database, instance.member)

    try:
        row_count = await opened.database.close_compacted(target, before_switch, compacting, after_copy)
        await loop.run_in_executor(None, replace_files, directory, target)
    finally:
        for task in watchers:
            task.cancel()
        if switched:
            await opened.close()
            await databases.open(opened.name)
        await loop.run_in_executor(None, shutil.rmtree, target, True)
    after_bytes = size_bytes(directory)
    return {
        "Message": f"Compacted {row_count} rows", "Processed": True,
        "SizeBeforeCompactionInMb": before_bytes >> 20, "SizeAfterCompactionInMb": after_bytes >> 20,
    }  # fmt: skip


async def _wait_for_operations(opened: OpenDatabase, compaction: Operation) -> None:
    """Give the operations of the database time to end, because the switch cancels them."""
    for _ in range(limits.COMPACTION_WAIT_MS // OPERATIONS_POLL_MS):
        if not opened.operations.is_busy() or compaction.killed.is_set():
            return
        await asyncio.sleep(OPERATIONS_POLL_MS / 1_000)


async def _finish_requests(database: Database, member: Member) -> None:
    """Let the requests to a strong database end. Closing it would fail those that wait for the other members."""
    with suppress(PynoriError, TimeoutError):  # Without a majority, they fail anyway.
        async with asyncio.timeout(limits.STRONG_TIMEOUT_MS / 1_000):
            await member.read_barrier()
            database.precedence.end_transactions()
            await database.patches.close()
            await database.admission.finish_waiting_batches()
            await database.finish_writes()


async def _cancel_when_killed(operation: Operation, compaction: Compaction) -> None:
    await operation.killed.wait()
    compaction.cancel()


def size_bytes(directory: Path) -> int:
    """Bytes that the files of a folder take on disk."""
    return sum(entry.stat().st_blocks * 512 for entry in directory.iterdir())
