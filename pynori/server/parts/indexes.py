"""Keeps the indexes of an open database in line with the definitions in its record.

The record is part of the cluster's state, so an index that is defined through one node is built on every node that has
the database. `DatabaseIndexes` extends `Indexes` with what only a server needs: following the record, reporting
problems, and remembering pauses while the database is unloaded. In a sharded database, it also consults the other
shards (`sharding/indexes.py`) before an index is replaced, deleted as unused, or stopped for its errors.
"""

from __future__ import annotations

import asyncio
import contextlib
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

from pynori.cluster.model import sharding
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, values_id
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import DatabaseDoesNotExist
from pynori.indexes.definition import REPLACEMENT_PREFIX
from pynori.indexes.feeders import content_digest
from pynori.indexes.index import Index
from pynori.indexes.indexes import Indexes
from pynori.indexes.progress import IndexProgress
from pynori.indexes.settings import skipped_settings
from pynori.indexes.tables import Definition
from pynori.indexes.worker import IndexThreads
from pynori.parts.part import Part
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock
from pynori.server.parts.sharding.indexes import Attempts, ShardIndexes
from pynori.server.process import open_files

EMPTY_REPLACED_S_MAX: Final = 1.0  # The limit of `until_empty_replaced`, since other shards may have much to index.


class RememberedIndex(NamedTuple):
    last_query: datetime | None
    queried_ms: float
    is_paused: bool


class RememberedIndexes(NamedTuple):
    is_paused: bool
    by_name: dict[str, RememberedIndex]


class DatabaseIndexes(Indexes, Part):
    """The indexes of an open database, in line with its record."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, directory: Path | None, threads: IndexThreads,
        clock: Clock,
    ) -> None:  # fmt: skip
        super().__init__(database, state.definitions, directory, threads, clock)
        self._followed = self._defined_by(record)
        self._node_tag = state.node_tag
        self._is_being_filled = _is_being_filled(record, state.node_tag)
        self._skipped_settings: list[str] = []
        self._other_shards = ShardIndexes(database, self._moved)
        self._stop_watching = state.compare_exchange.watch(values_id(record), self.values_changed)

    async def close(self) -> None:
        self._stop_watching()
        await super().close()
        await self._other_shards.close()

    def follow(self, record: Record) -> None:
        """Build, change and delete indexes when something that defines them has changed."""
        before = self._skipped_settings
        self._skipped_settings = skipped_settings(record["Settings"])
        for message in self._skipped_settings:
            if message not in before:
                log.warn("indexes", message, db=self._database.name)
        self._is_being_filled = _is_being_filled(record, self._node_tag)
        for index in self.all():
            self._note_built(index)
        defined = self._defined_by(record)
        if defined != self._followed:
            self._followed = defined
            self._tasks.start(f"indexes of {record['DatabaseName']}", self._reconcile_followed())

    def problems(self) -> list[Problem]:
        failures = {index.name: index.failure for index in self.all() if not index.is_auto}
        problems = [Problem(f"index-setting/{number}", text) for number, text in enumerate(self._skipped_settings)]
        problems += [Problem(f"index/{name}", f"index {name}: {reason}") for name, reason in failures.items() if reason]
        return problems

    def is_busy(self) -> bool:
        """Return whether indexing is in progress or paused. A pause counts because it must last until a restart."""
        return self.is_paused or self._turn.locked() or any(index.is_paused or index.has_work() for index in self.all())

    def remember(self) -> RememberedIndexes:
        """Return the pauses and the time of each index's last query, so that automatic indexes still become idle."""
        by_name = {
            index.name: RememberedIndex(index.last_query, index.queried_ms, index.is_paused) for index in self.all()
        }
        return RememberedIndexes(self.is_paused, by_name)

    def recall(self, remembered: RememberedIndexes) -> None:
        self.is_paused = remembered.is_paused
        for index in self.all():
            if (earlier := remembered.by_name.get(index.name)) is not None:
                index.last_query = earlier.last_query
                index.queried_ms = earlier.queried_ms
                if earlier.is_paused:
                    self.pause(index)

    def has_built(self, name: str, digest: int) -> bool:
        """Return whether this shard is ready to switch to the index with this name and digest of its definition.

        A replacement or an automatic index is ready once it has caught up. Any other index only has to exist.
        """
        index = self.get(REPLACEMENT_PREFIX + name) or self.get(name)
        if index is None or content_digest(index.definition) != digest:
            return False
        if not index.is_replacement and not index.is_auto:
            return True
        if index.is_replacement and index.failure is not None:
            return False
        return index in self._other_shards.built_here or not index.is_stale()

    async def until_empty_replaced(self, names: list[str]) -> None:
        """Wait briefly until each named index that is empty has been replaced by its new definition.

        An unsharded database replaces an empty index at once, whereas a shard has to wait for the other shards.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(EMPTY_REPLACED_S_MAX):
                for index in filter(None, map(self.get, names)):
                    while not index.progress.map_attempts and self.get(REPLACEMENT_PREFIX + index.name) is not None:
                        if index.successor is not None:
                            break
                        await index.wait_moved()

    def unused_ms(self, name: str) -> float:
        """Return the time since the last query for an index, or since it was made."""
        return self._clock.monotonic_ms() - self.find(name).queried_ms

    def attempts_of(self, name: str, digest: int) -> Attempts:
        """Return this shard's counts of attempts and errors for the index with this name and digest.

        An index that does not exist here yet is reported as being behind.
        """
        for index in filter(None, map(self.get, (REPLACEMENT_PREFIX + name, name))):
            if content_digest(index.definition) == digest:
                return Attempts.of(index)
        return Attempts()

    def _start(self, index: Index) -> None:
        index.is_being_filled = index.is_being_filled or self._is_being_filled
        super()._start(index)

    def _note_built(self, index: Index) -> None:
        """Let a disabled index stop, once a new copy of a shard is complete and the index has caught up with it."""
        if index.is_being_filled and not self._is_being_filled and not index.is_stale():
            index.is_being_filled = False

    def _follow(self, index: Index) -> None:
        self._note_built(index)
        super()._follow(index)
        if not index.is_auto:
            self._other_shards.check_errors(index, self._give_up)

    def _give_up(self, index: Index, counts: IndexProgress) -> None:
        if (worker := self._workers.get(index)) is not None:
            worker.give_up(counts)

    def _may_take_over(self, index: Index) -> bool:
        return self._other_shards.is_built_everywhere(index)

    async def _is_unused_elsewhere(self, index: Index, duration_ms: float) -> bool:
        return await self._other_shards.is_unused_everywhere(index, duration_ms)

    def _is_of_no_use(self, current: Index, wanted: Definition) -> bool:
        """Return whether an index can be replaced at once, without waiting for its new definition to be built.

        A shard keeps even an empty index, so that all shards serve the same definition. The exception is a change to or
        from map-reduce, because the definition in the record decides how the shards' results are merged.
        """
        if self._database.options.buckets is None:
            return super()._is_of_no_use(current, wanted)
        return current.is_map_reduce != wanted.is_map_reduce

    def _check_room(self, names: list[str]) -> None:
        new_names = [name for name in names if self.get(name) is None]
        if new_names:
            file_count = open_files.needed_by(len(new_names), self._database.options.key is not None)
            open_files.check_room(
                f"Index '{new_names[0]}'" if len(new_names) == 1 else f"A set of {len(new_names)} indexes", file_count
            )

    def _defined_by(self, record: Record) -> tuple[Any, ...]:
        """Return everything that defines the indexes, so that `follow` can tell whether it has changed."""
        return record["Indexes"], record["AutoIndexes"], record["Settings"], self._record.analyzers()

    async def _reconcile_followed(self) -> None:
        with contextlib.suppress(DatabaseDoesNotExist):  # it was deleted meanwhile and is about to be closed
            await self.reconcile()


def _is_being_filled(record: Record, node_tag: str) -> bool:
    """Return whether a node's instance is a new copy of a shard, made by a resharding or a move."""
    if not sharding.is_shard(record):
        return False
    return sharding.state_of(record) is sharding.State.FILLING or node_tag in Topology.of_record(record).promotables
