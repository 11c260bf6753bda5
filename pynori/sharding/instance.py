"""Connects one instance of a shard to the other shards: it sends each write where it belongs, and reads from them.

Any instance can thus serve a request for the whole database. `Database.submit` hands `ShardInstance` the batches that
cannot go straight to the writer, so batches, bulk inserts, imports and patches need no code of their own for shards. A
batch for one other shard is forwarded. A batch for several is split into *parts*, one for each shard, and written by a
two-phase commit (`commit.py`). The `serve_` methods respond to the calls of other shards.

`ShardInstance` also decides whether the instance may serve at all (`admit`). One reason why it may not is a *fence*:
just before a resharding replaces a shard, the shard holds requests back, so that its successors can get its last
writes. A write that meets a fence waits, and then goes to the shards that have replaced this one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, closing, suppress
from functools import partial
from typing import Any, Final, TypeVar

import msgspec
from pynori_core.documents import Batch, CommandResult, id_bucket, stays_within

from pynori import limits
from pynori.cluster.model.sharding import Buckets, Shard, State, bitmap
from pynori.documents.contents import Content, read_chunk
from pynori.documents.database import Database
from pynori.documents.locks import Holder, Lock
from pynori.documents.numbers import has_prefix
from pynori.documents.other_shards import Fetched, Holds, read_for_neighbour
from pynori.documents.script_extensions import answer
from pynori.errors import DatabaseClosed, DatabaseNotRelevant, PynoriError, ShardMoved, with_our_errors
from pynori.runtime.net.calls import Streamed
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling import gil
from pynori.runtime.system.rand import Rand
from pynori.sharding import departures
from pynori.sharding.catch_up import CatchUp
from pynori.sharding.commit import Coordinator
from pynori.sharding.copy_guard import CopyGuard
from pynori.sharding.decisions import (
    FORMAT_VERSION,
    Outcome,
    PartState,
    Transaction,
    has_receipt,
    receipt_timestamp,
)
from pynori.sharding.held_parts import StoredPart, copy_contents, problems_of
from pynori.sharding.imports import Imports
from pynori.sharding.intents import Intents, LateResults
from pynori.sharding.parts import Part, Split, has_many_new_ids, records_of
from pynori.sharding.shards import Instance, Shards, together
from pynori.sharding.standby import Copies, Progress
from pynori.sharding.succession import Succession

Result = TypeVar("Result")

# An instance lifts a fence by itself after this long, so that a shard can serve without the cluster's majority. A shard
# with one copy never does, because its successors may already be serving.
FENCE_S_MAX: Final = 10.0
# The result of a fetch ends once it exceeds this size, and the caller then asks for the rest.
FETCH_SIZE_BYTES: Final = 8 * limits.MIB
FETCH_IDS_MAX: Final = 1_024
READERS_MAX: Final = 4
CLOSE_S_MAX: Final = 5.0  # for which the running batches may finish when the database closes


class ShardInstance:
    """The `Neighbours` of a shard's database, and what the other shards call on it. Belongs to its event loop."""

    def __init__(
        self,
        database: Database,
        shard: Shard,
        shards: Shards,
        rand: Rand,
        copy_guard: CopyGuard,
        late_results: LateResults,
    ) -> None:
        self.shards = shards
        self.shard = shard
        self.is_leaving = False  # the instance is being removed from its group, and takes no new batches
        self._database = database
        self._rand = rand
        self._copy_guard = copy_guard
        self._loop = asyncio.get_running_loop()
        self._own = Instance.of(shard, shards.network.node_tag)
        # The threads of the shared pool may all be waiting for fetches, so these cannot run there.
        self._readers = ThreadPoolExecutor(READERS_MAX, "pynori-shard-fetch")
        self._locks = database.locks
        self._departures = departures.Departures(database, shards)
        self._succession = Succession(database, shards, self._departures)
        self.catch_up = CatchUp(database, shard, shards.network)
        self.intents = Intents(database, self._own, self._locks, shards, late_results)
        self.copies = Copies(database, self._own, shards)
        self.coordinator = Coordinator(database, self._own, self._locks, shards, rand, self._admit_part)
        self.imports = Imports(database, self._own, shards, lambda batch: self._write_here(batch, False))
        # The number of cuts (`cuts.py`) in progress. During one, the instance takes no part of a batch over several
        # shards.
        self.cut_count = 0
        self._buckets = bitmap(shard.buckets) if shard.buckets else None  # of the ids that are read and written here
        self._fence: int | None = None  # the raft index of the last fence
        self._is_fenced = False  # Whether that fence is still in force.
        self._fence_timer: asyncio.TimerHandle | None = None
        self._work: set[asyncio.Task[Any]] = set()
        self._served_write_count = 0  # of the parts that other shards have sent, and that are not written yet
        self._is_sharded = True
        self._is_closed = False

    # ---- the state of the group

    def follow(self, shard: Shard, since: int) -> None:
        """Adopt the shard's present state, and raise or lift the fence. `since` is the raft index of that state."""
        self.shard = shard
        self._succession.follow(shard)
        self.catch_up.follow(shard)
        self._copy_guard.follow(shard)
        if shard.state is State.RETIRED:
            self._buckets = None
        if shard.state is not State.FENCED:
            self._lift_fence()
        elif since != self._fence:
            self._lift_fence()
            self._fence = since
            self._is_fenced = True
            if not shard.has_one_copy:
                self._fence_timer = self._loop.call_later(FENCE_S_MAX, self._lift_fence)

    def end_sharding(self) -> None:
        """Stop routing writes, because the conversion of this database to shards was cancelled.

        The writes that wait at the fence are then written here.
        """
        self._is_sharded = False
        self._lift_fence()

    def _lift_fence(self) -> None:
        self._is_fenced = False
        if self._fence_timer is not None:
            self._fence_timer.cancel()
            self._fence_timer = None

    @property
    def fence(self) -> int | None:
        """The raft index of the present fence once no document of this instance can change any more, or else None."""
        has_parts = self.intents or self.coordinator.own_part_count or self.copies
        is_quiet = self._is_fenced and not has_parts
        return self._fence if is_quiet and not self._succession.awaited else None

    @property
    def has_left(self) -> bool:
        """Whether this instance is being removed from its group, and no request can change its documents any more."""
        return self.is_leaving and not self.intents and not self.coordinator.own_part_count

    @property
    def is_writing(self) -> bool:
        """Whether this instance has taken a batch, or a part of one, that it has yet to write."""
        return bool(self._work or self._served_write_count or self.intents or self.coordinator.own_part_count)

    @property
    def is_settled(self) -> bool:
        """Whether this instance has no part in any batch over several shards."""
        return not (self.intents or self.copies or self._work) and self.coordinator.is_settled

    def admit(self) -> None:
        """Raise ShardMoved unless this instance serves its buckets now."""
        if self._is_fenced:
            raise ShardMoved(f"{self.shard.title} is being replaced by other shards")
        if not self.shard.is_current:
            raise ShardMoved(f"{self.shard.title} is {self.shard.state.lower()}, and serves no requests")
        if self._succession.awaited:
            raise ShardMoved(
                f"{self.shard.title} has moved, and lacks the last writes of node {self._succession.awaited}"
            )
        if self.is_leaving or not (self._succession.is_due or self.catch_up.stand_in.deferring_nodes):
            raise ShardMoved(f"{self.shard.title} is moving to another node")

    @property
    def is_preferred(self) -> bool:
        """Whether the nodes give the requests for this shard to this instance, as far as it knows."""
        node = self.shards.preferred_node(self.shard)
        if node != self._own.node and (deferring := self.catch_up.stand_in.deferring_nodes):
            node = next((other for other in self.shards.nodes_of(self.shard) if other not in deferring), node)
        return node == self._own.node and not self.catch_up.defers

    def admit_as_preferred(self) -> None:
        """Raise ShardMoved unless this instance is the preferred one, and has caught up."""
        if not self.is_preferred:
            raise ShardMoved(f"another node than {self._own.node} serves {self.shard.title}")
        self.catch_up.admit()

    def _admit_part(self) -> None:
        """Raise ShardMoved unless this instance takes a part of a batch over several shards now."""
        self.admit()
        if self.cut_count:
            raise ShardMoved(f"{self.shard.title} is taking a snapshot together with the other shards")

    async def look(self) -> None:
        """Finish the batches that a failure has interrupted. Call it a few times per second."""
        self.catch_up.look()
        await asyncio.gather(self.intents.resolve_old(), self.copies.resolve_old())
        with suppress(PynoriError):
            await self.coordinator.deliver_old()

    def problems(self) -> list[Problem]:
        locked = problems_of([*self.intents.stuck(), *self.copies.stuck()])
        return locked + self.catch_up.problems() + self._copy_guard.problems()

    async def close(self) -> None:
        self._is_closed = True
        self._succession.close()
        self.catch_up.close()
        self._locks.abandon(Holder.SHARDED_BATCH)  # a closing instance takes no calls, so its intents do not end
        self.copies.close()
        self._lift_fence()
        if self._work:
            _, running = await asyncio.wait(self._work, timeout=CLOSE_S_MAX)
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)
        self._readers.shutdown(wait=False)

    def _run_uninterrupted(self, work: Coroutine[Any, Any, Result]) -> asyncio.Future[Result]:
        """Run `work` as a task that goes on to its end, even if the caller is cancelled."""
        if self._is_closed:
            work.close()
            raise DatabaseClosed(f"the database '{self._database.name}' is closed")
        task = self._loop.create_task(work)
        self._work.add(task)
        task.add_done_callback(self._forget_task)
        return asyncio.shield(task)

    def _forget_task(self, task: asyncio.Task[Any]) -> None:
        self._work.discard(task)
        if not task.cancelled():
            task.exception()  # Mark the error as retrieved. The caller gets it, unless it was cancelled.

    # ---- writes

    def lets_pass(self, batch: Batch, is_accepted: bool) -> bool:
        """Return whether a batch may go straight to the writer, because it needs no routing and meets no lock."""
        buckets = self._buckets if not self._is_fenced and not self.is_leaving else None
        if not stays_within(batch, buckets) or has_many_new_ids(batch):
            return False
        if self.copies and not stays_within(batch, None) and self.copies.is_locked(batch):
            return False
        return not self._locks or self._locks.blocker_of(Lock(batch), is_accepted) is None

    def submit(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> asyncio.Future[list[CommandResult]]:
        return self._run_uninterrupted(self._write(batch, is_accepted, skips_validation))

    async def _write(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> list[CommandResult]:
        if not skips_validation:
            await self._database.admission.validate(batch)
        return await self.shards.retrying(partial(self._route, batch, is_accepted))

    async def _route(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch here, on one other shard, or on several, depending on the shards that own its ids."""
        # With None, `stays_within` is true if all commands are local, as in a batch from replication or from the
        # cluster. Such a batch is never routed, and only has to wait for locks.
        if stays_within(batch, None) or not self._is_sharded:
            await self.wait_for_locks(batch, is_accepted)
            return await self._database.submit_here(batch, is_accepted)
        if self._is_closed:
            # The instance that replaces this one serves only after this one has closed, which waits for this write.
            self._refuse_if_leaving()
        split = Split(batch, self.shards.map, "" if self.is_leaving else self.shard.group_id, self._rand)
        if not split.foreign:
            return await self._write_here(batch, is_accepted)
        if not split.own and len(split.foreign) == 1:
            return await self._write_elsewhere(batch, split)
        await self.copies.wait_until_free(batch, self._lock_deadline())
        self._refuse_if_leaving()
        return await self.coordinator.write(batch, split, is_accepted, self._lock_deadline())

    async def _write_here(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch of this shard's documents as soon as no part or copy locks them. Raises ShardMoved."""
        await self.copies.wait_until_free(batch, self._lock_deadline())
        await self.wait_for_locks(batch, is_accepted)
        self.admit()
        return await self._database.submit_here(batch, is_accepted)

    async def _write_elsewhere(self, batch: Batch, split: Split) -> list[CommandResult]:
        """Forward a batch whose commands all belong to one other shard."""
        ((shard, positions),) = split.foreign.values()
        part = await gil.run(batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX, partial(Part.of, batch, positions))
        records = await self.shards.call(shard, "write", self._own, part, writes=True)
        return split.joined((), {shard.number: records})

    async def wait_for_locks(self, batch: Batch, is_accepted: bool) -> None:
        if self._locks:
            await self._locks.wait_until_free(Lock(batch), self._lock_deadline(), is_accepted)

    async def wait_for_parts(self, timestamp: int, id: str | None = None) -> None:
        deadline = self._lock_deadline()
        await self.copies.wait_for_earlier(timestamp, id, deadline)
        await self._locks.wait_for_earlier(timestamp, id, deadline)

    def claim_room(self, size_bytes: int) -> AbstractAsyncContextManager[bool]:
        return self._copy_guard.claim_room(size_bytes)

    def _lock_deadline(self) -> float:
        return self._loop.time() + limits.SHARD_LOCK_WAIT_MS_MAX / 1_000

    def _refuse_if_leaving(self) -> None:
        if self.is_leaving:
            raise DatabaseNotRelevant(f"Database '{self._own.name}' is being removed from node {self._own.node}")

    # ---- reads

    @property
    def holds(self) -> Holds:
        """A function that tells whether this instance has the document with a given id."""
        return partial(_is_in_bitmap, self._buckets)

    async def fetch(self, ids: Sequence[str], has_json: bool = True) -> list[Fetched]:
        return [document async for document in fetched_in_order(self.shards, ids, has_json)]

    async def ask(self, id: str, question: str) -> bytes:
        result: bytes = await self.shards.retrying(
            lambda: self.shards.call(self.shards.map.shard_of(id), "question", question)
        )
        return result

    async def has_prefix(self, prefix: str) -> bool:
        shards = self.shards
        return any(await shards.retrying(lambda: shards.call_each(shards.map.all_shards(), "has prefix", prefix)))

    # ---- the calls of other shards, which PROTOCOL.md lists

    async def serve_write(self, sender: Sequence[str], sent_part: Any) -> list[bytes]:
        """Write a batch that another shard has forwarded, and return the records of its results."""
        part = msgspec.convert(sent_part, Part)
        self._served_write_count += 1
        try:
            batch = await _batch_of(part)
            contents = part.contents()
            with self._database.contents.held(contents):
                await copy_contents(self._database, self.shards, Instance(*sender), contents)
                return records_of(await self._write_here(batch, False))
        finally:
            self._served_write_count -= 1

    async def serve_prepare(self, sent_transaction: Any, sent_part: Any, wait_s: float) -> Sequence[str | int]:
        """Lock and store a part as a participant.

        Return this instance's id and change vector, followed by a proposed timestamp if the coordinator wants one.
        """
        part = msgspec.convert(sent_part, Part)
        batch = await _batch_of(part)
        stored = StoredPart(FORMAT_VERSION, msgspec.convert(sent_transaction, Transaction), part)
        lock = stored.lock(batch)
        await self.copies.wait_until_free(batch, self._lock_deadline())

        async def prepare() -> None:
            if wait_s:
                await self._locks.wait_until_free(lock, self._loop.time() + wait_s)
            self._admit_part()
            self._refuse_if_leaving()
            await self.intents.prepare(stored, batch, lock)

        await self._run_uninterrupted(prepare())
        progress = Progress.of(self._database)
        return (*progress, self._database.next_timestamp()) if stored.transaction.wants_timestamp else progress

    async def serve_stand_by(self, sent_copy: Any) -> None:
        """Keep a copy of a part as the standby of this shard (`standby.py`)."""
        copy = msgspec.convert(sent_copy, StoredPart)
        await self.copies.take(copy, await _batch_of(copy.part))

    def serve_apply(self, id: bytes, timestamp: int = 0) -> Awaitable[list[bytes] | None]:
        return self._run_uninterrupted(self.intents.apply(id, timestamp))

    def serve_abort(self, id: bytes) -> Awaitable[None]:
        return self._run_uninterrupted(self.copies.drop(id) if id in self.copies else self.intents.drop(id))

    def serve_decision(self, id: bytes, coordinator_id: str) -> Outcome:
        """Tell a participant what has become of a transaction that this instance has coordinated."""
        decision = self.coordinator.decision(id)
        if decision is not Outcome.ABORTED:
            return decision
        if has_receipt(self._database, id):
            return Outcome.COMMITTED
        # An instance that has replaced a lost one has none of its notes.
        return Outcome.ABORTED if coordinator_id == self._database.id else Outcome.UNKNOWN

    def serve_part_state(self, id: bytes) -> PartState:
        """Return what this instance knows about its shard's part of a transaction."""
        # Read the vector before the receipt. Otherwise it could count a part that was written after the receipt was
        # looked for.
        vector = self._database.change_vector
        if (timestamp := receipt_timestamp(self._database, id)) is not None:
            return PartState(Outcome.APPLIED, *Progress.of(self._database), timestamp)
        if id in self.intents or self.coordinator.decision(id) is Outcome.PENDING:
            return PartState(Outcome.PENDING, self._database.id, vector)
        if (timestamp := self.copies.committed_at(id)) is not None:
            return PartState(Outcome.COMMITTED, self._database.id, vector, timestamp)
        return PartState(Outcome.UNKNOWN, self._database.id, vector, self.coordinator.timestamp_of(id))

    @with_our_errors
    def serve_chunk(self, digest: bytes, size_bytes: int, number: int) -> bytes:
        with closing(self._database.snapshot()) as snapshot:
            return read_chunk(snapshot, Content(digest, size_bytes), number)

    def serve_fetch(self, ids: list[str], has_json: bool) -> list[Fetched] | Awaitable[list[Fetched]]:
        if len(ids) > limits.LOOP_ITEMS_MAX or self._database.cold_reads.are_likely:
            return self.read_in_thread(self._read, ids, has_json)
        return self._read(ids, has_json)

    def read_in_thread(self, read: Callable[..., Result], *arguments: Any) -> Awaitable[Result]:
        """Run a read for which a thread of another shard may be waiting."""
        return self._loop.run_in_executor(self._readers, read, *arguments)

    @with_our_errors
    def _read(self, ids: list[str], has_json: bool) -> list[Fetched]:
        """Read the documents in order, and stop early once they exceed FETCH_SIZE_BYTES."""
        documents: list[Fetched] = []
        size_bytes = 0
        with closing(self._database.snapshot()) as snapshot:
            for id in ids:
                documents.append(document := read_for_neighbour(snapshot, id, has_json))
                size_bytes += getattr(document, "size_bytes", 0)
                if size_bytes > FETCH_SIZE_BYTES:
                    break
        return documents

    def serve_departures(self, buckets: Buckets, adopted: dict[str, int]) -> Streamed:
        return departures.serve(self._database, buckets, adopted)

    async def serve_adopt_departures(self, sources: Sequence[Sequence[str]]) -> None:
        for source in sources:
            await self._departures.adopt(Instance(*source), self.shard.buckets)

    def serve_copy_pause(self) -> str | None:
        return self._copy_guard.pause

    def serve_question(self, question: str) -> bytes:
        with closing(self._database.snapshot()) as snapshot:
            return answer(snapshot, question)

    def serve_has_prefix(self, prefix: str) -> bool:
        return bool(self._database.conflict_count) or has_prefix(self._database, prefix)  # a listing omits conflicts


async def fetched_in_order(shards: Shards, ids: Sequence[str], has_json: bool = True) -> AsyncGenerator[Fetched, None]:
    """Yield the document of each id from the shard that holds it. Raises ShardUnavailable.

    All shards are asked at once, for a bounded number of ids. If the documents are large, a shard returns only the
    first few, and is asked again for the rest.
    """
    for start in range(0, len(ids), FETCH_IDS_MAX):
        wanted = ids[start : start + FETCH_IDS_MAX]
        documents: dict[int, Fetched] = {}  # by position in `wanted`
        for position in range(len(wanted)):
            if position not in documents:
                await shards.retrying(partial(_fetch_from, shards, wanted, position, documents, has_json))
            yield documents.pop(position)


async def _fetch_from(
    shards: Shards, ids: Sequence[str], first: int, documents: dict[int, Fetched], has_json: bool
) -> None:
    """Fetch documents for `ids[first:]`, and add them to `documents` under their positions.

    The shard of `ids[first]` is always asked. Another shard is asked only if `documents` has none of its results left,
    which bounds the memory.
    """
    shard_map = shards.map
    owners = {position: shard_map.shard_of(ids[position]) for position in range(first, len(ids))}
    shards_with_results = {owners[position].number for position in documents} - {owners[first].number}
    by_shard: dict[int, list[int]] = {}
    for position, owner in owners.items():
        if position not in documents and owner.number not in shards_with_results:
            by_shard.setdefault(owner.number, []).append(position)

    async def fetch(positions: list[int]) -> None:
        result = await shards.call(owners[positions[0]], "fetch", [ids[position] for position in positions], has_json)
        documents.update(zip(positions, msgspec.convert(result, list[Fetched]), strict=False))

    await together(map(fetch, by_shard.values()))


async def _batch_of(part: Part) -> Batch:
    return await gil.run(part.is_large, part.batch)


def _is_in_bitmap(buckets: bytes | None, id: str) -> bool:
    """Return whether the bit for the bucket of an id is set in `buckets`."""
    bucket = id_bucket(id)
    return buckets is not None and bool(buckets[bucket >> 3] & 1 << (bucket & 7))
