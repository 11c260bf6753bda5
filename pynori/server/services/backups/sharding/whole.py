"""Writes the backup of a sharded database: one part from each shard, and then the manifest.

A *part* is a backup file with the rows of one shard, which the shard streams to this node (`part.py`). The *manifest*
lists the parts, and holds the data that the cluster keeps for the whole database: its record, identities and
compare-exchange values.

All files pass through this node, so a local folder gets the whole backup. The parts end at one *cut*, a set of
snapshots in which no batch is half applied (`sharding/cuts.py`). The manifest is written last, so any backup that can
be found is complete.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from datetime import datetime
from typing import Any, BinaryIO

import msgspec

from pynori.backup import names
from pynori.backup.blocks import agreed_blocks, digest_of
from pynori.backup.cancellable_work import Check, go_on, wait_on_loop
from pynori.backup.destinations import Destination
from pynori.backup.files import SHARDED_VERSION, FileWriter, Part, Summary, mark_of
from pynori.backup.parts import files_of_part, read_part
from pynori.backup.source import Moment
from pynori.backup.writing import MOMENT_RETRIES_MAX, Backup, CutOvertaken
from pynori.cluster.model import change_vectors
from pynori.cluster.model.sharding import Shard
from pynori.cluster.state import ClusterState
from pynori.errors import OperationFailed, StorageFailed
from pynori.runtime.net.calls import Streamed
from pynori.runtime.scheduling import jobs
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.clock import Clock
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.services.backups.delivery import Delivery
from pynori.server.services.backups.sharding import part as shard_part
from pynori.server.services.backups.sharding.part import PartOrder
from pynori.server.services.backups.source import ServedSource
from pynori.server.sharding.cuts import latest_index
from pynori.server.tasks.backups.definition import Configuration
from pynori.sharding.cuts import Cut, close_streams
from pynori.sharding.shards import Shards, together


class ShardedSource(ServedSource):
    """The source of the manifest: a sharded database under one version of its shard map.

    Its moments contain only the data from the cluster's state, and no rows.
    """

    def __init__(
        self, opened: OpenDatabase, shards: Shards, databases: Databases, state: ClusterState, clock: Clock
    ) -> None:
        """`opened` may be any instance of the database on this node."""
        super().__init__(opened, state, clock)
        self.name = shards.map.name
        self.database_id = shards.map.id
        self.shards = shards
        self.members = shards.map.all_shards()
        self.loop = self._loop
        self._databases = databases

    async def _moment(self, stack: ExitStack) -> Moment:
        moment = self._moment_at(stack, stack.enter_context(closing(self._state.store.dump())))
        moment.snapshot.close()
        return moment

    async def latest_moment(self, stack: ExitStack) -> Moment:
        """Return a moment whose raft index is at least as high as the one that any shard has applied."""
        await latest_index(self._databases, self._state)
        return await self._moment(stack)


class ShardedDelivery(Delivery):
    """One backup of a sharded database to one destination."""

    _source: ShardedSource

    def _begin(self, destination: Destination, began_at: datetime, previous: Summary | None) -> Backup:
        # A task has compared the sizes of the chain's files already.
        return ShardedBackup(self._source, self._configuration, destination, began_at, previous, not self._mark)


class ShardedBackup(Backup):
    """One manifest with its parts. Its methods block."""

    _source: ShardedSource

    def __init__(
        self,
        source: ShardedSource,
        configuration: Configuration,
        destination: Destination,
        now: datetime,
        previous: Summary | None,
        checks_chains: bool,
    ) -> None:
        """If `checks_chains` is set, a shard's part is continued only if all earlier files of its chain exist."""
        in_the_clear = configuration.encryption == "None"
        has_indexes = configuration.has_indexes
        super().__init__(
            source, now, previous=previous, snapshot=has_indexes, key=configuration.key, in_the_clear=in_the_clear
        )
        self._destination = destination
        self._began_at = names.time_of(self.name)
        self._cut_moment: Moment | None = None
        key = configuration.key.text() if configuration.key else ""
        self._orders = {
            shard.number: PartOrder(
                self._began_at, self.folder, self._last_part(shard, checks_chains), has_indexes, key, in_the_clear
            )
            for shard in source.members
        }

    def _can_continue(self, previous: Summary) -> bool:
        """Return whether a manifest is of this database, under the same name and key."""
        own_identity = self._source.database_id, self._source.name, mark_of(self._key)
        return bool(previous.parts) and (previous.database_id, previous.database, previous.key_mark) == own_identity

    def _last_part(self, shard: Shard, checks_chain: bool) -> Summary | None:
        """Return the part that a shard may continue. A shard without one, such as a new one, writes all of its rows."""
        manifest = self._previous
        part = next((part for part in manifest.parts if part.shard == shard.number), None) if manifest else None
        if manifest is None or part is None:
            return None
        with suppress(StorageFailed):
            if checks_chain:
                files_of_part(self._destination, manifest, part)
            return read_part(self._destination, manifest, part.name, part.id, part.shard)
        return None

    def is_needed(self) -> bool:
        """Return whether the cluster's data or any shard has changed since the previous backup."""
        source = self._source
        if self._previous is None or len(self._previous.parts) != len(source.members):
            return True
        with source.moment() as moment:
            if self._is_previous_doubtful(moment):
                return True
            if b"".join(digest_of(*block, self._key) for block in agreed_blocks(moment)) != self._previous.blocks:
                return True
        calls = (
            source.shards.call(shard, shard_part.IS_NEEDED, self._orders[shard.number]) for shard in source.members
        )
        return any(wait_on_loop(together(calls), source.loop, jobs.check))

    def write_here(self, sink: Callable[[bytes], object], check: Check = go_on) -> Summary:
        """Write the parts to the destination, and the manifest into `sink`.

        If a rename or a drop is half done at the cut, the parts are discarded and written again.
        """
        for _ in range(MOMENT_RETRIES_MAX):
            with suppress(CutOvertaken):
                return self._write_at_one_cut(sink, check)
        try:
            return self._write_at_one_cut(sink, check)
        except CutOvertaken as error:
            raise OperationFailed(str(error)) from None

    def _write_at_one_cut(self, sink: Callable[[bytes], object], check: Check) -> Summary:
        """Do what `write_here` does. Raises CutOvertaken before anything has reached `sink`."""
        self.items = 0
        self.size_bytes = 0

        def counted(data: bytes) -> None:
            sink(data)
            self.size_bytes += len(data)

        with ExitStack() as stack:
            files = [stack.enter_context(self._destination.write(self._path_of(shard))) for shard in self._orders]
            summaries = self._write_parts(files, stack, check)
            assert self._cut_moment is not None
            manifest = FileWriter(counted, self._key, SHARDED_VERSION)
            blocks = self._write_new_blocks(manifest, agreed_blocks(self._cut_moment))
            summary = self._summary(self._cut_moment, blocks, summaries)
            manifest.finish(summary)
        return summary

    def _path_of(self, shard: int) -> str:
        return f"{self.folder}/{names.part_name(self._began_at, shard)}".removeprefix("/")

    def _write_parts(self, files: list[BinaryIO], stack: ExitStack, check: Check) -> list[Summary]:
        """Write what each shard sends into its file, and return the summaries. `stack` keeps the moment of the cut."""
        loop = self._source.loop
        pieces: asyncio.Queue[tuple[int, bytes, int] | None] = asyncio.Queue()
        free_slots = asyncio.Semaphore(len(files))  # Limits the number of pieces that wait in memory.
        receiving = asyncio.run_coroutine_threadsafe(self._receive_all(pieces, free_slots, stack), loop)
        row_counts = [0] * len(files)
        try:
            while (piece := wait_on_loop(pieces.get(), loop, check)) is not None:
                position, data, row_count = piece
                files[position].write(data)
                loop.call_soon_threadsafe(free_slots.release)
                self.size_bytes += len(data)
                self.items += row_count - row_counts[position]
                row_counts[position] = row_count
            return receiving.result()
        finally:
            receiving.cancel()

    async def _receive_all(
        self, pieces: asyncio.Queue[Any], free_slots: asyncio.Semaphore, stack: ExitStack
    ) -> list[Summary]:
        """Put the pieces of all shards into a queue, followed by None, and return the summaries of the parts."""
        source = self._source

        async def choose_index() -> int:
            self._cut_moment = await source.latest_moment(stack)
            return self._cut_moment.raft_index

        async def receive(position: int, stream: Streamed) -> Summary:
            while isinstance(item := await anext(stream.items), list):
                await free_slots.acquire()
                pieces.put_nowait((position, *item))
            if isinstance(item, str):
                raise CutOvertaken(item)
            return msgspec.convert(item, Summary)

        streams: list[Streamed] = []
        try:
            cut = Cut(source.shards, source.members, choose_index)
            streams = await cut.open_streams(shard_part.WRITE, lambda shard: (self._orders[shard.number],))
            return await together(receive(position, stream) for position, stream in enumerate(streams))
        finally:
            pieces.put_nowait(None)
            await close_streams(streams)

    def _summary(self, moment: Moment, blocks: bytes, summaries: list[Summary]) -> Summary:
        """Return the summary of the manifest, which combines those of the parts."""
        source = self._source
        previous = self._previous
        counts: change_vectors.Counts = {}
        for summary in summaries:
            for id, count in change_vectors.read(summary.change_vector).items():
                counts[id] = max(count, counts.get(id, 0))
        parts = tuple(
            Part(shard.number, shard.buckets, summary.name, summary.id, (*shard.lineage, summary.database_id))
            for shard, summary in zip(source.members, summaries, strict=True)
        )
        return Summary(
            id=SystemRand().random_bytes(16).hex(),
            folder=self.folder,
            name=self.name,
            kind=self.kind,
            previous_id=previous.id if previous else "",
            previous_name=previous.name if previous else "",
            database=source.name,
            database_id=source.database_id,
            node_tag=source.node_tag,
            made_at=moment.time,
            last_etag=sum(summary.last_etag for summary in summaries),
            latest_ticks=max(summary.latest_ticks for summary in summaries),
            change_vector=change_vectors.write(counts),
            raft_index=moment.raft_index,
            documents=sum(summary.documents for summary in summaries),
            items=self.items,
            key_mark=mark_of(self._key),
            database_key_mark=mark_of(source.key),
            blocks=blocks,
            doubt=moment.doubt or next((summary.doubt for summary in summaries if summary.doubt), ""),
            group=source.database_id,
            parts=parts,
        )
