"""Expiration, refresh and archival, which delete, rewrite or archive a document at a date given in its metadata.

A periodic *sweep* applies one of these three *rules*. For expiration, the writer keeps a schedule (`expiry.py`). For
the others, the sweep first reads the documents that have changed since the last one, and writes a *note* for each that
has a due date. Notes are internal rows that are sorted by that date. The sweep then reads the notes that are due, and
applies the rule to their documents.

A note is only a hint. The document's current metadata decides, and the write expects the change vector that was read,
so a document whose date was postponed stays.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing
from datetime import UTC, datetime

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import Batch, DocumentSnapshot, StoredDocument, key_of

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.expiry import Deleter
from pynori.documents.kinds import Flag, Kind, note_command
from pynori.documents.stream import readers
from pynori.documents.stream.follower import StoredFollower
from pynori.errors import Conflict, LimitExceeded, ShardUnavailable, with_our_errors
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import wire_ticks
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.upgrade.documents import expiry_note_deletions

TICKS_SIZE_BYTES = 8  # a note's name is its due date in so many bytes, and then the document's key
DAY = re.compile(r"\d{4}-\d\d-\d\d")
EMPTY_FRACTION = re.compile(r"\.(?!\d)")
Applied = Callable[[list[StoredDocument]], Awaitable[None]]
_properties_of = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class TimeRule(msgspec.Struct, frozen=True):
    """One of the three rules."""

    name: str  # as in URL paths
    moment_property: str  # the property of a document's metadata that holds the due date
    record_field: str  # the field of the database record that holds the rule's configuration
    interval_field: str  # the field of that configuration with the seconds between two sweeps

    @property
    def notes_id(self) -> str:
        """The id of its notes, and the name of its position in the item stream."""
        return f"due/{self.name}"

    def is_enabled_in(self, record: Mapping[str, object]) -> bool:
        """Return whether a database's record, or a part of it that has this rule's field, enables the rule."""
        configuration = record.get(self.record_field)
        return isinstance(configuration, Mapping) and not configuration.get("Disabled")


EXPIRATION = TimeRule("expiration", "@expires", "Expiration", "DeleteFrequencyInSec")
REFRESH = TimeRule("refresh", "@refresh", "Refresh", "RefreshFrequencyInSec")
ARCHIVAL = TimeRule("data-archival", "@archive-at", "DataArchival", "ArchiveFrequencyInSec")
TIME_RULES = (EXPIRATION, REFRESH, ARCHIVAL)


def due_ticks(snapshot: DocumentSnapshot, id: str, rule: TimeRule) -> int | None:
    """Return when a rule is due for a document, in ticks, or None if it never is.

    A timestamp without a zone is in UTC, and a bare date means the start of that day.
    """
    json = snapshot.json(id, True)
    if not isinstance(json, bytes) or rule.moment_property.encode() not in json:
        return None
    try:
        text = msgspec.json.decode(_properties_of(_properties_of(json)["@metadata"])[rule.moment_property], type=str)
    except KeyError, ValueError, msgspec.DecodeError:
        return None
    return ticks_of_due_date(text)


def ticks_of_due_date(text: str) -> int | None:
    """Parse a date into ticks. Return None if the text is not a date."""
    try:
        moment = parse_timestamp(EMPTY_FRACTION.sub("", text))
    except ValueError:
        return None
    return max(0, wire_ticks(moment.replace(tzinfo=moment.tzinfo or UTC))) if DAY.match(text) else None


def deleter_of(database: Database, submit: Callable[[Batch], Awaitable[object]], applied: Applied | None) -> Deleter:
    """Return how to delete expired documents on a database's event loop."""

    async def delete(batch: Batch, documents: list[StoredDocument]) -> None:
        await submit(batch)
        if applied is not None and documents:
            await applied(documents)

    return Deleter(delete, lambda batch: database.submit_here(batch, is_accepted=True))


class Sweeper:
    """Applies one rule to one database. Belongs to its event loop, which gets a turn after each step."""

    def __init__(self, database: Database, rule: TimeRule, applied: Applied | None = None) -> None:
        """`applied` is called after each step of expiration, with the documents that it has deleted."""
        self._applied = applied
        self._database = database
        self._rule = rule
        lag_max = limits.TIME_RULE_POSITION_ETAGS
        self._follower = StoredFollower(database, rule.notes_id, lag_max=lag_max, sees_deletions=False)
        self._first_name = b""  # The present sweep has passed over the notes before it, whose documents are locked.

    async def sweep(self, now: datetime, documents_max: int) -> int:
        """Apply the rule to documents that are due, the oldest first; returns their number. Raises: PynoriError."""
        if self._rule is EXPIRATION:
            while len(old_notes := expiry_note_deletions(self._database.store)):
                await self._database.submit_accepted(old_notes)
            deleter = deleter_of(self._database, self._database.submit, self._applied)
            return await self._database.expiry.sweep(now, deleter, is_configured=True, count_max=documents_max)
        async for notes in self._follower.backlog(self._new_notes):
            await self._follower.acknowledge(notes)
        done, step = 0, limits.TIME_RULE_DOCUMENTS_STEP
        self._first_name = b""
        while done < documents_max:
            batch, documents = self._due_batch(wire_ticks(now), min(step, documents_max - done))
            if not len(batch):
                break
            try:
                await self._database.submit(batch, skips_validation=True)  # it changes only metadata
            except Conflict:
                # Somebody has written one of the documents. Smaller batches get past one that is written all the time.
                if step == 1:
                    await self._database.submit(self._due_batch(wire_ticks(now), 1, notes_only=True)[0])
                step = max(1, step // 2)
            except LimitExceeded as error:  # With their revisions and extensions, they exceed a strong commit.
                if step == 1:
                    await self._leave_unchanged(documents[0].id, error, now)
                step = max(1, step // 2)
            except ShardUnavailable:  # A batch over several shards that cannot end has locked one of them.
                if step == 1:
                    self._pass_first_note()
                step = max(1, step // 2)
            else:
                done += len(documents)
                step = min(2 * step, limits.TIME_RULE_DOCUMENTS_STEP)
        return done

    @with_our_errors
    def _pass_first_note(self) -> None:
        """Leave the first due note to the next sweep."""
        with closing(self._database.snapshot()) as snapshot:
            for note in snapshot.extensions(Kind.NOTE, self._rule.notes_id, first=self._first_name, count=1):
                self._first_name = note.name + b"\0"

    async def _leave_unchanged(self, id: str, error: LimitExceeded, now: datetime) -> None:
        """Drop the first due note, so that its document does not hold up the others."""
        log.warn(self._rule.name, f"document '{id}' is left unchanged: {error}", db=self._database.name)
        await self._database.submit(self._due_batch(wire_ticks(now), 1, notes_only=True)[0])

    def _new_notes(self, snapshot: DocumentSnapshot, etag: int) -> tuple[Batch, int]:
        """The notes for the next documents of the item stream, and the etag up to which they reach."""
        batch = Batch()
        heads, etag = readers.heads(snapshot, etag, limits.TIME_RULE_DOCUMENTS_STEP)
        for head in heads:
            if (ticks := due_ticks(snapshot, head.id, self._rule)) is not None:
                name = ticks.to_bytes(TICKS_SIZE_BYTES, "big") + key_of(head.id)
                note_command(self._rule.notes_id, name, head.id.encode()).add(batch)
        return batch, etag

    @with_our_errors
    def _due_batch(self, now_ticks: int, count: int, notes_only: bool = False) -> tuple[Batch, list[StoredDocument]]:
        """Return a batch that applies the rule for up to `count` due notes and removes them, and its documents.

        notes_only: only remove the notes. That is for a document that was just written, which the next sweep notes
        again.
        """
        batch, changed = Batch(), dict[bytes, StoredDocument]()
        last = (now_ticks + 1).to_bytes(TICKS_SIZE_BYTES, "big")
        with closing(self._database.snapshot()) as snapshot:
            notes = snapshot.extensions(Kind.NOTE, self._rule.notes_id, first=self._first_name, last=last, count=count)
            for note in notes:
                id, key = note.body.decode(), note.name[TICKS_SIZE_BYTES:]
                ticks = None if notes_only or key in changed else due_ticks(snapshot, id, self._rule)
                if ticks is not None and ticks <= now_ticks:
                    try:
                        changed[key] = self._apply(batch, snapshot, id)
                    except EngineError as error:
                        if len(batch):
                            break  # perhaps the batch is full: the document begins the next one
                        log.warn(self._rule.name, f"document '{id}' is left unchanged: {error}", db=self._database.name)
                note_command(note.id, note.name, b"").add(batch)
                if batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX:
                    break
        return batch, list(changed.values())

    def _apply(self, batch: Batch, snapshot: DocumentSnapshot, id: str) -> StoredDocument:
        """Add to a batch the write by which the rule changes a document, and return the document as it was."""
        stored = snapshot.get(id)
        assert stored is not None
        properties = _properties_of(stored.json)
        metadata = _properties_of(properties["@metadata"])
        del metadata[self._rule.moment_property]
        if self._rule is ARCHIVAL:
            metadata["@archived"] = msgspec.Raw(b"true")
            batch.flags = Flag.ARCHIVED
        batch.put(stored.id, msgspec.json.encode({**properties, "@metadata": metadata}), stored.change_vector)
        return stored


def archived_rule_in(settings: Mapping[str, str | None], name: str) -> str | None:
    """Return the `ArchivedDataProcessingBehavior` that the setting of a lower-case name asks for, if it names one."""
    values = {to_lower(str(value).strip()) for key, value in settings.items() if to_lower(key) == name}
    rules = ("ExcludeArchived", "IncludeArchived", "ArchivedOnly")
    return next((rule for rule in rules if to_lower(rule) in values), None)
