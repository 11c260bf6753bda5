"""Restores the shards of a sharded database.

The backup has one *part* for each shard. The restoring node chooses a node for each shard, and streams the rows of the
part to it (`ShardRestore`). That node builds the shard's files from the stream (`serve_fill`).

The records of all shards are reserved together, and a single change of them ends the restore. Until then, each node
keeps its finished files open without serving them. After a failure, the restoring node deletes the database, as it does
an unsharded one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import closing
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from pynori_core.documents import DocumentStore
from pynori_core.writer import write_agreed_note

from pynori.backup.cancellable_work import Check, in_own_thread, wait_on_loop
from pynori.backup.files import Part, Piece, Summary
from pynori.backup.order import RestoreOrder
from pynori.backup.parts import files_of_part
from pynori.backup.restoring import Restoration, Rows
from pynori.cluster.commands.subscriptions import RECORD_FIELD
from pynori.cluster.model import records, sharding
from pynori.cluster.model.sharding import Shard
from pynori.cluster.state.backed_up_records import reservation
from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.errors import Corrupt, DiskFull, OperationCanceled, with_our_errors
from pynori.runtime.net.calls import Items
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.system.rand import base64_id
from pynori.security.keys import Key
from pynori.server.server import Server
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.sharding.shards import Instance, together
from pynori.sharding.strong import notes
from pynori.upgrade.sharding import add_erasures

CHECK: Final = "check restore"
FILL: Final = "restore"


class VerifiedPart(NamedTuple):
    part: Part
    restoration: Restoration


def verify_parts(order: RestoreOrder, manifest: Summary, check: Check) -> list[VerifiedPart]:
    """Read the chains of all shards of a manifest. Blocks. Raises Corrupt, which names a shard that is missing."""
    buckets = [part.buckets for part in manifest.parts]
    if sharding.union(buckets) != sharding.ALL_BUCKETS or sum(map(sharding.count, buckets)) != sharding.BUCKET_COUNT:
        raise Corrupt(f"the shards of the backup {manifest.name} do not have each bucket once")
    chains = [files_of_part(order.backups, manifest, part) for part in manifest.parts]
    return [
        VerifiedPart(part, Restoration(order, files, check, is_part=True))
        for part, files in zip(manifest.parts, chains, strict=True)
    ]


class ShardRestore:
    """The steps of one restore that concern its shards, on the restoring node."""

    def __init__(self, server: Server, name: str, parts: Sequence[VerifiedPart]) -> None:
        self._server = server
        self._state = server.state
        self._name = name
        self._parts = parts

    def _shard_of(self, part: Part) -> Shard:
        return self._state.sharded.find(self._name).numbered(part.shard)

    async def reserve(self, key: Key | None) -> Shard:
        """Create the records of the shards, each with one instance, and return the first shard."""
        server = self._server
        state = self._state
        state.records.check_creation()
        await state.found()
        placed = state.sharded.place(1, [() for _ in self._parts], ())
        groups: list[dict[str, Any]] = [
            {
                "Number": part.shard,
                "Buckets": part.buckets,
                "Members": members,
                "Id": base64_id(server.rand),
                "Lineage": part.lineage,
            }
            for (part, _), members in zip(self._parts, placed, strict=True)
        ]
        for group in groups:  # a failed restore deletes its folders, so they must not be those of another database
            instance = Instance(group["Members"][0], sharding.group_name(self._name, group["Number"]), group["Id"])
            await server.sharding.network.send(instance, CHECK, ())
        if key is not None:
            await server.databases.keys.survey(self._name)  # refuses unless every node has a master key
        reserving = reservation(self._name, state.node_tag, key is not None)
        record = records.new_record(reserving, [], (base64_id(server.rand), base64_id(server.rand)))
        await state.sharded.create(record=record, groups=groups)
        if key is not None:
            nodes = {members[0] for members in placed}
            if state.node_tag in nodes:
                await server.databases.keys.keep(self._name, key)
            await server.databases.keys.distribute(self._name, key, sorted(nodes - {state.node_tag}), overwrite=True)
        return state.sharded.find(self._name).shards[0]

    async def put_agreed(self, disables_tasks: bool) -> None:
        """Restore what the cluster's state holds of each shard: its subscriptions, and its count of commands."""
        count = max(restoration.cluster_commands for _, restoration in self._parts)
        for part, restoration in self._parts:
            name = self._shard_of(part).name
            if count:
                await self._state.transactions.count_from(name, count)
            for entry in restoration.record.get(RECORD_FIELD, ()):
                entry["Disabled"] |= disables_tasks
                await ClusterSubscriptions(self._state, name).change("create", {"entry": entry, "is_alone": True})

    async def fill(self, check: Check) -> None:
        """Have the nodes make the files of their shards. Each node fills one shard at a time."""
        by_node: dict[str, list[VerifiedPart]] = {}
        for verified in self._parts:
            by_node.setdefault(self._shard_of(verified.part).members[0], []).append(verified)

        async def fill_on(node: str) -> None:
            for part, restoration in by_node[node]:
                rows = restoration.rows
                arguments = (self._state.raft_index, rows.summary, len(rows.blocks), restoration.takes_images)
                instance = Instance.of(self._shard_of(part), node)
                filling = self._server.sharding.network.send(
                    instance, FILL, arguments, _sent_pieces(restoration, check)
                )
                await filling

        await together(map(fill_on, by_node))

    async def until_served(self) -> None:
        names = [self._shard_of(part).name for part, _ in self._parts]
        for name in names:
            await self._server.databases.until_made(name)
        await self._server.databases.made_elsewhere(*names)


async def _sent_pieces(restoration: Restoration, check: Check) -> AsyncIterator[tuple[Piece, bytes]]:
    """Yield the blocks of a part, and then the rows and images of its chain."""
    for block in restoration.rows.blocks:
        yield block
    pieces = restoration.pieces(check)
    while (item := await asyncio.to_thread(next, pieces, None)) is not None:
        piece, packed, _ = item
        if piece == Piece.ROWS or (piece == Piece.INDEX and restoration.takes_images):
            yield piece, packed


# ---------------------------------------------------------------- on the node of a shard


def serve_check(server: Server, name: str, group_id: str, input: None) -> None:
    """Raise AlreadyExists if this node has a folder with the name of a shard that is to be restored."""
    server.databases.refuse_kept_files(name)


async def serve_fill(
    server: Server,
    name: str,
    group_id: str,
    pieces: Items,
    raft_index: int,
    summary: Any,
    block_count: int,
    takes_images: bool,
) -> str:
    """Make the files of a shard from a stream, and return their id. They are served when the restore has ended."""
    await server.state.wait_for_index(raft_index)
    blocks = [await anext(pieces) for _ in range(block_count)]
    rows = Rows(msgspec.convert(summary, Summary), [(Piece(piece), packed) for piece, packed in blocks], name)
    filling = _Filling(server, name, group_id)
    running = server.tasks.start(f"restore of {name}", filling.run(rows, pieces, takes_images))
    try:
        return await shield(filling.filled)
    except asyncio.CancelledError:
        running.cancel()
        raise


class _Filling:
    """One shard on its node, from its empty folder to the end of the restore."""

    def __init__(self, server: Server, name: str, group_id: str) -> None:
        self._server = server
        self._name = name
        self._group_id = group_id
        self._loop = asyncio.get_running_loop()
        self.filled: asyncio.Future[str] = self._loop.create_future()

    @property
    def _is_deleted(self) -> bool:
        return not self._server.state.records.has_group(self._name, self._group_id)

    def _check(self) -> None:
        watch = self._server.disk_watch
        if self._is_deleted:
            raise OperationCanceled(f"'{self._name}' was deleted during its restore")
        if watch is not None and watch.last is not None and watch.last.refuses:
            raise DiskFull(f"the disk of node {self._server.node_tag} is too full for a restore")

    async def run(self, rows: Rows, pieces: Items, takes_images: bool) -> None:
        databases = self._server.databases
        try:
            async with databases.making(self._name):
                self._check()
                await databases.files.remove_indexes(self._name)
                fill = partial(self._fill, rows, pieces, takes_images)
                await self._serve_at_end(await databases.files.make(self._name, self._group_id, fill))
        except Exception as error:
            if self.filled.done():
                raise
            self.filled.set_exception(error)
        finally:
            self.filled.cancel()

    async def _fill(self, rows: Rows, pieces: Items, takes_images: bool, store: DocumentStore) -> None:
        files = self._server.databases.files
        indexes = files.index_path(self._name) if takes_images else None
        key = files.key_of(self._name)

        async def pull() -> Any:
            return await anext(pieces, None)

        def pulled(check: Check) -> Iterator[tuple[Piece, bytes, str]]:
            while (item := wait_on_loop(pull(), self._loop, check)) is not None:
                piece, packed = item
                yield Piece(piece), packed, self._name

        await in_own_thread(lambda check: rows.fill(store, pulled(check), indexes, key), self._check)

    async def _serve_at_end(self, database: Database) -> None:
        """Report the shard as filled, wait for the whole restore to end, and then serve it unless it was deleted."""
        try:
            await _erase_batches(database)
            self.filled.set_result(database.id)
            while not self._is_deleted and self._server.state.records.restoring_on(self._name):
                await self._server.sharding.network.next_change()
        except BaseException:
            await database.close()
            raise
        if self._is_deleted:
            await database.close()
        else:
            await self._server.databases.serve_made(self._name, self._group_id, database)


async def _erase_batches(database: Database) -> None:
    """Erase the notes of batches over several shards. All of their parts are in the backup, or none."""
    batch = database.batch()
    with closing(database.snapshot()) as snapshot:
        add_erasures(snapshot, batch)
        for id in (notes.LOCKS, notes.INTENTS, notes.DECISIONS):
            for note in with_our_errors(snapshot.extensions)(Kind.NOTE, id):
                write_agreed_note(batch, id, note.name, b"")
    if len(batch):
        await database.submit(batch)
