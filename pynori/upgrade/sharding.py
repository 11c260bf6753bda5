"""Ends the batches that the eventually consistent shards of 0.3.0 and 0.4.0 have left between their two phases.

Those kept three kinds of notes on single instances: the *intent* of a participant, the *copy* of a part on a standby,
and the *decision* of the coordinator. Each part was written with a receipt. No coordinator of those releases runs any
more, so a batch is committed exactly if some instance has a proof: the decision, a receipt, or a copy that says so.

**Invariant:** a decision stays until no instance has an intent or a copy of its batch. Each note is erased in the
commit that acts on it, so a kill at any point leaves files with which the next start goes on.

An instance serves no request while it has an intent or a copy, and its shard gets no log while it has any such note.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import ExitStack, closing
from typing import Any, Final

import msgspec
from pynori_core.documents import Batch, DocumentSnapshot
from pynori_core.writer import COMMITTED, copy_batch

from pynori.cluster.model.lineage import entries_of
from pynori.documents import receipts
from pynori.documents.database import Database
from pynori.documents.kinds import Kind, note_command
from pynori.documents.locks import Lock
from pynori.errors import BadRequest, Conflict, Corrupt, OperationFailed, PynoriError, Unavailable, with_our_errors
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.sharding.parts import Part
from pynori.sharding.shards import Instance, Shards, together

STEP: Final = "shards"
CALL: Final = "old batch"
INTENTS: Final = "sharding/intents"
COPIES: Final = "sharding/copies"
DECISIONS: Final = "sharding/decisions"
NOTE_IDS: Final = (INTENTS, COPIES, DECISIONS)


class Transaction(msgspec.Struct, array_like=True, frozen=True):
    id: bytes
    coordinator: Instance
    coordinator_id: str
    groups: list[str]  # the lower-case names of the shards that have parts
    wants_timestamp: bool = False


class Primary(msgspec.Struct, array_like=True, frozen=True):
    """The instance that was to write the part of which a standby has a copy."""

    node: str
    id: str
    etag: int  # It had not written the part at or before this etag.


class StoredPart(msgspec.Struct, array_like=True, frozen=True):
    """The body of an intent or a copy."""

    version: int
    transaction: Transaction
    part: Part
    primary: Primary | None = None
    is_committed: bool = False
    timestamp: int = 0


class Decision(msgspec.Struct, array_like=True, frozen=True):
    version: int
    participants: list[Instance]
    timestamp: int = 0  # 0: each shard dates its own part


class Knowledge(msgspec.Struct, array_like=True, frozen=True):
    """What one instance knows about a batch."""

    instance_id: str
    vector: str
    has_intent: bool
    has_copy: bool
    has_receipt: bool
    timestamp: int | None  # if it has a proof of the commit


def count_notes(snapshot: DocumentSnapshot) -> int:
    return sum(snapshot.extension_count(Kind.NOTE, id) for id in NOTE_IDS)


@with_our_errors
def add_erasures(snapshot: DocumentSnapshot, batch: Batch) -> None:
    """Have a batch erase all notes of a restored shard. Its backup has all parts of each batch, or none."""
    for id in NOTE_IDS:
        for note in snapshot.extensions(Kind.NOTE, id):
            note_command(id, note.name, b"").add(batch)


def _decode(body: bytes, form: Any) -> Any:
    try:
        return msgspec.msgpack.decode(body, type=form)
    except msgspec.DecodeError as error:
        raise Corrupt(f"a note of a batch over several shards cannot be read: {error}") from None


def _etag_in(vector: str, instance_id: str) -> int:
    _, etag = entries_of(vector).get(instance_id, ("", 0))
    return etag


class OldBatches:
    """The notes of one instance. Create it before anything writes to the database. Belongs to its event loop."""

    def __init__(self, database: Database, shards: Shards) -> None:
        self._database = database
        self._shards = shards
        self._intents: dict[bytes, StoredPart] = self._read(INTENTS, StoredPart)
        self._copies: dict[bytes, StoredPart] = self._read(COPIES, StoredPart)
        self._decisions: dict[bytes, Decision] = self._read(DECISIONS, Decision)
        self._holds = {id: self._hold(stored) for id, stored in (self._intents | self._copies).items()}
        self.obstacle = ""  # why the last attempt has left some notes

    @with_our_errors
    def _read(self, notes_id: str, form: Any) -> dict[bytes, Any]:
        with closing(self._database.snapshot()) as snapshot:
            return {note.name: _decode(note.body, form) for note in snapshot.extensions(Kind.NOTE, notes_id)}

    def _hold(self, stored: StoredPart) -> ExitStack:
        """Keep the attachments of a part, and keep replication from changing the documents of an intent."""
        holds = ExitStack()
        holds.enter_context(self._database.contents.held(stored.part.contents()))
        if stored.primary is None:
            lock = Lock(stored.part.batch(), stored.transaction.coordinator.node, stored.part.source_keys())
            self._database.locks.take(lock)
            holds.callback(self._database.locks.release, lock)
        return holds

    @property
    def has_parts(self) -> bool:
        return bool(self._intents or self._copies)

    @property
    def has_notes(self) -> bool:
        return self.has_parts or bool(self._decisions)

    def close(self) -> None:
        for holds in self._holds.values():
            holds.close()

    def describe(self, id: bytes) -> Knowledge:
        vector = self._database.change_vector  # first, so that it counts no part whose receipt is missed
        with closing(self._database.snapshot()) as snapshot:
            receipt = receipts.find(snapshot, receipts.NEVER_EXPIRED + id)
        timestamp = None if receipt is None else receipts.digest_in(receipt)
        if id in self._decisions:
            timestamp = self._decisions[id].timestamp
        elif id in self._copies and self._copies[id].is_committed:
            timestamp = self._copies[id].timestamp
        return Knowledge(
            self._database.id, vector, id in self._intents, id in self._copies, receipt is not None, timestamp
        )

    async def finish(self) -> None:
        """End those batches whose instances all respond."""
        obstacle = ""
        for notes, end in (
            (self._intents, self._end_intent),
            (self._copies, self._end_copy),
            (self._decisions, self._end_decision),
        ):
            for id in list(notes):
                try:
                    await end(id)
                except PynoriError as error:
                    obstacle = error.message
        self.obstacle = obstacle

    async def _ask(self, id: bytes, group_names: Iterable[str]) -> dict[Instance, Knowledge]:
        """Ask all instances that some groups still have. Raises Unavailable."""

        async def ask(instance: Instance) -> Knowledge:
            try:
                return msgspec.convert(await self._shards.network.send(instance, CALL, (id,)), Knowledge)
            except PynoriError as error:
                raise Unavailable(f"'{instance.name}' on node {instance.node} is unavailable: {error}") from error

        names = set(map(to_lower, group_names))
        groups = [group for group in self._shards.map.groups if to_lower(group.name) in names]
        instances = [Instance.of(group, node) for group in groups for node in group.topology.instances]
        return dict(zip(instances, await together(map(ask, instances)), strict=True))

    async def _end_intent(self, id: bytes) -> None:
        await self._end_part(INTENTS, self._intents, id, await self._find_timestamp(self._intents[id]))

    async def _find_timestamp(self, stored: StoredPart) -> int | None:
        """Return the timestamp of a part's batch, or None if that was not committed."""
        transaction = stored.transaction
        known = await self._ask(transaction.id, [transaction.coordinator.name, *transaction.groups])
        return max((state.timestamp for state in known.values() if state.timestamp is not None), default=None)

    async def _end_copy(self, id: bytes) -> None:
        """Write a copy only if its primary is lost, and has not replicated the part. Otherwise await the part."""
        stored = self._copies[id]
        assert stored.primary is not None
        primary_id = stored.primary.id
        siblings = (await self._ask(id, [self._database.name])).values()
        received_etag = max(_etag_in(sibling.vector, primary_id) for sibling in siblings)
        if any(sibling.has_intent for sibling in siblings):
            raise Unavailable(f"node {stored.primary.node} has yet to write its part")
        is_lost = not any(sibling.instance_id == primary_id or sibling.has_receipt for sibling in siblings)
        if is_lost and received_etag <= stored.primary.etag:
            await self._end_part(COPIES, self._copies, id, await self._find_timestamp(stored))
        elif is_lost or _etag_in(self._database.change_vector, primary_id) >= received_etag:
            await self._end_part(COPIES, self._copies, id, None)
        else:
            raise Unavailable(f"the writes of node {stored.primary.node} have yet to arrive")

    async def _end_part(self, notes_id: str, parts: dict[bytes, StoredPart], id: bytes, timestamp: int | None) -> None:
        """Erase the note of a part, and with a timestamp write the part in the same commit."""
        erasure = note_command(notes_id, id, b"")
        if timestamp is not None:
            batch = parts[id].part.batch(may_be_refused=False)
            erasure.add(batch)
            receipts.Receipt(receipts.NEVER_EXPIRED + id, digest=timestamp).add_without_results(batch)
            try:
                await self._database.submit_here(copy_batch(batch, claims=COMMITTED), timestamp=timestamp)
            except (BadRequest, Conflict, OperationFailed) as error:  # A failover had let a client change a document.
                log.error("upgrade", f"a committed part of a batch cannot be applied: {error}", db=self._database.name)
                timestamp = None
        if timestamp is None:
            await self._erase(notes_id, id)
        del parts[id]
        self._holds.pop(id).close()

    async def _end_decision(self, id: bytes) -> None:
        names = [self._database.name, *(participant.name for participant in self._decisions[id].participants)]
        for instance, state in (await self._ask(id, names)).items():
            if state.has_intent or state.has_copy:
                raise Unavailable(f"'{instance.name}' on node {instance.node} has yet to write its part")
        await self._erase(DECISIONS, id)
        del self._decisions[id]

    async def _erase(self, notes_id: str, id: bytes) -> None:
        batch = Batch()
        note_command(notes_id, id, b"").add(batch)
        await self._database.submit_here(batch)
