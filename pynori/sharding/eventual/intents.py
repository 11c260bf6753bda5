"""The participant's side of a batch over several shards: it prepares a part, and later applies or drops it.

A *part* is the commands of the batch for one shard, and a prepared part is an *intent*. To prepare a part, the
participant locks its documents, has the writer execute it and roll it back as a trial, and stores it in a note, which
is a row that is not replicated. The part can then be applied whatever happens next, even after a restart.

The coordinator (`commit.py`) normally ends an intent by telling the participant to apply or drop it. If it does not do
so soon, the participant asks for the decision (`decisions.py`). DESIGN.md has the reasons, and PROTOCOL.md the calls
and the notes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pynori_core.documents import Batch

from pynori.documents.database import Database
from pynori.documents.locks import Lock, Locks
from pynori.documents.trial import try_batch
from pynori.errors import PartLocked, PynoriError, ShardMoved, Unavailable
from pynori.runtime.threadsafe.cache import LruCache
from pynori.sharding.contents import copy_contents
from pynori.sharding.eventual.decisions import Outcome, find_decision
from pynori.sharding.eventual.held_parts import HeldPart, HeldParts, StoredPart
from pynori.sharding.shards import Instance, Shards

RESULTS_KEPT: Final = 256  # The number of entries that a node keeps in its `LateResults`.

# The results of intents that were applied before their coordinators asked, by the ids of the group and the transaction.
# They belong to the node, because an instance may be opened again while its coordinator waits.
LateResults = LruCache[tuple[str, bytes], list[bytes]]


class Intents(HeldParts):
    """The intents of one instance. Belongs to its event loop."""

    notes_id = "sharding/intents"

    def __init__(self, database: Database, own: Instance, locks: Locks, shards: Shards, results: LateResults) -> None:
        super().__init__(database, own, locks, shards)
        self._results = results

    async def prepare(self, stored: StoredPart, batch: Batch, lock: Lock) -> None:
        """Turn a part into an intent. `batch` has the part's commands, and `lock` covers its documents.

        Raises PartLocked if one of them is locked, or the error with which the writer refuses the part.
        """
        if self._locks.blocker_of(lock) is not None:
            raise PartLocked("another batch over several shards has locked a document")
        intent = self._add(stored, lock)
        async with intent.turn:
            try:
                coordinator = stored.transaction.coordinator
                await copy_contents(self._database, self._shards, coordinator, stored.part.contents())
                await self._try_and_store(intent, batch)
            except PynoriError as error:
                with suppress(PynoriError):  # If this fails, the intent stays until it is found to be aborted.
                    await self._drop(intent)
                if isinstance(error, Unavailable):  # the coordinator must not try another instance under this id
                    raise ShardMoved(error.message) from error
                raise

    async def _try_and_store(self, intent: HeldPart, trial: Batch) -> None:
        """Have the writer execute a part and roll it back, and store the intent. The two share one commit.

        The `sleep(0)` lets the task of the trial start, so that the trial is submitted before the note.
        """
        note = await self._note_batch(intent)
        trial_result = asyncio.ensure_future(try_batch(self._database, trial))
        await asyncio.sleep(0)
        try:
            await self._database.submit_here(note)
        finally:
            await trial_result

    async def apply(self, id: bytes, timestamp: int) -> list[bytes] | None:
        """Write an intent whose batch is committed, and return the records of its results.

        If it has already been written, return the results that were kept, or None if they are no longer known.
        """
        if (intent := self._held.get(id)) is not None:
            async with intent.turn:
                if id in self._held:
                    return await self._write(intent, timestamp)
        return self._results.get((self._own.group_id, id))

    async def _resolve(self, intent: HeldPart) -> None:
        decision, timestamp = await find_decision(self._shards, intent.stored.transaction)
        if decision is Outcome.ABORTED:
            await self.drop(intent.id)
        elif decision is Outcome.GIVEN_UP:
            await self._give_up(intent)
        elif decision is Outcome.COMMITTED and (records := await self._write_late(intent, timestamp)) is not None:
            self._results.put((self._own.group_id, intent.id), records)
