"""Keeps a batch over several shards whole when a node is lost for good.

Before the decision, a second instance of each shard, its *standby*, gets a copy of the shard's part. The instance that
is to write the part is its *primary*. Usually replication soon brings the written part, and the copy is dropped. If the
primary is lost first, the standby writes the copy. It takes a copy only when it has all that the primary had written,
and lets no client change those documents, so that the part still fits them.

A copy stays in memory until it is in doubt, which saves a sync for each batch.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from pynori_core.documents import Batch

from pynori.cluster.model import sharding
from pynori.cluster.model.lineage import entries_of
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.errors import PynoriError, ShardMoved, ShardUnavailable, Unavailable
from pynori.limits import MIB
from pynori.orchestrator import decisions
from pynori.orchestrator.decisions import FORMAT_VERSION, Outcome, Transaction
from pynori.orchestrator.held_parts import DOUBT_S, HeldPart, HeldParts, Primary, StoredPart, copy_contents
from pynori.orchestrator.locks import Lock, Locks
from pynori.orchestrator.parts import Part
from pynori.orchestrator.shards import Instance, Shards
from pynori.runtime import log

# For which a batch waits for a standby, and for each byte of its part. It then goes on with one copy.
WAIT_S: Final = 2.0
WAIT_S_PER_BYTE: Final = 1 / (10 * MIB)
PAUSE_S: Final = 10.0  # for which an instance that was too slow is not asked again


class Progress(NamedTuple):
    """How far an instance has written."""

    id: str  # of the instance
    vector: str

    @classmethod
    def of(cls, database: Database) -> Progress:
        return cls(database.id, database.change_vector)


def _etag_in(vector: str, id: str) -> int:
    _, etag = entries_of(vector).get(id, ("", 0))
    return etag


class PreparedPart(NamedTuple):
    """A part whose documents are locked on its primary."""

    shard: Shard
    part: Part
    node: str  # of the primary
    progress: Progress  # of the primary, after all writes that came before the lock


class Standbys:
    """The coordinator's side. Belongs to its event loop."""

    def __init__(self, shards: Shards) -> None:
        self._shards = shards
        self._paused_until: dict[Instance, float] = {}  # by the time of the event loop

    def candidates(self, shard: Shard, primary_node: str) -> list[Instance]:
        """Return the instances that can be the standby of a shard now, the next one to serve first."""
        now = asyncio.get_running_loop().time()
        self._paused_until = {instance: until for instance, until in self._paused_until.items() if until > now}
        nodes = (node for node in shard.members if node != primary_node and self._shards.network.is_reachable(node))
        return [instance for node in nodes if (instance := Instance.of(shard, node)) not in self._paused_until]

    async def send(self, transaction: Transaction, prepared: PreparedPart) -> Instance | None:
        """Give a copy of a part to another instance of its shard, and return that one. None: none takes it.

        Raises ShardMoved if the primary has failed, which is a common reason why its standby lags behind.
        """
        primary = Primary(prepared.node, prepared.progress.id)
        copy = StoredPart(FORMAT_VERSION, transaction, prepared.part, primary)
        etag = _etag_in(prepared.progress.vector, primary.id)
        size_bytes = prepared.part.size_bytes + sum(content.size_bytes for content in prepared.part.contents())
        for instance in self.candidates(prepared.shard, prepared.node):
            try:
                async with asyncio.timeout(WAIT_S + size_bytes * WAIT_S_PER_BYTE):
                    await self._shards.network.send(instance, "stand by", (copy, etag))
                return instance
            except TimeoutError:
                await self._check_primary(transaction, prepared)
                self._pause(instance)
            except PynoriError:  # it is down, or is being opened or closed
                await self._check_primary(transaction, prepared)
        return None

    async def _check_primary(self, transaction: Transaction, prepared: PreparedPart) -> None:
        try:
            await self._shards.network.send(Instance.of(prepared.shard, prepared.node), "part state", (transaction.id,))
        except Unavailable as error:
            raise ShardMoved(f"{prepared.shard.title} is unavailable (node {prepared.node}: {error})") from error

    def _pause(self, instance: Instance) -> None:
        if instance not in self._paused_until:
            text = f"node {instance.node} lags behind, so it gets no copies of running batches for {PAUSE_S:g} seconds"
            log.warn("sharding", text, db=instance.name)
        self._paused_until[instance] = asyncio.get_running_loop().time() + PAUSE_S


class Copies(HeldParts):
    """The copies that one instance holds as a standby. Belongs to its event loop.

    Their locks are apart from those of intents, because replication has to pass them. A copy may take over the lock of
    an earlier one: the primary has ended that part, or it could not have prepared this one.
    """

    notes_id = "sharding/copies"

    def __init__(self, database: Database, own: Instance, shards: Shards) -> None:
        super().__init__(database, own, Locks(), shards)

    # ---- clients' writes

    def block(self, batch: Batch) -> bool:
        return bool(self._locks) and self._locks.blocker_of(Lock(batch)) is not None

    async def wait_until_free(self, batch: Batch, deadline: float) -> None:
        if self._locks:
            await self._locks.wait_until_free(Lock(batch), deadline)

    def close(self) -> None:
        self._locks.close()

    # ---- the life of a copy

    async def take(self, stored: StoredPart, batch: Batch, etag: int) -> None:
        """Keep a copy of a part, which `batch` has too, as soon as the primary's writes up to an etag are here."""
        assert stored.primary is not None
        contents = stored.part.contents()
        with self._database.contents.held(contents):
            await copy_contents(self._database, self._shards, stored.transaction.coordinator, contents)
            await self._wait_for(stored.primary.id, etag)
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

    def knows_commit(self, id: bytes) -> bool:
        return id in self._held and self._held[id].stored.is_committed

    async def drop_applied(self) -> None:
        """Drop the copies of the parts that replication has brought."""
        for id in [id for id in self._held if self._has_part(id)]:
            await self.drop(id)

    def _has_part(self, id: bytes) -> bool:
        return decisions.has_receipt(self._database, id, self._own.name)

    async def _resolve(self, copy: HeldPart) -> None:
        primary = copy.stored.primary
        assert primary is not None
        instance = self._own._replace(node=primary.node)
        try:
            outcome, id, vector = await self._shards.network.send(instance, "part state", (copy.id,))
        except PynoriError as error:
            await self._resolve_alone(copy, instance, None if await self._shards.is_gone(instance) else error)
            return
        if outcome == Outcome.UNKNOWN and id != primary.id:
            await self._resolve_alone(copy, instance, None)  # that node may have lost its files
        elif outcome != Outcome.PENDING:
            await self._drop_when_replicated(copy, {primary.id, id}, vector)

    async def _drop_when_replicated(self, copy: HeldPart, ids: set[str], vector: str) -> None:
        """The primary has ended the part. Its receipt may never come: it expires, and travels only with a change."""
        try:
            async with asyncio.timeout(DOUBT_S):
                for id in sorted(ids):
                    await self._wait_for(id, _etag_in(vector, id))
        except TimeoutError:
            await self._store(copy)
        else:
            await self.drop(copy.id)

    async def _resolve_alone(self, copy: HeldPart, primary: Instance, failure: PynoriError | None) -> None:
        """Go on without the primary. failure: why it does not respond, or None if it is lost for good."""
        await self._store(copy)
        if not copy.stored.is_committed:
            decision = await decisions.find_decision(self._shards, copy.stored.transaction)
            if decision is Outcome.ABORTED:
                await self.drop(copy.id)
            if decision is not Outcome.COMMITTED:
                return
            await self._store(copy, is_committed=True)  # the receipts that prove it will expire
        if await self._is_applied_elsewhere(copy, primary):
            await self.drop(copy.id)
        elif failure is None:
            await self._write_late(copy)
        else:
            raise ShardUnavailable(f"it may have written a part that it has not replicated ({failure})")

    async def _is_applied_elsewhere(self, copy: HeldPart, primary: Instance) -> bool:
        """Return whether the primary has sent its part to any instance of this shard, or of a successor."""
        groups = self._shards.map.groups
        buckets = next((group.buckets for group in groups if group.name == self._own.name), ())
        related = [group for group in groups if sharding.intersection(group.buckets, buckets)]
        instances = [instance for group in related for instance in decisions.instances_of(group)]
        others = [instance for instance in instances if instance.node != primary.node]
        return await decisions.is_applied_by_any(self._shards, copy.id, self._own.name, others)

    async def _store(self, copy: HeldPart, is_committed: bool = False) -> None:
        """Write the note of a copy that is in doubt, unless it has one that says as much."""
        async with copy.turn:
            if copy.id not in self._held or (copy.has_note and not is_committed):
                return
            copy.stored = msgspec.structs.replace(copy.stored, is_committed=is_committed)
            with suppress(PynoriError):  # if the disk is full, the copy is still of use in memory
                await self._database.submit_here(await self._note_batch(copy))
