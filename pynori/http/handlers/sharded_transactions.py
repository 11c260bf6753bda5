"""Commits a transaction of a sharded database only if its queries still have the results that it has seen.

**Invariant:** at some time at which the transaction has locked all of its documents, every guarded query has its
result, and no other batch that would change it has all of its locks. The transaction takes effect at that time.

A round surveys the collections that were read (`sharding/surveys.py`), and runs the queries again that may have
changed. It then takes its locks, and commits if the surveys still hold. After a lost round it takes precedence.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

import msgspec
from pynori_core.documents import Batch
from pynori_core.writer import changed_keys

from pynori import limits
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.documents.guards import ANY_CHANGE, Guards, PrecedenceRequest, QueryGuard, etags_in, versions_digest
from pynori.documents.other_shards import as_read
from pynori.documents.precedence import NOTHING, WHOLE_DATABASE, Footprint
from pynori.errors import ConcurrencyError, PynoriError, with_our_errors
from pynori.http.core.read_fields import GUARDED_READ
from pynori.http.core.request import Request
from pynori.http.core.response import settle
from pynori.http.core.stream import read_whole
from pynori.http.handlers.transactions import compute, patience_of
from pynori.queries.serializable import COMMIT_MS, ROUNDS_MAX, collection_read_by, confirm_query, request_in
from pynori.server.sharding import isolation, precedence
from pynori.sharding.fetches import fetched_in_order
from pynori.sharding.instance import ShardInstance
from pynori.sharding.queries.shard_context import queried_shards
from pynori.sharding.shards import together
from pynori.sharding.surveys import Confirm, Survey

T = TypeVar("T")
Write = Callable[[Confirm | None], Awaitable[T]]
Surveys = Sequence[tuple[Shard, Survey]]


class _LostRound(ConcurrencyError):
    """A collection has changed since its survey, though perhaps not in a way that matters."""

    code = "lost_round"


@dataclass(slots=True)
class _Read:
    """One query of a transaction, or all its documents if `guard` is None."""

    guard: QueryGuard | None
    collection_key: bytes
    etags: Mapping[str, int]  # It holds unless an instance, by its id, has changed the collection after its etag.

    def find_shards(self, shard_map: ShardMap) -> Sequence[Shard]:
        if self.guard is None or self.collection_key == WHOLE_DATABASE:
            return shard_map.all_shards()
        return queried_shards(shard_map, request_in(self.guard.query.encode()))


class ShardedCommit:
    """One request, at the instance that coordinates its batch."""

    def __init__(self, request: Request, instance: ShardInstance, guards: Guards) -> None:
        self._request = request
        self._opened = request.open_database()
        self._instance = instance
        self._shards = instance.shards
        self._guards = guards
        self._size_bytes = sum(len(guard.query) for guard in guards.queries)
        self._reads: list[_Read] = []

    async def run(self, batch: Batch, write: Write[T]) -> T:
        """Return the result of `write`, which may be called several times, or raise ConcurrencyError."""
        self._reads = await compute(self._size_bytes, self._find_reads)
        if not (precedence_id := self._guards.precedence):
            with suppress(_LostRound):
                return await self._run_in_queue(batch, write)
            wanted = await compute(batch.size_bytes, partial(self._precedence_for, batch))
            precedence_id = await precedence.take(self._shards, self._request.server.rand, wanted)
        try:
            for _ in range(ROUNDS_MAX):
                with suppress(_LostRound):
                    return await self._run_round(write)
            raise ConcurrencyError("other writes kept changing a collection that the transaction has read")
        finally:
            await precedence.end(self._shards, precedence_id)

    def _find_reads(self) -> list[_Read]:
        before_attempt = etags_in(self._guards.precedence)
        reads = []
        for guard in self._guards.queries:
            key = collection_read_by(guard.query)
            # A query may load a document from another shard before that one takes the snapshot of its stamp.
            stamp = guard.stamp if key != WHOLE_DATABASE or guard.digest == ANY_CHANGE else ""
            reads.append(_Read(guard, key, before_attempt | etags_in(stamp)))
        if self._guards.ids:
            reads.append(_Read(None, WHOLE_DATABASE, {}))
        return reads

    def _precedence_for(self, batch: Batch) -> PrecedenceRequest:
        wait_ms = patience_of(self._request) or limits.PRECEDENCE_MS_MAX
        changes = changed_keys(batch)
        if changes is None or self._guards.ids:
            return PrecedenceRequest(COMMIT_MS, wait_ms, reads_everything=True)
        # The collection's own name stands for the ids that have yet to be generated.
        writes = {key.decode(): name.decode() for name, keys in changes.items() for key in keys or [name]}
        queries = [guard.query for guard in self._guards.queries]
        return PrecedenceRequest(COMMIT_MS, wait_ms, queries=queries, writes=writes)

    async def _run_in_queue(self, batch: Batch, write: Write[T]) -> T:
        """Run a round after the transactions that have precedence. It has precedence only in this instance."""
        queue = self._opened.database.precedence
        reads = Footprint({read.collection_key for read in self._reads}) if self._reads else NOTHING
        entry = queue.enter(reads, queue.writes_of_batch(batch), COMMIT_MS)
        try:
            await queue.wait(entry, patience_of(self._request))
            return await self._run_round(write)
        finally:
            queue.leave(entry)

    async def _run_round(self, write: Write[T]) -> T:
        if not self._reads:
            return await write(None)
        surveys = await self._shards.retrying(self._survey)
        for read in self._reads:
            key = read.collection_key
            etags = {survey.instance_id: survey.changed_etags[key] for _, survey in surveys}
            if any(read.etags.get(id, -1) < etag for id, etag in etags.items()):
                await self._read_again(read)
                read.etags = etags
        return await write(partial(self._confirm, surveys))

    async def _survey(self) -> Surveys:
        if self._opened.shard.instance is not self._instance:
            raise ConcurrencyError("the conversion of the database to shards was cancelled during the commit")
        shards = await compute(self._size_bytes, partial(self._find_shards, self._shards.map))
        keys = sorted({read.collection_key for read in self._reads})
        surveys = await self._shards.call_each(shards, isolation.SURVEY_CALL, keys)
        return list(zip(shards, msgspec.convert(surveys, list[Survey]), strict=True))

    def _find_shards(self, shard_map: ShardMap) -> list[Shard]:
        if self._guards.is_of_one_shard:
            return [self._instance.shard]
        return list({shard.number: shard for read in self._reads for shard in read.find_shards(shard_map)}.values())

    async def _confirm(self, surveys: Surveys, lock_name: bytes) -> None:
        """Raise _LostRound unless all surveys still hold. The next round reports a shard that stays unavailable."""

        def confirm(shard: Shard, survey: Survey) -> Awaitable[bool]:
            arguments = (survey.instance_id, survey.changed_etags, lock_name)
            return self._shards.call(shard, isolation.CONFIRM_SURVEY_CALL, *arguments)

        with suppress(PynoriError):
            if all(await together(confirm(shard, survey) for shard, survey in surveys)):
                return
        raise _LostRound("a collection has changed since the transaction read it")

    async def _read_again(self, read: _Read) -> None:
        """Raise ConcurrencyError unless a read still has its result."""
        if read.guard is not None:
            await confirm_query(read.guard, self._run_query, compute)
            return
        async with aclosing(fetched_in_order(self._shards, self._guards.ids, has_json=False)) as in_order:
            heads = (with_our_errors(as_read)(fetched, True) async for fetched in in_order)
            versions = ["" if head is None else head.change_vector async for head in heads]
        if await compute(len(versions), partial(versions_digest, versions)) != self._guards.versions:
            raise ConcurrencyError("a document has changed since the transaction read it")

    async def _run_query(self, body: bytes) -> bytes:
        """Run a query as the client has."""
        listener = self._request.listener
        database_name = self._opened.name if self._guards.is_of_one_shard else self._shards.database
        path = f"/databases/{database_name}/queries"
        route, name = listener.find("POST", path)
        query = Request(listener, self._request.caller, "POST", path, "", {GUARDED_READ: b""}, route, name, body)
        return (await read_whole(await settle(route.call(query, is_admitted=True)))).body
