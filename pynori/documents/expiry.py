"""Deletes the documents that have expired, by the schedule that the writer keeps (`EXPIRY.md`).

**Invariant:** before a database serves a call of `pynori.open`, it has deleted what had expired when the call began.
That step is called *settling*. Nothing after it needs a rule for expiry, since a deletion is an ordinary write.

A document with `@ttl` expires in any database. Another one with `@expires` does only if expiration is *configured*.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from contextlib import closing
from datetime import datetime
from typing import Final, NamedTuple

from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore, StoredDocument
from pynori_core.values import NEVER_DUE, ScheduleReader, due_documents, schedule_fill_batch

from pynori import limits
from pynori.documents.kinds import Flag
from pynori.errors import Conflict, DocumentLocked, LimitExceeded, ShardUnavailable, with_our_errors
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.clock import Clock, wire_ticks

_CONFLICTS_MAX: Final = 100  # in a row; each means that someone else has written a document that is due
_OBSTACLES_MAX: Final = 10_000  # that are remembered
Spares = Callable[[StoredDocument], bool]  # says whether to leave a document that is due


class Deleter(NamedTuple):
    """How a host writes. `delete` gets a batch, and the documents that it deletes."""

    delete: Callable[[Batch, list[StoredDocument]], Awaitable[object]]
    fill: Callable[[Batch], Awaitable[object]]  # writes a batch that concerns only this instance


class Expiry:
    """The expiry of one database's documents. Any thread may use it."""

    def __init__(self, store: DocumentStore, name: str) -> None:
        self.is_configured = False  # The host sets it.
        self._store = store
        self._name = name
        self._schedule = ScheduleReader(store)
        # The errors with which the deletions of some versions have failed, by their change vectors.
        self._obstacles: LruCache[str, type[Exception]] = LruCache(_OBSTACLES_MAX)

    def has_ttl(self) -> bool:
        """Return whether some document has `@ttl`. Like the next two methods, it raises the engine's errors."""
        return self._schedule.first_ticks(False) != NEVER_DUE

    def is_possible(self) -> bool:
        """Return whether some document may ever expire."""
        return self._schedule.first_ticks(self.is_configured) != NEVER_DUE

    def is_due(self, clock: Clock) -> bool:
        """Return whether there is anything to settle. Every call asks this, so it reads no page after the first."""
        ticks = self._schedule.first_ticks(self.is_configured)
        return ticks != NEVER_DUE and ticks <= wire_ticks(clock.now())

    async def settle(self, now: datetime, deleter: Deleter, spares: Spares = lambda head: False) -> None:
        """Delete all that has expired. No call waits for a document that an earlier one has found locked for long."""

        def is_spared(head: StoredDocument) -> bool:
            return spares(head) or self._obstacles.get(head.change_vector) is not None

        await self._delete_due(now, deleter, self.is_configured, sys.maxsize, is_spared)

    async def sweep(self, now: datetime, deleter: Deleter, is_configured: bool, count_max: int = sys.maxsize) -> int:
        """Delete up to `count_max` documents that have expired, in the background, and return their number."""

        def is_spared(head: StoredDocument) -> bool:
            return self._obstacles.get(head.change_vector) is LimitExceeded

        return await self._delete_due(now, deleter, is_configured, count_max, is_spared)

    async def _delete_due(
        self, now: datetime, deleter: Deleter, is_configured: bool, count_max: int, is_spared: Spares
    ) -> int:
        count = await self._delete_section(True, wire_ticks(now), deleter, count_max, is_spared)
        if not is_configured:
            return count
        while with_our_errors(self._schedule.needs_fill)():
            await deleter.fill(schedule_fill_batch())
        return count + await self._delete_section(False, wire_ticks(now), deleter, count_max - count, is_spared)

    async def _delete_section(
        self, by_ttl: bool, ticks: int, deleter: Deleter, count_max: int, is_spared: Spares
    ) -> int:
        """Delete the documents of one kind, the earliest first. Smaller batches get past one that is refused."""
        count = conflict_count = 0
        place = b""
        step = limits.TIME_RULE_DOCUMENTS_STEP
        while count < count_max and (due := self._read_due(by_ttl, place, ticks, min(step, count_max - count))):
            heads = [head for _, head in due if not is_spared(head)]
            try:
                if heads:
                    await deleter.delete(_deletions_of(heads), heads)
            except (DocumentLocked, LimitExceeded, ShardUnavailable) as error:
                if len(due) > 1:
                    step = len(due) // 2
                    continue
                self._note_obstacle(heads[0], error)
            except Conflict:
                conflict_count += 1
                if conflict_count == _CONFLICTS_MAX:
                    raise
                step = max(1, len(due) // 2)
                continue
            else:
                count += len(heads)
                step = min(2 * step, limits.TIME_RULE_DOCUMENTS_STEP)
            conflict_count = 0
            place = due[-1][0]
        return count

    @with_our_errors
    def _read_due(self, by_ttl: bool, place: bytes, ticks: int, count: int) -> list[tuple[bytes, StoredDocument]]:
        with closing(DocumentSnapshot(self._store)) as snapshot:
            return due_documents(snapshot, by_ttl, place, ticks, count)

    def _note_obstacle(self, head: StoredDocument, error: Exception) -> None:
        """Remember a document that is locked, or that exceeds a strong commit with its revisions and extensions."""
        from pynori.runtime.reporting import log  # slow to import

        is_final = isinstance(error, LimitExceeded)
        self._obstacles.put(head.change_vector, LimitExceeded if is_final else DocumentLocked, 1)
        if is_final:
            log.warn("expiration", f"document '{head.id}' is left unchanged: {error}", db=self._name)


@with_our_errors
def _deletions_of(heads: list[StoredDocument]) -> Batch:
    """Each expects its version, and has the flag by which it loses against a renewal on another instance."""
    batch = Batch()
    batch.flags = Flag.EXPIRED
    for head in heads:
        batch.delete(head.id, head.change_vector)
    return batch
