"""Deletes the documents that have expired, by the schedule that the writer keeps (`EXPIRY.md`).

**Invariant:** before a database serves a call of `pynori.open`, it has deleted what had expired when the call began.
That step is called *settling*. Nothing after it needs a rule for expiry, since a deletion is an ordinary write.
If a document cannot be deleted, each call that may meet it is refused.

A document with `@ttl` expires in any database. Another one with `@expires` does only if expiration is *configured*.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from contextlib import closing
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore, StoredDocument
from pynori_core.values import NEVER_DUE, ScheduleReader, due_documents, schedule_fill_batch

from pynori import limits
from pynori.documents.kinds import Flag
from pynori.errors import (
    Conflict,
    DocumentLocked,
    LimitExceeded,
    PynoriError,
    ShardUnavailable,
    StorageFailed,
    WritesStopped,
    with_our_errors,
)
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.clock import Clock, wire_ticks

if TYPE_CHECKING:
    from pynori.documents.revisions import RevisionRules

_CONFLICTS_MAX: Final = 100  # in a row; each means that someone else has written a document that is due
_OBSTACLES_MAX: Final = 10_000  # that are remembered
_TICKS_PER_MS: Final = 10_000
_SIZE_ADVICE: Final = "Delete the revisions of that document"
_STORAGE_ADVICE: Final = "Make the database writable again, or open its folder with read_only=True"
Spares = Callable[[StoredDocument], bool]  # says whether to leave a document that is due
Meets = Callable[[StoredDocument], bool]  # says whether a call may find or change a document


def spares_none(head: StoredDocument) -> bool:
    return False


def meets_any(head: StoredDocument) -> bool:
    return True


class Deleter(NamedTuple):
    """How a host writes. `delete` gets a batch, and the documents that it deletes."""

    delete: Callable[[Batch, list[StoredDocument]], Awaitable[object]]
    fill: Callable[[Batch], Awaitable[object]]  # writes a batch that concerns only this instance


class _Pass(NamedTuple):
    """One pass over the documents that are due."""

    deleter: Deleter
    is_spared: Spares
    meets: Meets


class Expiry:
    """The expiry of one database's documents. Any thread may use it."""

    def __init__(self, store: DocumentStore, name: str) -> None:
        self.is_configured = False  # The host sets it.
        self.revision_rules: RevisionRules | None = None  # likewise
        self._store = store
        self._name = name
        self._schedule = ScheduleReader(store)
        # The errors with which the deletions of some versions have failed, by their change vectors.
        self._obstacles: LruCache[str, type[Exception]] = LruCache(_OBSTACLES_MAX)

    def has_ttl(self) -> bool:
        """Return whether some document has `@ttl`. Like the next three methods, it raises the engine's errors."""
        return self._schedule.first_ticks(False) != NEVER_DUE

    def is_possible(self) -> bool:
        """Return whether some document may ever expire."""
        return self._schedule.first_ticks(self.is_configured) != NEVER_DUE

    def is_due(self, clock: Clock) -> bool:
        """Return whether there is anything to settle. Every call asks this, so it reads no page after the first."""
        ticks = self._schedule.first_ticks(self.is_configured)
        return ticks != NEVER_DUE and ticks <= wire_ticks(clock.now())

    def ms_until_due(self, clock: Clock) -> int | None:
        """Return how long it is until the first document expires, rounded down, or None if none ever does."""
        ticks = self._schedule.first_ticks(self.is_configured)
        return None if ticks == NEVER_DUE else max(0, ticks - wire_ticks(clock.now())) // _TICKS_PER_MS

    def is_obstacle(self, head: StoredDocument) -> bool:
        """Return whether the deletion of this version has failed before, because it was locked or too large."""
        return self._obstacles.get(head.change_vector) is not None

    async def settle(
        self, now: datetime, deleter: Deleter, spares: Spares = spares_none, meets: Meets = meets_any
    ) -> None:
        """Delete all that has expired, or raise the error that keeps a document which the call `meets`.

        A call does not try again to delete a document that it cannot meet, so it does not wait for that one's lock.
        """

        def is_spared(head: StoredDocument) -> bool:
            return spares(head) or (self.is_obstacle(head) and not meets(head))

        try:
            await self._delete_due(now, _Pass(deleter, is_spared, meets), self.is_configured, sys.maxsize)
        except (StorageFailed, WritesStopped) as error:
            raise _refusal("an expired document", error, _STORAGE_ADVICE) from error

    async def sweep(self, now: datetime, deleter: Deleter, is_configured: bool, count_max: int = sys.maxsize) -> int:
        """Delete up to `count_max` documents that have expired, in the background, and return their number."""

        def is_spared(head: StoredDocument) -> bool:
            return self._obstacles.get(head.change_vector) is LimitExceeded

        return await self._delete_due(now, _Pass(deleter, is_spared, lambda head: False), is_configured, count_max)

    async def _delete_due(self, now: datetime, run: _Pass, is_configured: bool, count_max: int) -> int:
        count = await self._delete_section(True, wire_ticks(now), run, count_max)
        if not is_configured:
            return count
        while with_our_errors(self._schedule.needs_fill)():
            await run.deleter.fill(schedule_fill_batch())
        return count + await self._delete_section(False, wire_ticks(now), run, count_max - count)

    async def _delete_section(self, by_ttl: bool, ticks: int, run: _Pass, count_max: int) -> int:
        """Delete the documents of one kind, the earliest first. Smaller batches get past one that is refused."""
        count = conflict_count = 0
        place = b""
        step = limits.TIME_RULE_DOCUMENTS_STEP
        while count < count_max and (due := self._read_due(by_ttl, place, ticks, min(step, count_max - count))):
            heads = [head for _, head in due if not run.is_spared(head)]
            try:
                if heads:
                    await self._delete(heads, run.deleter)
            except (DocumentLocked, LimitExceeded, ShardUnavailable) as error:
                if len(heads) > 1:
                    step = len(due) // 2
                    continue
                self._meet_obstacle(heads[0], error, run.meets)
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

    async def _delete(self, heads: list[StoredDocument], deleter: Deleter) -> None:
        """Delete some documents. A single one that exceeds a strong commit first loses its extensions, in parts."""
        try:
            await deleter.delete(_deletions_of(heads), heads)
        except LimitExceeded:
            if len(heads) > 1:
                raise
            from pynori.documents.expiry_steps import delete_extensions  # slow to import

            bare = await delete_extensions(
                self._store, heads[0], self.revision_rules, lambda batch: deleter.delete(batch, [])
            )
            if bare is None:
                raise
            await deleter.delete(_deletions_of([bare]), [bare])

    @with_our_errors
    def _read_due(self, by_ttl: bool, place: bytes, ticks: int, count: int) -> list[tuple[bytes, StoredDocument]]:
        with closing(DocumentSnapshot(self._store)) as snapshot:
            return due_documents(snapshot, by_ttl, place, ticks, count)

    def _meet_obstacle(self, head: StoredDocument, error: PynoriError, meets: Meets) -> None:
        """Remember a document that is locked or too large to delete, and refuse the call if that `meets` it."""
        from pynori.runtime.reporting import log  # slow to import

        is_too_large = isinstance(error, LimitExceeded)
        refusal = _refusal(f"the expired document '{head.id}'", error, _SIZE_ADVICE if is_too_large else "")
        if is_too_large and self._obstacles.get(head.change_vector) is None:
            log.warn("expiration", refusal.message, db=self._name)
        self._obstacles.put(head.change_vector, LimitExceeded if is_too_large else DocumentLocked, 1)
        if meets(head):
            raise refusal from error


def _refusal(subject: str, cause: PynoriError, advice: str) -> PynoriError:
    """Return an error of the class of `cause` that says why a call, which may be only a read, had to write."""
    message = f"{subject} has to be deleted before a call can run, and that failed: {cause.message.rstrip('.')}."
    return type(cause)(f"{message} {advice}." if advice else message)


@with_our_errors
def _deletions_of(heads: list[StoredDocument]) -> Batch:
    """Each expects its version, and has the flag by which it loses against a renewal on another instance."""
    batch = Batch()
    batch.flags = Flag.EXPIRED
    for head in heads:
        batch.delete(head.id, head.change_vector)
    return batch
