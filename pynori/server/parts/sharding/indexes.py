"""Lets a shard consult the other shards before it replaces, deletes or stops an index.

A query of a sharded database needs the same index on all shards, so no shard may decide these things alone:

- An index takes the place of older ones only when all shards have built it (`is_built_everywhere`).
- An idle automatic index is deleted only when no shard has had a query for it (`is_unused_everywhere`).
- An index is stopped for its errors only when all shards together exceed the limit (`check_errors`).

HAS_BUILT, UNUSED_MS and ATTEMPTS are the names of the calls between shards that ask these questions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, NamedTuple
from weakref import WeakSet

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import PynoriError
from pynori.indexes.feeders import content_digest
from pynori.indexes.index import Index
from pynori.indexes.progress import IndexProgress
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.backoff import Backoff
from pynori.sharding.instance import ShardInstance
from pynori.sharding.shards import Instance, together

HAS_BUILT: Final = "has built index"
UNUSED_MS: Final = "index unused"
ATTEMPTS: Final = "index attempts"
ASK_MS_MIN: Final = 20  # between two questions whether another shard has built an index; it doubles
ASK_MS_MAX: Final = 250
ASK_ATTEMPTS_MS_MAX: Final = 5_000  # between two questions about the errors of other shards, which may stay behind

GiveUp = Callable[[Index, IndexProgress], None]  # stops an index, and takes the counts of all shards


class Attempts(NamedTuple):
    """The documents and groups that an index of one shard has tried, and those that have failed."""

    map_attempts: int = 0
    map_errors: int = 0
    reduce_attempts: int = 0
    reduce_errors: int = 0
    is_behind: bool = True

    @classmethod
    def of(cls, index: Index) -> Attempts:
        progress = index.progress
        is_behind = progress.failure is None and index.is_stale()
        return cls(
            progress.map_attempts, progress.map_errors, progress.reduce_attempts, progress.reduce_errors, is_behind
        )

    @property
    def is_telling(self) -> bool:
        """Whether the counts are meaningful: the index has caught up, or has tried enough documents."""
        return not self.is_behind or self.map_attempts >= limits.INDEX_FAILED_ATTEMPTS_MIN


def _total(attempts: list[Attempts]) -> IndexProgress:
    """Add up the counts of several shards."""
    return IndexProgress(
        map_attempts=sum(of_shard.map_attempts for of_shard in attempts),
        map_errors=sum(of_shard.map_errors for of_shard in attempts),
        reduce_attempts=sum(of_shard.reduce_attempts for of_shard in attempts),
        reduce_errors=sum(of_shard.reduce_errors for of_shard in attempts),
    )


def _has_many_errors(progress: IndexProgress) -> bool:
    """Return whether a shard is above the limit. If all shards together are, then so is one of them."""
    counts = ((progress.map_attempts, progress.map_errors), (progress.reduce_attempts, progress.reduce_errors))
    return any(errors * 100 > attempts * limits.INDEX_FAILED_PERCENT_MAX for attempts, errors in counts)


class ShardIndexes:
    """The indexes of the other shards, as one instance sees them. In an unsharded database it agrees to everything."""

    def __init__(self, database: Database, on_built: Callable[[Index], None]) -> None:
        """`on_built` is called when all shards have built an index for which `is_built_everywhere` returned False."""
        self._database = database
        self._on_built = on_built
        self._tasks = Tasks()
        self.built_here: WeakSet[Index] = WeakSet()  # The indexes that have caught up here at least once.
        self._built_everywhere: WeakSet[Index] = WeakSet()
        self._in_check: WeakSet[Index] = WeakSet()  # their errors are being compared with the limit

    @property
    def _instance(self) -> ShardInstance | None:
        neighbours = self._database.neighbours
        return neighbours if isinstance(neighbours, ShardInstance) else None

    def is_built_everywhere(self, index: Index) -> bool:
        """Return whether all shards are known to have built an index that has caught up here."""
        if self._instance is None or index in self._built_everywhere:
            return True
        if index not in self.built_here:
            self.built_here.add(index)
            self._tasks.start(f"waiting for the shards to build {index.name}", self._wait_for_others(index))
        return False

    async def _wait_for_others(self, index: Index) -> None:
        """Ask the other shards until all have built an index, unless it is deleted or replaced first."""
        ready: set[int] = set()
        backoff = Backoff(ASK_MS_MIN, ASK_MS_MAX)
        while not await self._have_others_built(index, ready) or await self._may_have_failed(index):
            await asyncio.sleep(backoff.next_ms() / 1_000)
            if index.is_deleted or index.successor is not None:
                return
        self._built_everywhere.add(index)
        self._on_built(index)

    async def _have_others_built(self, index: Index, ready: set[int]) -> bool:
        """Return whether all shards have built an index, asking them in order until one has not.

        The numbers of those that have are added to `ready`, so that they are not asked again.
        """
        if (instance := self._instance) is None:
            return True
        if not instance.shard.is_current:
            return False
        digest = content_digest(index.definition)
        try:
            for shard in instance.shards.map.shards:
                if shard.number not in ready:
                    if not await instance.shards.call(shard, HAS_BUILT, index.definition.name, digest):
                        return False
                    ready.add(shard.number)
        except PynoriError:
            return False
        return True

    async def _may_have_failed(self, index: Index) -> bool:
        """Return whether a replacement has too many errors in all shards together, or their counts are unavailable.

        The shards stop such an index only after they have compared their counts, and it must not take over before.
        """
        if not index.is_replacement:
            return False
        attempts = await self._attempts_everywhere(index)
        return attempts == [Attempts()] or _total(attempts).fails_too_often(is_behind=False)

    def check_errors(self, index: Index, give_up: GiveUp) -> None:
        """Give an index up if too many documents of all shards together fail. Call it after each batch."""
        if self._database.options.buckets is None or index in self._in_check or index.progress.failure is not None:
            return
        if not _has_many_errors(index.progress):
            return
        self._in_check.add(index)
        self._tasks.start(f"counting the errors of {index.name}", self._count_errors(index, give_up))

    async def _count_errors(self, index: Index, give_up: GiveUp) -> None:
        """Add up the errors of all shards, and stop the index if there are too many.

        This is repeated while a shard is behind or does not respond.
        """
        backoff = Backoff(ASK_MS_MIN, ASK_ATTEMPTS_MS_MAX)
        try:
            while not index.is_deleted and index.successor is None and _has_many_errors(index.progress):
                attempts = await self._attempts_everywhere(index)
                is_behind = any(of_shard.is_behind for of_shard in attempts)
                counts = _total(attempts)
                if all(of_shard.is_telling for of_shard in attempts) and counts.fails_too_often(is_behind):
                    give_up(index, counts)
                    return
                if not is_behind:
                    return
                await asyncio.sleep(backoff.next_ms() / 1_000)
        finally:
            self._in_check.discard(index)

    async def _attempts_everywhere(self, index: Index) -> list[Attempts]:
        """Return the counts of each shard. If they are unavailable, return one entry that is marked as behind."""
        instance = self._instance
        if instance is None or not instance.shard.is_current:
            return [Attempts()]
        try:
            others = [shard for shard in instance.shards.map.all_shards() if shard.number != instance.shard.number]
            arguments = (index.definition.name, content_digest(index.definition))
            results = await instance.shards.call_each(others, ATTEMPTS, *arguments)
            return [Attempts.of(index), *(Attempts(*result) for result in results)]
        except PynoriError:
            return [Attempts()]

    async def is_unused_everywhere(self, index: Index, duration_ms: float) -> bool:
        """Return whether no Member of any shard has had a query for an index for so long. All of them must respond."""
        if (instance := self._instance) is None:
            return True
        if not instance.shard.is_current:
            return False
        send = instance.shards.network.send
        try:
            members = [Instance.of(shard, node) for shard in instance.shards.map.shards for node in shard.members]
            unused_ms = await together(send(member, UNUSED_MS, (index.name,)) for member in members)
        except PynoriError:
            return False
        return min(unused_ms, default=0) > duration_ms

    async def close(self) -> None:
        await self._tasks.cancel()
