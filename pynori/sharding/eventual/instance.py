"""An instance of a shard that is not strong. Its locks are in its memory, and its intents in its own files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

import msgspec
from pynori_core.documents import Batch, CommandResult, key_of, stays_within

from pynori.cluster.model.sharding import Shard, State
from pynori.documents.database import Database
from pynori.documents.locks import Holder, Lock
from pynori.documents.view import can_be_stored
from pynori.errors import PynoriError, ShardMoved
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling import gil
from pynori.runtime.system.rand import Rand
from pynori.sharding.copy_guard import CopyGuard
from pynori.sharding.cuts import Pause
from pynori.sharding.eventual.catch_up import CatchUp
from pynori.sharding.eventual.commit import Coordinator
from pynori.sharding.eventual.decisions import (
    FORMAT_VERSION,
    Outcome,
    PartState,
    Transaction,
    has_receipt,
    receipt_timestamp,
)
from pynori.sharding.eventual.held_parts import StoredPart, problems_of
from pynori.sharding.eventual.intents import Intents, LateResults
from pynori.sharding.eventual.standby import Copies, Progress
from pynori.sharding.eventual.succession import Succession
from pynori.sharding.instance import LOOK_S, Replaced, ShardInstance
from pynori.sharding.parts import Part, Split
from pynori.sharding.shards import Shards
from pynori.sharding.surveys import Confirm, PendingBatch

# An instance lifts a fence by itself after this long, so that a shard can serve without the cluster's majority. It
# never does if its successors must not have conflicts, because they may already be serving.
FENCE_S_MAX: Final = 10.0
_PARTS_LOOK_S: Final = 0.002  # between two looks at the batches for which a cut waits


class EventualShard(ShardInstance):
    """Belongs to its event loop."""

    is_strong = False

    def __init__(
        self,
        database: Database,
        shard: Shard,
        shards: Shards,
        rand: Rand,
        copy_guard: CopyGuard,
        late_results: LateResults,
    ) -> None:
        super().__init__(database, shard, shards, rand, copy_guard)
        self._succession = Succession(database, shards, self._departures)
        self.catch_up = CatchUp(database, shard, shards.network)
        self.intents = Intents(database, self._own, self._locks, shards, late_results)
        self.copies = Copies(database, self._own, shards)
        self.coordinator = Coordinator(database, self._own, self._locks, shards, rand, self._admit_part)
        self._cut_count = 0  # of the cuts in progress, during which it takes no part of a batch over several shards
        self._fence: int | None = None  # the raft index of the last fence
        self._fence_timer: asyncio.TimerHandle | None = None

    # ---- the state of the group

    def follow(self, shard: Shard, since: int) -> None:
        """Adopt the shard's present state, and raise or lift the fence. `since` is the raft index of that state."""
        super().follow(shard, since)
        self._succession.follow(shard)
        self.catch_up.follow(shard)
        if shard.state is not State.FENCED:
            self._lift_fence()
        elif since != self._fence:
            self._lift_fence()
            self._fence = since
            self._is_fenced = True
            if not (shard.has_one_copy or self.shards.map.becomes_strong):
                self._fence_timer = self._loop.call_later(FENCE_S_MAX, self._lift_fence)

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
    def intent_count(self) -> int:
        return len(self.intents)

    @property
    def is_writing(self) -> bool:
        """Whether this instance has taken a batch, or a part of one, that it has yet to write."""
        return bool(self._work or self._served_write_count or self.intents or self.coordinator.own_part_count)

    @property
    def is_settled(self) -> bool:
        """Whether this instance has no part in any batch over several shards."""
        return not (self.intents or self.copies or self._work) and self.coordinator.is_settled

    def admit(self) -> None:
        ShardInstance.admit(self)  # Every request comes here, and `super` would cost more than all the checks.
        if self._succession.awaited:
            raise ShardMoved(
                f"{self.shard.title} has moved, and lacks the last writes of node {self._succession.awaited}"
            )
        if self._succession.moving_node and not (self._succession.is_due or self.catch_up.stand_in.deferring_nodes):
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
        if self.catch_up.is_sole:
            return
        if not self.is_preferred:
            raise ShardMoved(f"another node than {self._own.node} serves {self.shard.title}")
        self.catch_up.admit()

    def _admit_part(self) -> None:
        """Raise ShardMoved unless this instance takes a part of a batch over several shards now."""
        self.admit()
        if self._cut_count:
            raise ShardMoved(f"{self.shard.title} is taking a snapshot together with the other shards")

    @asynccontextmanager
    async def pause_batches(self) -> AsyncIterator[Pause]:
        self._cut_count += 1
        try:
            yield Pause(self._wait_until_without_parts, self.admit)
        finally:
            self._cut_count -= 1

    async def _wait_until_without_parts(self) -> None:
        while self.intents or self.copies or self.coordinator.own_part_count:
            await asyncio.sleep(_PARTS_LOOK_S)

    async def run(self, on_look: Callable[[], None]) -> None:
        await asyncio.gather(self._resolve_batches(on_look), self._drop_copies())

    async def _resolve_batches(self, on_look: Callable[[], None]) -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            await self.look()
            on_look()

    async def _drop_copies(self) -> None:
        """Periodically drop the standby's copies of those parts of batches that are known to be applied.

        This is a separate loop that calls no other node, so that a node which hangs cannot make the copies pile up.
        """
        while True:
            await asyncio.sleep(LOOK_S)
            with suppress(PynoriError):
                await self.copies.drop_applied()

    async def look(self) -> None:
        """Finish the batches that a failure has interrupted. Call it a few times per second."""
        self.catch_up.look()
        if self.intents or self.copies:
            await asyncio.gather(self.intents.resolve_old(), self.copies.resolve_old())
        with suppress(PynoriError):
            await self.coordinator.deliver_old()

    def problems(self) -> list[Problem]:
        locked = problems_of([*self.intents.stuck(), *self.copies.stuck()])
        return locked + self.catch_up.problems() + super().problems()

    async def close(self) -> None:
        self._succession.close()
        self.catch_up.close()
        self._locks.abandon(Holder.SHARDED_BATCH)  # a closing instance takes no calls, so its intents do not end
        self.copies.close()
        self._lift_fence()
        await super().close()

    # ---- writes

    def lets_pass(self, batch: Batch, is_accepted: bool) -> bool:
        if self.copies and not stays_within(batch, None) and self.copies.is_locked(batch):
            return False
        return self._can_go_to_writer(batch, is_accepted)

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
        if self.shards.map.is_strong:
            return await self._hand_on(batch, split)
        await self.copies.wait_until_free(batch, self._lock_deadline())
        self._refuse_if_leaving()
        return await self.coordinator.write(batch, split, is_accepted, self._lock_deadline())

    async def _route_confirmed(self, batch: Batch, confirm: Confirm) -> list[CommandResult]:
        await self.copies.wait_until_free(batch, self._lock_deadline())
        if self.is_leaving or not self._is_sharded or self.shards.map.is_strong:
            raise Replaced
        split = Split(batch, self.shards.map, self.shard.group_id, self._rand)
        return await self.coordinator.write(batch, split, False, self._lock_deadline(), confirm)

    async def _write_here(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch of this shard's documents as soon as no part or copy locks them. Raises ShardMoved."""
        await self.copies.wait_until_free(batch, self._lock_deadline())
        await self.wait_for_locks(batch, is_accepted)
        self.admit()
        return await self._database.submit_here(batch, is_accepted)

    async def finish_writes(self, wait_s: float) -> None:
        await super().finish_writes(wait_s)
        await self._database.finish_writes()  # Most writes go straight to the writer.

    # ---- reads

    def pending_batches(self) -> list[PendingBatch]:
        deadline = self._lock_deadline()

        def describe(lock: Lock) -> PendingBatch:
            return PendingBatch(lock.name, lambda: lock.changes, lambda: self._locks.wait_for(lock, deadline))

        return list(map(describe, self._locks.of_batches))

    async def wait_for_batches(self, ids: Iterable[str]) -> None:
        locks = [lock for lock in self._locks.of_batches if lock.holder is Holder.SHARDED_BATCH]
        if not locks:
            return
        wanted = Lock.of_keys(map(key_of, filter(can_be_stored, ids)), Holder.SHARDED_BATCH)
        deadline = self._lock_deadline()
        for lock in filter(wanted.overlaps, locks):
            await self._locks.wait_for(lock, deadline)

    async def wait_for_parts(self, timestamp: int, id: str | None = None) -> None:
        deadline = self._lock_deadline()
        await self.copies.wait_for_earlier(timestamp, id, deadline)
        await self._locks.wait_for_earlier(timestamp, id, deadline)

    # ---- the calls of other shards, which PROTOCOL.md lists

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
        return (*progress, self._database.next_timestamp())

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


async def _batch_of(part: Part) -> Batch:
    return await gil.run(part.is_large, part.batch)
