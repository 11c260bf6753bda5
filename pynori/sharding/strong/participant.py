"""The steps of a batch over several shards, as one shard takes them. Any member may take any of them.

Each is one commit with a condition that the writer checks, so none depends on a leader or on a node's memory.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import partial

import msgspec
from pynori_core.documents import Batch, CommandResult, batch_keys
from pynori_core.writer import (
    COMMITTED,
    changed_keys,
    copy_batch,
    encode_lock,
    expect_agreed_note,
    is_note_changed,
    write_agreed_note,
)

from pynori import limits
from pynori.documents import receipts
from pynori.documents.database import Database
from pynori.documents.locks import Lock
from pynori.documents.trial import try_batch
from pynori.errors import (
    Overloaded,
    PynoriError,
    UnclaimedValues,
    with_our_errors,
)
from pynori.runtime.scheduling import gil
from pynori.runtime.system.rand import Rand
from pynori.sharding.inherited_receipts import find_here
from pynori.sharding.parts import Part, Split, records_of
from pynori.sharding.strong.claims import Claims
from pynori.sharding.strong.conditions import Conditions, add_erasure
from pynori.sharding.strong.extension_checks import confirm_extensions
from pynori.sharding.strong.kept_results import add_guides, part_receipt_name, part_results_in
from pynori.sharding.strong.lock_queue import Waiter
from pynori.sharding.strong.notes import (
    CONDITIONS,
    DECISIONS,
    GENERATION,
    INTENTS,
    LOCKS,
    AgreedNotes,
    Decision,
    Intent,
    erasure_of,
)


class Participant:
    """Belongs to the database's event loop."""

    def __init__(self, database: Database, notes: AgreedNotes, conditions: Conditions, rand: Rand) -> None:
        self.conditions = conditions
        self._database = database
        self._notes = notes
        self._rand = rand

    # ---- in the home shard

    async def begin(
        self, id: bytes, intent: Intent, own: Batch, claims: Claims, generation: bytes, deadline: float | None
    ) -> None:
        """Lock the documents of the home's part, unless `settle` has given an answer since `generation` was read.

        The decision checks the part. With claims it is also tried now, so that all shards report their owners together.
        """
        is_long = is_large(own) or len(claims) > limits.GIL_STEP_ITEMS
        part = await gil.run(is_long, partial(Part.of_documents, own))
        taking = await gil.run(is_long, partial(_taking_of, id, intent, own, _further_keys(part, claims)))
        expect_agreed_note(taking, GENERATION, b"", generation)
        if claims:
            await self._lock_and_try(id, taking, own, claims, _waiter_for(own, part, claims), deadline)
            return
        await self._notes.lock_in_turn(
            lambda: self._notes.take_lock(copy_batch(taking)), _waiter_for(own, part, claims), deadline
        )

    async def find_claims(self, own: Batch) -> list[bytes]:
        """Return the claims that the home's part needs, as far as a trial without its lock can tell."""
        with suppress(PynoriError):  # The next attempt reports it.
            try:
                await try_batch(self._database, copy_batch(own))
            except UnclaimedValues as error:
                return error.claims
        return []

    async def decide(
        self,
        id: bytes,
        own: Batch,
        claims: bytes,
        split: Split,
        decision: Decision,
        is_accepted: bool,
        has_condition: bool = False,
    ) -> list[CommandResult]:
        """Write the home's part with the decision, if its lock is still there. Its intent is erased later."""
        part = copy_batch(own)
        if has_condition:
            add_erasure(part, id)
        batch = _release_with(id, part, claims, DECISIONS, msgspec.msgpack.encode(decision))
        if not is_large(own):
            add_guides(batch, own, split, id, decision.timestamp)
        results = await self._database.submit_here(batch, is_accepted, decision.timestamp)
        return results[1 : 1 + len(own)]

    async def settle(self, id: bytes) -> int:
        """Return the timestamp of a committed transaction. Return 0 for any other, which then can never commit.

        One that is not known to have begun here may have its `begin` on the way, which a new generation refuses.
        """
        if not self._notes.read(DECISIONS, id):
            await self.conditions.finish(id)
            batch = _abort_of(id)
            if not self._notes.names(LOCKS, id):
                write_agreed_note(batch, GENERATION, b"", self._rand.random_bytes(16))
            await self._database.submit_here(batch)
        decision = self._notes.decode(DECISIONS, id, Decision)
        return 0 if decision is None else decision.timestamp

    # ---- in the other shards

    async def prepare(self, id: bytes, intent: Intent, claims: Claims, deadline: float | None) -> int:
        """Lock and store a part, raise what the writer would refuse it with, and return a proposed timestamp."""
        part = intent.part
        assert part is not None
        batch = await gil.run(part.is_large, part.batch)
        is_long = part.is_large or len(claims) > limits.GIL_STEP_ITEMS
        taking = await gil.run(is_long, partial(_taking_of, id, intent, batch, _further_keys(part, claims)))
        await self._lock_and_try(id, taking, batch, claims, _waiter_for(batch, part, claims), deadline)
        await gil.run(part.is_large, partial(confirm_extensions, self._database, part))
        return self._database.next_timestamp()

    async def _lock_and_try(
        self, id: bytes, taking: Batch, batch: Batch, claims: Claims, waiter: Waiter, deadline: float | None
    ) -> None:
        encoded_claims = await gil.run(len(claims) > limits.GIL_STEP_ITEMS, claims.encode)

        async def take_and_try() -> None:
            taken = self._notes.take_lock(copy_batch(taking))
            try:
                await try_batch(self._database, copy_batch(batch), id, encoded_claims)
            finally:
                await taken

        await self._notes.lock_in_turn(take_and_try, waiter, deadline)

    async def apply(self, id: bytes, timestamp: int, is_late: bool) -> list[bytes] | None:
        """Write a committed part unless that is done, and return its results if they are known.

        `is_late` means that the caller is not the coordinator, which may still ask for the results.
        """
        if not self._notes.names(INTENTS, id):
            await self._notes.catch_up()
        intent = self._notes.decode(INTENTS, id, Intent)
        if intent is None or (part := intent.part) is None:
            return self._kept_results(id)
        commands = await gil.run(part.is_large, partial(part.batch, may_be_refused=False))
        batch = _release_with(id, commands, COMMITTED, INTENTS, b"")
        # A bulk insert would push the receipts of clients out.
        if part.commands and (is_late or not part.is_large):
            receipts.Receipt(part_receipt_name(self._database.name, id), digest=0).add(batch)
        try:
            results = await self._database.submit_here(batch, timestamp=timestamp)
        except Overloaded as error:
            if not is_note_changed(error):
                raise
            return self._kept_results(id)
        return records_of(results[1 : 1 + len(part.commands)])

    def _kept_results(self, id: bytes) -> list[bytes] | None:
        return part_results_in(find_here(self._database, part_receipt_name(self._database.name, id)))

    async def drop(self, id: bytes) -> None:
        """Erase the lock and the intent of a transaction. In its home, that aborts it unless it is decided."""
        await self.conditions.finish(id)
        await self._database.submit_here(_abort_of(id))


def _abort_of(id: bytes) -> Batch:
    """Return the batch that erases a lock and its intent. It fails while only the cluster may decide."""
    batch = erasure_of(id, LOCKS, INTENTS)
    expect_agreed_note(batch, CONDITIONS, id, b"")
    return batch


def is_large(batch: Batch) -> bool:
    return batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX or len(batch) > limits.GIL_STEP_ITEMS


def _waiter_for(batch: Batch, part: Part, claims: Claims) -> Waiter:
    return Waiter(lambda: Lock(batch, more_keys=_further_keys(part, claims)))


def _further_keys(part: Part, claims: Claims) -> Iterable[bytes]:
    """Yield the keys of the unique values that the batch takes, and of the documents and contents that a part reads."""
    yield from claims.lock_keys()
    yield from part.source_keys()
    yield from (content.digest.hex().encode() for content in part.contents())


@with_our_errors
def _taking_of(id: bytes, intent: Intent, batch: Batch, further_keys: Iterable[bytes]) -> Batch:
    """Return the batch that locks the documents of a part, and stores its intent."""
    keys, prefixes = batch_keys(batch)
    keys.update(further_keys)
    changes = changed_keys(batch)
    if intent.part is None and changes is not None:
        intent = msgspec.structs.replace(intent, changes={name: sorted(changes[name]) for name in changes})
    taking = Batch()
    write_agreed_note(taking, LOCKS, id, encode_lock(keys, prefixes))
    write_agreed_note(taking, INTENTS, id, msgspec.msgpack.encode(intent))
    return taking


@with_our_errors
def _release_with(id: bytes, part: Batch, claims: bytes, notes_id: str, body: bytes) -> Batch:
    """Return a part between the release of its lock and the write of a note. It changes `part`.

    The release is added last, because a full batch still takes that.
    """
    write_agreed_note(part, notes_id, id, body)
    return copy_batch(part, id, claims)
