"""Lets a CDC sink read all shards of its database.

A sink reads existing documents through `Holdings`, and `ShardedHoldings` extends that to the other shards. The sink
runs on the shard with the first bucket, and each of its commits is atomic across the shards.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Coroutine, Iterator, Sequence
from typing import Any, Final, TypeVar

import msgspec
from pynori_core.documents import DocumentSnapshot, StoredDocument, key_of

from pynori import limits
from pynori.cdc.holdings import ConflictVersion, Content, Holdings, Mark, Page
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.documents.other_shards import ForeignDocument, as_read
from pynori.errors import Unavailable, with_our_errors
from pynori.js.bridge import QUESTION
from pynori.sharding.instance import ShardInstance
from pynori.sql.postgresql import Interrupted

READ: Final = "cdc read"  # a call that runs one of _READS of an instance's `Holdings`
_READS: Final = ("conflicts", "conflict_count", "conflicted", "attachment", "count", "mark", "page")
INTERRUPT_LOOK_S: Final = 0.2
Result = TypeVar("Result")


def holdings_of(database: Database) -> Holdings:
    """Return what a sink reads in a database. Call it on the event loop."""
    instance = database.neighbours
    return ShardedHoldings(database, instance) if isinstance(instance, ShardInstance) else Holdings(database)


async def serve_read(database: Database, name: str, *arguments: Any) -> tuple[str, Any]:
    """Return the id of this instance, and the result of a read."""
    assert name in _READS, "only other nodes make this call"
    instance = database.neighbours
    assert isinstance(instance, ShardInstance)
    return database.id, await instance.read_in_thread(getattr(Holdings(database), name), *arguments)


class ShardedHoldings(Holdings):
    """The documents of all shards, for as long as the shards stay the same.

    A `Mark` is normally an instance's id and its last etag. Here the first element is instead a JSON object with the
    last etag of each shard's instance, and the second is 0.
    """

    def __init__(self, database: Database, instance: ShardInstance) -> None:
        super().__init__(database)
        self._instance = instance
        self._shards = instance.shards
        self._map = instance.shards.map
        self._loop = asyncio.get_running_loop()

    @with_our_errors
    def get(self, id: str) -> StoredDocument | ForeignDocument | None:
        if self._instance.holds(id):
            return super().get(id)
        (fetched,) = self._wait_for(self._instance.fetch([id]))
        return as_read(fetched, conflict_raises=True)

    def conflicts(self, id: str) -> list[ConflictVersion]:
        _, versions = self._read(self._map.shard_of(id), "conflicts", id)
        return [ConflictVersion(*version) for version in versions]

    def conflict_count(self) -> int:
        return sum(self._read_all("conflict_count"))

    def conflicted(self, after: str) -> list[str]:
        ids = (id for shard_ids in self._read_all("conflicted", after) for id in shard_ids)
        return sorted(ids, key=key_of)[: limits.CONFLICTS_STEP]

    def attachment(self, id: str, name: str) -> Content | None:
        _, content = self._read(self._map.shard_of(id), "attachment", id, name)
        return None if content is None else (content[0], content[1])

    def answer(self, snapshot: DocumentSnapshot, question: str) -> bytes:
        _, id, *_ = msgspec.json.decode(question.removeprefix(QUESTION))
        if not isinstance(id, str) or self._instance.holds(id):
            return super().answer(snapshot, question)
        return self._wait_for(self._instance.ask(id, question))

    def count(self, prefix: str, count_max: int) -> int:
        return min(count_max, sum(self._read_all("count", prefix, count_max)))

    def mark(self) -> Mark:
        return msgspec.json.encode(dict(self._read_all("mark"))).decode(), 0

    def knows(self, mark: Mark) -> bool:
        """Return whether a mark was taken on the instances that serve the shards now."""
        return _etags_of(mark).keys() == _etags_of(self.mark()).keys()

    def pages(self, prefix: str, until: Mark | None) -> Iterator[Page]:
        """Yield the documents with a prefix, shard by shard. With `until`, only those written up to that mark.

        An etag holds only on one instance, so this raises Unavailable if another instance than the mark's responds.
        """
        for shard in self._map.all_shards():
            instance_id, _ = self._read(shard, "mark")
            etag_max = None if until is None else _etags_of(until).get(instance_id)
            after = ""
            while after is not None:
                responding_id, (page, after) = self._read(shard, "page", prefix, after, etag_max)
                if until is not None and (etag_max is None or responding_id != instance_id):
                    raise Unavailable(f"{shard.title} has failed over during a load")
                yield [(id, json) for id, json in page]

    async def settle(self) -> None:
        """Raise Unavailable if the shards have changed."""
        if _group_ids(self._shards.map.shards) != _group_ids(self._map.shards):
            raise Unavailable("the shards of the database have changed")

    def _read(self, shard: Shard, name: str, *arguments: Any) -> Any:
        """Call a method of `Holdings` on a shard, and return the id of the responding instance and the result."""
        return self._wait_for(self._shards.call(shard, READ, name, *arguments))

    def _read_all(self, name: str, *arguments: Any) -> list[Any]:
        """Call a method of `Holdings` on every shard, and return the results."""
        results = self._wait_for(self._shards.call_each(self._map.all_shards(), READ, name, *arguments))
        return [result for _, result in results]

    def _wait_for(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine on the event loop, and wait for its result.

        Raises Interrupted as soon as the run ends, so that the run can release its replication slot.
        """
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        while not concurrent.futures.wait([future], INTERRUPT_LOOK_S).done:
            if self.interrupt.is_set:
                future.cancel()
                raise Interrupted
        return future.result()


def _group_ids(shards: Sequence[Shard]) -> set[str]:
    return {shard.group_id for shard in shards}


def _etags_of(mark: Mark) -> dict[str, int]:
    """Return the etag of each instance in a mark, which may be one of the database before its conversion."""
    return msgspec.json.decode(mark[0], type=dict[str, int]) if mark[0].startswith("{") else dict([mark])
