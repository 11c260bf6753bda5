"""Commits a batch that also changes compare-exchange values. The cluster decides it, once all shards have their locks.

The home first stores its part and the *condition* in a note. From then on the batch can no longer be aborted at will:
whoever wants to end it asks the cluster, which decides each batch once (`cluster/commands/shard_conditions.py`).
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Any

import msgspec
from pynori_core.documents import Batch
from pynori_core.writer import COMMITTED, copy_batch, expect_agreed_note, write_agreed_note

from pynori.documents.database import Database
from pynori.documents.trial import try_batch
from pynori.errors import ShardMoved, with_our_errors
from pynori.sharding.parts import Part
from pynori.sharding.shards import Instance, Network
from pynori.sharding.strong.notes import (
    CONDITIONS,
    DECISIONS,
    FORMAT_VERSION,
    INTENTS,
    SLOT,
    AgreedNotes,
    Conditional,
    Decision,
)


@dataclass(slots=True)
class Condition:
    """The compare-exchange values of one batch."""

    encoded: bytes  # by `encode_condition`
    raft_index: int = 0  # at which the cluster has changed them


def holds(verdict: dict[str, Any] | None) -> bool:
    """Return whether the cluster has committed a batch."""
    return verdict is not None and not verdict["is_void"] and not verdict["violations"]


class Conditions:
    """The conditional batches of which one shard is the home. Belongs to the database's event loop."""

    def __init__(self, database: Database, notes: AgreedNotes, own: Instance, network: Network) -> None:
        self.turn = asyncio.Lock()  # This member's batches queue here for the slot. Only the writer guards it.
        self._database = database
        self._notes = notes
        self._own = own
        self._network = network

    async def store(
        self, id: bytes, own: Batch, claims: bytes, decision: Decision, condition: Condition
    ) -> Conditional:
        """Try the home's part, and store it with its condition. Without a majority of the cluster, store nothing."""
        after = await self._network.read_last_condition(self._own)
        await try_batch(self._database, copy_batch(own), id, claims)
        await self._notes.catch_up()
        if not (intent := self._notes.read(INTENTS, id)):  # An abort erases it with the lock.
            raise ShardMoved("another shard has given the batch up")
        conditional = Conditional(FORMAT_VERSION, Part.of_documents(own), decision, condition.encoded, after)
        batch = Batch()
        expect_agreed_note(batch, INTENTS, id, intent)
        expect_agreed_note(batch, CONDITIONS, SLOT, b"")
        write_agreed_note(batch, CONDITIONS, SLOT, id)
        write_agreed_note(batch, CONDITIONS, id, msgspec.msgpack.encode(conditional))
        await self._database.submit_here(batch)
        return conditional

    async def ask(self, id: bytes, conditional: Conditional) -> dict[str, Any] | None:
        """Return the cluster's decision. None means that it has made none, unless the note is gone by now."""
        return await self._network.decide_condition(self._own, id.decode(), conditional.after, conditional.condition)

    async def finish(self, id: bytes) -> None:
        """End a batch as the cluster decides, if it has a condition here. The writer refuses a second end."""
        if (conditional := self._notes.decode(CONDITIONS, id, Conditional)) is not None:
            await self.end(id, conditional, holds(await self.ask(id, conditional)))

    async def end(self, id: bytes, conditional: Conditional, is_committed: bool) -> None:
        """Release the home's lock, and write its stored part with the decision, or else erase its intent."""
        if is_committed:
            batch = conditional.part.batch(may_be_refused=False)
            write_agreed_note(batch, DECISIONS, id, msgspec.msgpack.encode(conditional.decision))
        else:
            batch = Batch()
            write_agreed_note(batch, INTENTS, id, b"")
        add_erasure(batch, id)
        timestamp = conditional.decision.timestamp if is_committed else 0
        await self._database.submit_here(with_our_errors(copy_batch)(batch, id, COMMITTED), timestamp=timestamp)


@with_our_errors
def add_erasure(batch: Batch, id: bytes) -> None:
    """Have the batch that releases a transaction's lock also erase its condition, and free the slot."""
    write_agreed_note(batch, CONDITIONS, id, b"")
    write_agreed_note(batch, CONDITIONS, SLOT, b"")
