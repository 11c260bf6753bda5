"""A view of the database that includes changes which are prepared, but not yet written.

While patches are prepared (`prepare.py`), each must see the changes of those before it. A `PreparedView` is a layer of
such changes over the database, or over another view: each request has its own, above that of its group. A view also
records the documents read through it (`rested_on`), so that the write can expect their change vectors.

All reads of one patch come from one snapshot. The writer never checks a script that writes nothing or that throws, and
such a script must still not see half of a transaction.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Protocol

from pynori_core.base import EngineError
from pynori_core.documents import Batch, CommandResult, DocumentSnapshot, StoredDocument, key_of

from pynori.documents.admission import WriteAdmission
from pynori.documents.deleted_prefixes import DeletedPrefixes
from pynori.documents.extension_lists import CARRIES, AddedNames, has_final_lists, list_members
from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.locks import Locks
from pynori.documents.other_shards import DeferredReads, Neighbours
from pynori.documents.patch import CheckCommand, overlaid
from pynori.documents.precedence import PrecedenceQueue
from pynori.errors import DocumentConflict, InvalidArgument, PynoriError, WrongShard, from_engine
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.time.clock import SystemClock, wire_time


class PreparedDatabase(Protocol):
    """The part of a database that preparing uses."""

    id: str
    name: str
    node_tag: str
    id_separator: str
    neighbours: Neighbours | None
    locks: Locks
    precedence: PrecedenceQueue
    admission: WriteAdmission
    read_barrier: Callable[[], Awaitable[None]] | None  # of a strong database
    claim_turn: Callable[[int], Awaitable[None]] | None
    may_become_strong: bool

    @property
    def last_etag(self) -> int: ...
    def get(self, id: str) -> StoredDocument | None: ...
    def head(self, id: str) -> StoredDocument | None: ...
    def snapshot(self) -> DocumentSnapshot: ...
    def submit(self, batch: Batch, skips_validation: bool = False) -> asyncio.Future[list[CommandResult]]: ...
    def finish_writes(self) -> asyncio.Future[list[CommandResult]]: ...


def is_large_document(database: PreparedDatabase, id: str) -> bool:
    """Return whether a document is so large that reading it belongs in a thread. Errors are left to that read."""
    try:
        head = database.head(id)
    except PynoriError:
        return False
    return head is not None and head.size_bytes > LOOP_BODY_SIZE_BYTES_MAX


@dataclass(slots=True)
class ViewedDocument:
    """A document as a view shows it."""

    json: bytes
    change_vector: str | None  # None: it was changed by what is being prepared, and has none yet
    last_modified: str
    collection: str
    id: str
    lacks_metadata: bool = False  # `json` is the body of a put, without what the writer will add


class PreparedView:
    """The database with changes that are not written yet."""

    __slots__ = (
        "_added_names",
        "_below",
        "_changed",
        "_extensions",
        "_prefixes",
        "_snapshot",
        "_unchecked",
        "counter_reads",
        "extension_reads",
        "foreign",
        "missed_unwritten",
        "rested_on",
        "saw_unwritten",
        "seen_counters",
    )

    def __init__(self, below: PreparedView | None = None) -> None:
        self._snapshot: DocumentSnapshot | None = None
        self._below = below
        self.foreign: DeferredReads | None = None  # what it has read from other shards, if there are any
        self._changed: dict[bytes, ViewedDocument | None] = {}  # by the key of the id; None: deleted
        self._prefixes = DeletedPrefixes()  # a document that these cover is deleted, whatever `_changed` has
        # The commands on each document's extensions, by its key. A None among them means that it was deleted there.
        self._extensions: dict[bytes, list[ExtensionCommand | None]] = {}
        # By document key: the names to which these commands add. None: they may change its lists in another way.
        self._added_names: dict[bytes, AddedNames | None] = {}
        # The id and the change vector of each document that was read from the database, by key. "" means it was
        # missing.
        self.rested_on: dict[bytes, tuple[str, str]] = {}
        self._unchecked: dict[bytes, tuple[str, str]] = {}  # those of them that `take_checks` has not dealt with
        # By document key and lower-case name: the counter values that scripts have read, until they have a guard.
        self.seen_counters: dict[bytes, dict[str, int | None]] = {}
        self.counter_reads: dict[str, int] = {}  # by id: the last etag of the snapshot of the first such read
        self.extension_reads: dict[tuple[str, Kind], int] = {}  # the same for other reads, by id and kind of row
        self.saw_unwritten = False  # a document was read with the unwritten changes of other requests
        # Extensions, or a document's lists of them or its version, were read without the changes of other requests.
        self.missed_unwritten = False

    def reading(self, snapshot: DocumentSnapshot) -> closing[DocumentSnapshot]:
        """Return a context in which the view reads from this snapshot. The snapshot is closed at its end."""
        self._snapshot = snapshot
        if self.foreign is not None:
            snapshot.elsewhere = self.foreign.read
        return closing(snapshot)

    @property
    def snapshot(self) -> DocumentSnapshot:
        assert self._snapshot is not None
        return self._snapshot

    @property
    def changed_count(self) -> int:
        """The number of documents that this view changes."""
        return len(self._changed)

    def find(self, id: str) -> ViewedDocument | None:
        """Return a document with all prepared changes, or None. A read from the database is recorded in `rested_on`."""
        id_key = key(id)
        view: PreparedView | None = self
        while view is not None:
            if view._prefixes.covers(id_key):
                self.saw_unwritten |= view is not self
                self._refuse_conflict(id)
                return None
            if id_key in view._changed:
                if view is not self:
                    self.saw_unwritten = True
                    self.missed_unwritten |= not view._has_final_lists(self.snapshot, id)
                return view._changed[id_key]
            view = view._below
        try:
            stored = self.snapshot.get(id, conflict_raises=True)
        except EngineError as error:
            raise from_engine(error) from error
        is_known = self.foreign is None or not self.foreign.lacks(id)
        if is_known and can_be_stored(id) and id_key not in self.rested_on:
            self.rested_on[id_key] = (id, "" if stored is None else stored.change_vector)
            self._unchecked[id_key] = self.rested_on[id_key]
        if stored is None:
            return None
        return ViewedDocument(stored.json, stored.change_vector, stored.last_modified, stored.collection, stored.id)

    def find_for_script(self, id: str) -> ViewedDocument | None:
        """Return a document, or None if it is missing or the id is invalid."""
        try:
            return self.find(id)
        except DocumentConflict, WrongShard:
            raise  # Returning None would tell the script that the document does not exist.
        except EngineError, PynoriError:
            return None  # The id is invalid.

    def load(self, id: str) -> bytes | None:
        """Return the JSON of a document for a script, or None if it is missing or the id is invalid."""
        document = self.find_for_script(id)
        return None if document is None else self.json_for_script(document)

    def json_for_script(self, document: ViewedDocument) -> bytes:
        """Return the JSON of a document. One that is being put gets its id, the time, and the lists that it inherits.

        It has no change vector: a write that expected the replaced one would always fail. Raises EngineError.
        """
        if not document.lacks_metadata:
            return document.json
        replaced = None if None in self.extensions_of(document.id) else self.snapshot.get(document.id)
        now = wire_time(SystemClock().now())
        if replaced is None:
            return overlaid(document.json, document.id, "", "", now, None)
        lists = list_members(replaced.json) if CARRIES.search(replaced.flags) else None
        return overlaid(document.json, document.id, "", replaced.flags, now, lists)

    def expected(self, id: str) -> str | None:
        """Return the change vector that the next write of a document must expect.

        Return None if the document was not read, or if a check or an earlier write already covers it.
        """
        rested = self._unchecked.get(key(id))
        return None if rested is None or self._is_changed(key(id)) else rested[1]

    def change(self, id: str, body: bytes | None, *, has_metadata: bool = False) -> None:
        """Record a document's new body, or its deletion for None. `has_metadata`: the body derives from the stored
        JSON.
        """
        id_key = key(id)
        if body is None or self._is_deleted_by_prefix(id_key):
            self._extensions[id_key] = [None]
            self._added_names[id_key] = None
        self._changed[id_key] = None if body is None else ViewedDocument(body, None, "", "", id, not has_metadata)
        self._prefixes.note_write(id_key)

    def changes(self, id: str) -> bool:
        """Return whether this view, and not only one below it, changes a document or its extensions."""
        return key(id) in self._changed

    def has_unwritten_version(self, id: str) -> bool:
        """Return whether another request has changed a document, which will get a change vector that nobody knows."""
        return self._below is not None and self._below._is_changed(key(id))

    def delete_prefix(self, prefix: str) -> None:
        """Note that all documents whose ids begin with a prefix are deleted."""
        self._prefixes.add(key(prefix))

    def extend(self, command: ExtensionCommand) -> CheckCommand | None:
        """Note a command on a document's extensions, and return the check that has to precede it, if any.

        The command may give the document a new change vector, so no later write can state the one that was read.
        Patches of the same request still see that one, which the check guards.
        """
        document, expected = self.find(command.id), self.expected(command.id)
        self._changed[key(command.id)] = document
        self._extensions.setdefault(key(command.id), []).append(command)
        names = None if command.adds_to is None else {(command.kind, name) for name in command.adds_to}
        self._add_names(key(command.id), names)
        return None if expected is None else CheckCommand(command.id, expected)

    def extensions_of(self, id: str) -> list[ExtensionCommand | None]:
        """Return the prepared commands on a document's extensions, in order. None stands for its deletion."""
        if self._prefixes.covers(key(id)):
            return [None]
        below = [] if self._below is None else self._below.extensions_of(id)
        return below + self._extensions.get(key(id), [])

    def note_stored_read(self, id: str) -> None:
        """Note that a document's extensions are read from the database, and so without other requests' changes."""
        self.find_for_script(id)
        self.missed_unwritten |= self._below is not None and bool(self._below.extensions_of(id))

    def take_checks(self) -> list[CheckCommand]:
        """Return checks for the documents that were read since the last call, and are not written."""
        unchecked = self._unchecked
        self._unchecked = {}
        return [CheckCommand(id, vector) for id_key, (id, vector) in unchecked.items() if id_key not in self._changed]

    def meets(self, other: PreparedView) -> bool:
        """Whether the other view has read or changed something that this view changes."""
        changed = self._changed.keys()
        return not (changed.isdisjoint(other.rested_on) and changed.isdisjoint(other._changed))

    def merge(self, above: PreparedView) -> None:
        """Take over the changes of a view above this one."""
        self._changed.update(above._changed)
        self._prefixes.merge(above._prefixes, above._changed)
        for id_key, commands in above._extensions.items():
            self._extensions.setdefault(id_key, []).extend(commands)
            if (document := self._changed[id_key]) is not None:
                self._changed[id_key] = replace(document, change_vector=None)
        for id_key, names in above._added_names.items():
            self._add_names(id_key, names)

    def _add_names(self, id_key: bytes, names: AddedNames | None) -> None:
        known = self._added_names.get(id_key, set())
        self._added_names[id_key] = None if known is None or names is None else known | names

    def _has_final_lists(self, snapshot: DocumentSnapshot, id: str) -> bool:
        """Return whether a document that this view has changed lists the extensions that it will have when written."""
        document = self._changed[key(id)]
        if document is None:
            return True
        added = self._added_names.get(key(id), set())
        return added is not None and has_final_lists(snapshot, id, document.json, added)

    def _refuse_conflict(self, id: str) -> None:
        """Raise DocumentConflict if a document is in conflict, for a deletion by prefix leaves such a document."""
        if self._is_changed(key(id)):
            return
        try:
            self.snapshot.head(id, conflict_raises=True)
        except EngineError as error:
            raise from_engine(error) from error

    def _is_deleted_by_prefix(self, id_key: bytes) -> bool:
        if self._prefixes.covers(id_key):
            return True
        return id_key not in self._changed and self._below is not None and self._below._is_deleted_by_prefix(id_key)

    def _is_changed(self, id_key: bytes) -> bool:
        return id_key in self._changed or (self._below is not None and self._below._is_changed(id_key))


def key(id: str) -> bytes:
    """The key by which the database finds an id. Raises InvalidArgument."""
    try:
        return key_of(id)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None


def can_be_stored(id: str) -> bool:
    """Whether a document can have exactly this id. Otherwise the server completes it."""
    return bool(id) and id[-1] not in "/|"
