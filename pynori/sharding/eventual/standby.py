"""Keeps a batch over several shards atomic when a node is lost for good.

Each shard writes its own *part* of such a batch, on an instance that is called the part's *primary*. Replication is
asynchronous, so a lost primary could take its part with it while the other parts stay. To prevent that, the coordinator
gives a *copy* of each part to a second instance of its shard, the *standby*, before it decides to commit.

Usually replication soon brings the written part with its *receipt* (`decisions.py`), and the standby drops the copy. If
the primary is lost first, the standby writes the copy. The part must then still fit the documents, so a standby takes a
copy only when it has all earlier writes of the primary, and lets no client change those documents meanwhile.

A copy is kept only in memory at first, which saves a sync for each batch. It is stored in a note when it is *in doubt*,
which means that it has not been dropped soon (`held_parts.py`).

`Standbys` is the coordinator's side, and `Copies` is the standby's.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from pynori_core.documents import Batch

from pynori.cluster.model.lineage import entries_of
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.documents.locks import Holder, Lock, Locks
from pynori.errors import PynoriError, ShardMoved, ShardUnavailable, Unavailable
from pynori.limits import MIB
from pynori.runtime.reporting import log
from pynori.sharding.contents import copy_contents
from pynori.sharding.eventual import decisions
from pynori.sharding.eventual.decisions import FORMAT_VERSION, Outcome, PartState, Transaction
from pynori.sharding.eventual.held_parts import DOUBT_S, HeldPart, HeldParts, Primary, StoredPart
from pynori.sharding.parts import Part
from pynori.sharding.shards import Instance, Shards

# A batch waits for a standby for this long, plus a time for each byte of the part. It then goes on without the standby.
WAIT_S: Final = 2.0
WAIT_S_PER_BYTE: Final = 1 / (10 * MIB)
# For this long after a part was known to be unwritten, a missing receipt proves that the part is missing. That is long
# enough to notice that a primary is silent, and too short for the receipt to get lost.
YOUNG_S: Final = 30.0
PAUSE_S: Final = 10.0  # A standby that was too slow gets no copies for this long.


class Progress(NamedTuple):
    """How far an instance has written."""

    id: str  # of the instance
    vector: str

    @classmethod
    def of(cls, database: Database) -> Progress:
        return cls(database.id, database.change_vector)


def _etag_in(vector: str, id: str) -> int:
    """Return the etag that a change vector has for an instance, or 0."""
    _, etag = entries_of(vector).get(id, ("", 0))
    return etag


class PreparedPart(NamedTuple):
    """A part whose documents are locked on its primary."""

    shard: Shard
    part: Part
    node: str  # of the primary
    progress: Progress  # of the primary, after all writes that came before the lock


class Standbys:
    """Chooses the standbys for a coordinator, and sends them their copies. Belongs to its event loop."""

    def __init__(self, shards: Shards) -> None:
        self._shards = shards
        self._paused_until: dict[Instance, float] = {}  # by the time of the event loop

    def choose(self, shard: Shard, primary_node: str) -> Instance | None:
        """Return the instance that would serve a shard after the primary, of those that can be its standby now."""
        now = asyncio.get_running_loop().time()
        self._paused_until = {instance: until for instance, until in self._paused_until.items() if until > now}
        nodes = (node for node in shard.members if node != primary_node and self._shards.network.is_reachable(node))
        instances = (Instance.of(shard, node) for node in nodes)
        return next((instance for instance in instances if instance not in self._paused_until), None)

    async def send(self, transaction: Transaction, timestamp: int, prepared: PreparedPart, standby: Instance) -> None:
        """Try to give a copy of a part to a standby. If that fails, the batch goes on without one.

        No other instance may get the copy instead, because this one may have it although the call has failed. Raises
        ShardMoved if the primary has failed, which is a common reason why its standby lags behind.
        """
        progress = prepared.progress
        primary = Primary(prepared.node, progress.id, _etag_in(progress.vector, progress.id))
        copy = StoredPart(FORMAT_VERSION, transaction, prepared.part, primary, timestamp=timestamp)
        size_bytes = prepared.part.size_bytes + sum(content.size_bytes for content in prepared.part.contents())
        try:
            async with asyncio.timeout(WAIT_S + size_bytes * WAIT_S_PER_BYTE):
                await self._shards.network.send(standby, "stand by", (copy,))
        except TimeoutError:
            await self._check_primary(transaction, prepared)
            self._pause(standby)
        except PynoriError:  # it is down, or is being opened or closed
            await self._check_primary(transaction, prepared)

    async def _check_primary(self, transaction: Transaction, prepared: PreparedPart) -> None:
        """Raise ShardMoved if the primary of a part does not respond."""
        try:
            await decisions.ask_part_state(self._shards, transaction.id, Instance.of(prepared.shard, prepared.node))
        except Unavailable as error:
            raise ShardMoved(f"{prepared.shard.title} is unavailable (node {prepared.node}: {error})") from error

    def _pause(self, instance: Instance) -> None:
        """Send a standby no copies for PAUSE_S."""
        if instance not in self._paused_until:
            text = f"node {instance.node} lags behind, so it gets no copies of running batches for {PAUSE_S:g} seconds"
            log.warn("sharding", text, db=instance.name)
        self._paused_until[instance] = asyncio.get_running_loop().time() + PAUSE_S


class Copies(HeldParts):
    """The copies that one instance holds as a standby. Belongs to its event loop.

    Their locks are separate from those of intents, because they must stop clients but not replication. A copy may take
    over the lock of an earlier copy: the primary has ended that earlier part, or it could not have prepared this one.
    """

    notes_id = "sharding/copies"

    def __init__(self, database: Database, own: Instance, shards: Shards) -> None:
        super().__init__(database, own, Locks(database.next_timestamp), shards)
        self._blocked: set[bytes] = set()  # the ids of the copies that a resharding keeps from being ended

    # ---- clients' writes

    def is_locked(self, batch: Batch) -> bool:
        return bool(self._locks) and self._locks.blocker_of(Lock(batch)) is not None

    async def wait_until_free(self, batch: Batch, deadline: float) -> None:
        if self._locks:
            await self._locks.wait_until_free(Lock(batch), deadline)

    async def wait_for_earlier(self, timestamp: int, id: str | None, deadline: float) -> None:
        await self._locks.wait_for_earlier(timestamp, id, deadline)

    def close(self) -> None:
        self._locks.abandon(Holder.SHARDED_BATCH)

    # ---- the life of a copy

    async def take(self, stored: StoredPart, batch: Batch) -> None:
        """Wait until the primary's earlier writes are here, and then keep the copy. `batch` has the part's commands."""
        assert stored.primary is not None
        contents = stored.part.contents()
        with self._database.contents.held(contents):
            await copy_contents(self._database, self._shards, stored.transaction.coordinator, contents)
            await self._wait_for(stored.primary.id, stored.primary.etag)
            self._add(stored, stored.lock(batch))

    async def _wait_for(self, id: str, etag: int) -> None:
        """Return when replication has brought the writes of an instance up to an etag."""
        committed = asyncio.Event()
        self._database.listen(committed.set)
        try:
            while _etag_in(self._database.change_vector, id) < etag:
                await committed.wait()
                committed.clear()
        finally:
            self._database.unlisten(committed.set)

    def committed_at(self, id: bytes) -> int | None:
        """Return the timestamp of a batch if its copy says that it is committed."""
        copy = self._held.get(id)
        return copy.stored.timestamp if copy is not None and copy.stored.is_committed else None

    async def drop_applied(self) -> None:
        """Drop the copies of the parts that replication has brought."""
        for id in [id for id in self._held if decisions.has_receipt(self._database, id)]:
            await self.drop(id)

    # ---- copies in doubt

    @property
    def are_in_doubt(self) -> bool:
        """Whether a part may be missing here. No resharding switches then, because its successors would not wait."""
        return any(copy.has_note for copy in self._held.values())

    @property
    def has_blocked(self) -> bool:
        """Whether a copy can be written or dropped only after the present resharding has been cancelled."""
        return not self._blocked.isdisjoint(self._held)

    async def _resolve(self, copy: HeldPart) -> None:
        """Ask the primary about a copy in doubt, and then keep the copy, drop it, or go on without the primary."""
        primary = _primary_of(copy)
        instance = self._own._replace(node=primary.node)
        asked_at = self._loop.time()
        try:
            state = await decisions.ask_part_state(self._shards, copy.id, instance)
        except PynoriError as error:
            await self._resolve_alone(copy, None if await self._shards.is_gone(instance) else error)
            return
        if state.outcome is Outcome.PENDING:
            copy.unwritten_at = asked_at
            await self._store(copy)
        elif state.outcome is Outcome.UNKNOWN and state.instance_id != primary.id:
            await self._resolve_alone(copy, None)  # that node may have lost its files
        else:
            await self._drop_when_replicated(copy, state)

    async def _drop_when_replicated(self, copy: HeldPart, state: PartState) -> None:
        """Drop the copy of a part that has ended on the instance with `state`, once replication has brought its writes.

        This waits for the change vector, because the receipt may never come: it expires, and travels only with a
        change.
        """
        try:
            async with asyncio.timeout(DOUBT_S):
                for id in sorted({_primary_of(copy).id, state.instance_id}):
                    await self._wait_for(id, _etag_in(state.vector, id))
        except TimeoutError:
            await self._store(copy)
            raise ShardUnavailable("replication does not bring its writes") from None
        await self.drop(copy.id)

    async def _resolve_alone(self, copy: HeldPart, failure: PynoriError | None) -> None:
        """Resolve a copy without its primary. `failure` is why that does not respond, or None if it is lost for good.

        The copy is written only if the batch was committed, the primary is lost for good, and all other instances have
        responded without having the part.
        """
        await self._store(copy)
        group = self._shards.map.group(self._own.name)
        if group is None or not group.is_current:  # a resharding switches only when all parts are written
            await self.drop(copy.id)
            return
        others = [instance for instance in decisions.instances_of(group) if instance.node != _primary_of(copy).node]
        results = await decisions.ask_part_states(self._shards, copy.id, others)
        await self._drop_if_arrived(copy, [result for result in results if isinstance(result, PartState)])
        if copy.id in self._held and not copy.stored.is_committed:
            await self._follow_decision(copy, group)
        if copy.id in self._held and copy.stored.is_committed:
            if failure is not None:
                raise ShardUnavailable(f"it may have written a part that it has not replicated ({failure})")
            decisions.raise_failure(results)
            self._require_no_targets(copy, group)
            await self._write_late(copy, copy.stored.timestamp)

    async def _drop_if_arrived(self, copy: HeldPart, states: list[PartState]) -> None:
        """Drop a copy if the primary may have replicated the part to one of the instances that have reported `states`.

        A receipt on one of them proves that it has. Having no receipt proves the opposite only within YOUNG_S after the
        part was known to be unwritten, since receipts expire and are not passed on. During that time, the note records
        how many of the primary's writes the instances have. If more turn up later, they probably include the part.
        """
        primary = _primary_of(copy)
        received_etag = max((_etag_in(state.vector, primary.id) for state in states), default=0)
        applied = next((state for state in states if state.outcome is Outcome.APPLIED), None)
        if decisions.has_receipt(self._database, copy.id):
            await self.drop(copy.id)
        elif applied is not None:  # Until the part is here, a client's write would be in conflict with it.
            copy.unwritten_at = None  # The part may now arrive without its receipt, and must not count as missing.
            await self._drop_when_replicated(copy, applied)
        elif copy.unwritten_at is not None and self._loop.time() - copy.unwritten_at < YOUNG_S:
            await self._store(copy, missing_until=received_etag)
        elif received_etag > primary.etag:
            text = f"node {primary.node} has probably written its part of a batch for {copy.describe()}"
            log.warn("sharding", f"{text}, so the copy is dropped", db=self._database.name)
            await self.drop(copy.id)

    async def _follow_decision(self, copy: HeldPart, group: Shard) -> None:
        """Drop a copy if its batch was aborted, and make a note if it was committed."""
        decision, _ = await decisions.find_decision(self._shards, copy.stored.transaction)
        if decision is Outcome.ABORTED:
            await self.drop(copy.id)
        elif decision is Outcome.GIVEN_UP:
            self._require_no_targets(copy, group)
            await self._give_up(copy)
        elif decision is Outcome.COMMITTED:
            await self._store(copy, is_committed=True)  # the receipts that prove it will expire

    def _require_no_targets(self, copy: HeldPart, group: Shard) -> None:
        """Raise ShardUnavailable while a resharding is copying this shard.

        The lost primary may have sent the part to a target, and nobody can tell, because targets get no receipts.
        """
        if self._shards.map.targets_with(group.buckets):
            self._blocked.add(copy.id)
            raise ShardUnavailable("the resharding has to be cancelled first")
        self._blocked.discard(copy.id)

    async def _store(self, copy: HeldPart, missing_until: int = 0, is_committed: bool = False) -> None:
        """Write the note of a copy that is in doubt, with what has become known about it."""
        async with copy.turn:
            primary = _primary_of(copy)
            updated = msgspec.structs.replace(
                copy.stored,
                primary=msgspec.structs.replace(primary, etag=max(primary.etag, missing_until)),
                is_committed=is_committed or copy.stored.is_committed,
            )
            has_changed = (updated.primary, updated.is_committed) != (primary, copy.stored.is_committed)
            if copy.id not in self._held or (copy.has_note and not has_changed):
                return
            copy.stored = updated
            with suppress(PynoriError):  # if the disk is full, the copy is still of use in memory
                await self._database.submit_here(await self._note_batch(copy))


def _primary_of(copy: HeldPart) -> Primary:
    assert copy.stored.primary is not None
    return copy.stored.primary
