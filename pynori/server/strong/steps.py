"""What one instance does for the node that converts its database, and the call with which that node asks for it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any, Final

import msgspec
from pynori_core.bulk import read_content_chunk
from pynori_core.documents import merge_vectors
from pynori_core.tools import backup_records

from pynori import limits
from pynori.cluster.model import strong
from pynori.cluster.state import ClusterState
from pynori.documents.contents import CHUNK_NUMBER, UNUSED
from pynori.documents.database import Batch, Database, barrier_batch
from pynori.documents.export.frames import add_items
from pynori.documents.kinds import Kind
from pynori.documents.numbers import POSITION_PREFIX
from pynori.errors import DatabaseNotRelevant, Unavailable, with_our_errors
from pynori.runtime.net.calls import Items
from pynori.runtime.scheduling.shielding import shield
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.strong.output_rows import OutputRows, find_rows, read_versions
from pynori.strong.member import Member

CALL: Final = "conversion step"
_POSITIONS: Final = b"position/"  # before the name of a position among the records of a database
_POSITIONS_STEP: Final = 1_024


class Progress(msgspec.Struct):
    """How far an eventually consistent instance has come."""

    id: str
    vector: str
    conflict_count: int
    is_complete: bool


class Leftovers(msgspec.Struct):
    """What an instance has that links do not carry, but in which the members of a strong database must not differ."""

    hilo_positions: dict[str, int]
    chunk_counts: dict[str, int]  # by hexadecimal digest, of the unused contents that requests still need


class Steps:
    """The steps of one instance in the conversion with a certain id."""

    def __init__(self, opened: OpenDatabase, state: ClusterState, conversion_id: int) -> None:
        self._opened = opened
        self._database = opened.database
        self._state = state
        self._id = conversion_id

    def check_current(self) -> None:
        if strong.conversion_of(self._state.records.shared(self._opened.name)).id != self._id:
            raise Unavailable("the conversion was cancelled, or another node has taken it over")

    async def _write(self, batch: Batch) -> None:
        self.check_current()
        await self._database.admission.submit_past_fence(batch)

    # ---- to strong consistency

    async def progress(self) -> Progress:
        """Finish the writes and the cluster-wide transactions that are under way, and report."""
        if self._opened.strong is not None or self._opened.mode.needs_reopening:
            raise Unavailable("it has not finished the previous conversion")
        if self._opened.shard.has_old_batches:
            raise Unavailable("it has a batch over several shards that has not ended")
        await shield(self._opened.transactions.catch_up())
        await self._write(barrier_batch())
        database = self._database
        is_complete = self._opened.holds.has_all_documents
        return Progress(database.id, database.change_vector, database.conflict_count, is_complete)

    async def seal(self) -> Progress:
        await self._opened.mode.seal(self._id)
        return await self.progress()

    async def tidy(self) -> Leftovers:
        """Drop the unused contents that no request needs, and return what the other instances must be given."""
        while True:
            drops, chunk_counts = _sort_unused_contents(self._database)
            if not len(drops):
                return Leftovers(await asyncio.to_thread(_read_hilo_positions, self._database), chunk_counts)
            await self._write(drops)

    async def store_positions(self, positions: dict[str, int]) -> None:
        batch = barrier_batch()
        for name, position in positions.items():
            batch.set_position(name, position)
        await self._write(batch)

    async def read_chunk(self, content_id: str, number: int) -> bytes | None:
        with closing(self._database.snapshot()) as snapshot:
            return with_our_errors(read_content_chunk)(snapshot, content_id, CHUNK_NUMBER.pack(number))

    async def store_chunk(self, content_id: str, number: int, chunk: bytes) -> None:
        batch = Batch()
        batch.extend(Kind.CONTENT, content_id, bytes.fromhex(content_id) + CHUNK_NUMBER.pack(number) + chunk)
        await self._write(batch)

    async def digest(self, has_output: bool) -> bytes:
        _, digest = await self._opened.replication.side(has_output).total()
        return digest

    async def find_output(self, after: int) -> OutputRows:
        return await self._opened.replication.side().read(find_rows, after)

    async def next_vector(self) -> str:
        """Return a vector that is newer than every version here. The next write takes its etag."""
        database = self._database
        return merge_vectors(database.change_vector, f"{database.node_tag}:{database.last_etag + 1}-{database.id}")

    async def read_output(self, etags: list[int], vector: str) -> tuple[list[bytes], int]:
        return await self._opened.replication.side().read(read_versions, etags, vector)

    async def store_output(self, items: list[bytes]) -> None:
        batch = Batch()
        with_our_errors(add_items)(batch, items, is_agreed=True)
        await self._write(batch)

    # ---- to eventual consistency

    def _member(self) -> Member:
        if self._opened.strong is None:
            raise Unavailable("it has not finished the previous conversion")
        return self._opened.strong.member

    async def catch_up(self) -> None:
        await self._member().read_barrier()

    async def pause(self) -> None:
        await self._opened.mode.pause(self._id)

    async def end(self) -> tuple[int, int]:
        """End the sequence, store all its commits, and return its epoch and its last number."""
        member = self._member()
        await member.end_sequence()
        return member.sequence.epoch, member.position


Step = Callable[..., Awaitable[Any]]
_TO_STRONG: Final[tuple[Step, ...]] = (
    Steps.progress,
    Steps.seal,
    Steps.tidy,
    Steps.store_positions,
    Steps.read_chunk,
    Steps.store_chunk,
    Steps.digest,
    Steps.find_output,
    Steps.next_vector,
    Steps.read_output,
    Steps.store_output,
)
_STEPS: Final[dict[str, Step]] = {step.__name__: step for step in (*_TO_STRONG, Steps.catch_up, Steps.pause, Steps.end)}


async def find_instance(databases: Databases, name: str, group_id: str) -> OpenDatabase:
    """Return this node's instance of a group, which is loaded if necessary."""
    await databases.loading.load(name)
    opened = databases.find_for_siblings(name)
    if opened.group_id != group_id:
        raise DatabaseNotRelevant(f"'{name}' on this node belongs to another database of that name")
    return opened


async def serve(
    databases: Databases,
    state: ClusterState,
    name: str,
    group_id: str,
    input: Items | None,
    conversion_id: int,
    step_name: str,
    *arguments: Any,
) -> Any:
    """Handle the call. The id of a conversion is the raft index at which its stage began."""
    await state.wait_for_index(conversion_id)
    await databases.until_made(name)
    steps = Steps(await find_instance(databases, name, group_id), state, conversion_id)
    steps.check_current()
    return await _STEPS[step_name](steps, *arguments)


@with_our_errors
def _sort_unused_contents(database: Database) -> tuple[Batch, dict[str, int]]:
    """Return a batch that drops some of the unused contents, and the chunk counts of the held ones."""
    drops = Batch()
    chunk_counts = {}
    held = database.contents.held_digests()
    with closing(database.snapshot()) as snapshot:
        for note in snapshot.extensions(Kind.NOTE, UNUSED, count=len(held) + limits.CONTENT_DROPS_STEP):
            if note.name in held:
                chunk_counts[note.name.hex()] = snapshot.extension_count(Kind.CONTENT, note.name.hex())
            else:
                drops.extend(Kind.CONTENT, note.name.hex(), note.name, grows=False)
    if len(drops) and database.contents.is_unswept:
        raise Unavailable("an export or a backup still needs attachments that were deleted")
    return drops, chunk_counts


@with_our_errors
def _read_hilo_positions(database: Database) -> dict[str, int]:
    positions: dict[str, int] = {}
    start = prefix = _POSITIONS + POSITION_PREFIX.encode()
    with closing(database.snapshot()) as snapshot:
        while records := backup_records(snapshot, False, start, _POSITIONS_STEP):
            for key, value in records:
                if not key.startswith(prefix):
                    return positions
                positions[key.removeprefix(_POSITIONS).decode()] = int.from_bytes(value, "little")
            start = records[-1][0] + b"\0"  # just after the last key
    return positions
