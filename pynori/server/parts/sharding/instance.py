"""The part of an open database that makes it an instance of a shard.

While the record describes a shard, `DatabaseShard` attaches a `ShardInstance` to the database, which handles the
batches that involve other shards. It also checks that the folder belongs to this shard, keeps tombstones during a
resharding, and periodically resolves multi-shard batches that a failure has interrupted. In an unsharded database it
only erases the locks that a cancelled division has left.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from pynori_core.base import xxh3_64_of

from pynori.cluster.model import sharding, strong
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import ORIGINAL, SHARD, Shard, State
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.kinds import BUCKETS_NOTE, ExtensionCommand, Kind, note_command
from pynori.errors import DatabaseLoadFailure, PynoriError, with_our_errors
from pynori.letters import to_lower
from pynori.limits import MIB
from pynori.parts.part import Part
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.runtime.threadsafe.cache import LruCache
from pynori.server.base.operations import Operation
from pynori.sharding.copy_guard import CopyGuard, CopySpace
from pynori.sharding.instance import LOOK_S, ShardInstance
from pynori.sharding.shards import Network, Shards
from pynori.sharding.strong.fences import FenceLifter
from pynori.upgrade.sharding import OldBatches

RESPONSES_SIZE_BYTES: Final = 2 * MIB
NOTE_RETRY_S: Final = 1.0
# Positions with a hash of the buckets and of the group for which the files were made.
BUCKETS_MARK: Final = "shard/buckets"
GROUP_MARK: Final = "shard/group"
RESHARDING: Final = "a resharding"  # the name under which tombstones are held


@dataclass(frozen=True, slots=True)
class ShardHost:
    """What the shards on one node share."""

    network: Network
    rand: Rand
    copy_space: CopySpace
    # Each hears of the operations of all databases, with the name of their group.
    operation_watchers: set[Callable[[str, Operation], None]] = field(default_factory=set)


class DatabaseShard(Part):
    """Attaches a `ShardInstance` to the database for as long as its record is a shard's."""

    def __init__(self, database: Database, record: Record, state: ClusterState, host: ShardHost | None) -> None:
        self.instance: ShardInstance | None = None
        self.old_batches: OldBatches | None = None
        self.request_count = 0  # of the requests for the whole database that are running here
        self.filled_etag = 0  # Items up to this etag are known to be copies from a resharding's sources.
        # The responses to the latest writes that had request ids, keyed by the id and the hash of the request.
        self.responses = LruCache[tuple[bytes, int], asyncio.Future[Any]](RESPONSES_SIZE_BYTES)
        self.on_look: Callable[[], None] = lambda: None
        self._database = database
        self._state = state
        self._host = host
        self._was_resharded = False  # tombstones are held under RESHARDING
        self._tasks = Tasks()
        self._fences = FenceLifter(database, record, self._tasks, state.records.read_latest)
        self._looking: asyncio.Task[None] | None = None
        self.follow(record)

    async def open(self) -> None:
        """Check that the files belong to this shard, and mark new files with its buckets and group.

        Raises DatabaseLoadFailure if the folder holds another shard, such as one that a deleted database has left.
        """
        if self.instance is None or (shard := self.instance.shard).number == ORIGINAL:
            return
        database = self._database
        marks = {BUCKETS_MARK: _mark(sharding.describe(shard.buckets)), GROUP_MARK: _mark(shard.group_id)}
        stored = {name: database.position(name) for name in marks}
        # A database that is created again may take over its old folders. A target must be empty.
        checked = list(marks) if shard.state is State.FILLING else [BUCKETS_MARK]
        if any(stored[name] not in (0, marks[name]) for name in checked):
            raise DatabaseLoadFailure(
                f"the folder {database.directory} holds another shard than {shard.title}. It was left by a deleted "
                "database, or put in the wrong place. Keep it elsewhere, and try again."
            )
        # Nothing may wait at the fence of a conversion here, since that conversion waits for this instance to open.
        is_converting = not shard.has_log and database.may_become_strong
        notes_later = shard.has_log or is_converting  # A note takes an etag, for which it may need the others.
        if stored != marks:
            batch = database.batch()
            for name, mark in marks.items():
                batch.set_position(name, mark)
            if not notes_later:
                _buckets_note(shard).add(batch)
            await (database.admission.submit_past_fence if is_converting else database.submit_here)(batch)
        if notes_later:
            self._tasks.start(f"buckets of {shard.name}", self._note_buckets(shard))

    async def _note_buckets(self, shard: Shard) -> None:
        """Store the note that tells a program which opens the folder that it has only some buckets."""
        database = self._database
        while True:
            with suppress(PynoriError):
                with closing(database.snapshot()) as snapshot:
                    if with_our_errors(snapshot.extension)(Kind.NOTE, *BUCKETS_NOTE) is not None:
                        return
                await database.extend(_buckets_note(shard))
            await asyncio.sleep(NOTE_RETRY_S)

    def follow(self, record: Record) -> None:
        if not sharding.is_shard(record):
            if not strong.is_strong(record):  # A member has a lifter of its own.
                self._fences.follow(record)
            self._detach()
            return
        shard = Shard.of(record)
        if self.instance is None:
            self._attach(shard)
        assert self.instance is not None
        self.instance.follow(shard, record[SHARD]["Since"])
        self.instance.is_leaving = shard.topology.is_retired(self._state.node_tag)
        self._fences.follow(record)
        self._keep_tombstones(shard)

    def _attach(self, shard: Shard) -> None:
        assert self._host is not None, "a server gives all of its databases a host"
        shards = Shards(self._host.network, sharding.plain_name(shard.name))
        guard = CopyGuard(shard, self._state.node_tag, self._host.copy_space)
        instance = ShardInstance(self._database, shard, shards, self._host.rand, guard)
        self.instance = self._database.neighbours = instance
        self._database.admission.enforce_locks(True)
        self._looking = self._tasks.start(f"batches of {shard.name}", instance.run(self._look))
        self.old_batches = OldBatches(self._database, shards)
        if self.old_batches.has_notes:
            _note_old_parts(instance, self.old_batches)
            self._tasks.start(f"upgrade of {shard.name}", _finish_old_batches(instance, self.old_batches))

    def _look(self) -> None:
        if self.instance is not None and not self.instance.shard.has_log and self.instance.notes.may_have_locks():
            self._fences.look()
        self.on_look()

    @property
    def has_old_batches(self) -> bool:
        return self.old_batches is not None and self.old_batches.has_notes

    def _detach(self) -> None:
        """Make this an unsharded database again, because its conversion to a sharded one was cancelled.

        The writes that were held back for the switch then go to this database.
        """
        if self.instance is not None and self._looking is not None:
            self.instance.end_sharding()
            self._database.admission.enforce_locks(False)
            self._looking.cancel()
            self._database.tombstones.release(RESHARDING)
            self.instance = self._database.neighbours = None

    def _keep_tombstones(self, shard: Shard) -> None:
        """Keep all tombstones while documents may still come from another group, or go to one.

        Another instance may take over a copy and restart it from the beginning, and a retired one may return much
        later. Holding the tombstones after etag 0 holds all of them.
        """
        if self._state.node_tag in shard.topology.promotables:
            self._database.tombstones.hold_a_while(0)  # for the watches of the instance that it replaces in a move
        shard_map = self._state.sharded.maps.get(to_lower(shard.name))
        filling_or_retired = () if shard_map is None else (group for group in shard_map.groups if not group.is_current)
        if any(sharding.intersection(group.buckets, shard.buckets) for group in filling_or_retired):
            self._database.tombstones.hold(RESHARDING, 0)
            self._was_resharded = True
        elif self._was_resharded:
            self._was_resharded = False
            self._database.tombstones.hold_a_while(0)  # for the watches whose positions are those of a source
            self._database.tombstones.release(RESHARDING)

    @property
    def is_settled(self) -> bool:
        """Whether no batch over several shards needs this instance any more."""
        return self.instance is None or (self.instance.is_settled and not self.has_old_batches)

    def operation_changed(self, operation: Operation) -> None:
        """Tell the clients that watch the sharded database through any node."""
        if self._host is not None and self.instance is not None:
            for watcher in self._host.operation_watchers:
                watcher(self._database.name, operation)

    def problems(self) -> list[Problem]:
        problems = [] if self.instance is None else self.instance.problems()
        if self.old_batches is not None and self.old_batches.obstacle:
            text = f"a stored batch over several shards cannot be ended: {self.old_batches.obstacle}"
            problems.append(
                Problem("shard-locks", text, "Start that node. If the instance is lost, remove it from its shard.")
            )
        return problems

    def is_busy(self) -> bool:
        return self.instance is not None

    async def close(self) -> None:
        await self._tasks.cancel()
        if self.old_batches is not None:
            self.old_batches.close()
        if self.instance is not None:
            await self.instance.close()


async def _finish_old_batches(instance: ShardInstance, old_batches: OldBatches) -> None:
    while old_batches.has_notes:
        await asyncio.sleep(LOOK_S)
        await old_batches.finish()
        _note_old_parts(instance, old_batches)


def _note_old_parts(instance: ShardInstance, old_batches: OldBatches) -> None:
    instance.unfinished_upgrade = "it has a part of a batch that has not ended" if old_batches.has_parts else ""


def _buckets_note(shard: Shard) -> ExtensionCommand:
    return note_command(*BUCKETS_NOTE, msgspec.json.encode(shard.buckets))


def _mark(text: str) -> int:
    """Return a hash of `text` to store as a position. It is never 0, which means that nothing is stored."""
    return xxh3_64_of(text.encode()) or 1
