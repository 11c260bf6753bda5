"""The identity map of one step: what it has read, and what it is going to write.

A *visit* is one call of the function. During a visit each id has one *working copy*. When the visit succeeds, its
copies are encoded, and the next visit decodes them again. So a visit finds exactly what it would find if all earlier
ones had been committed, and the boundaries of steps cannot affect the result.

A document that a visit creates further on in the migrated collection gets a *mark*, which is a small document in the
same transaction. A marked document is not visited, even if the keys are listed again after a crash.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from hashlib import sha256
from typing import Any, Final

import msgspec

from pynori.api.backend import Command, Transaction
from pynori.api.document import (
    METADATA,
    OF_ONE_READ,
    OWN_METADATA,
    Document,
    body_of,
    note_origin,
    replacing_metadata,
    unwritable,
)
from pynori.api.mapping.instances import is_instance
from pynori.api.mapping.shapes import shape_of
from pynori.api.migrations.class_marks import MarkWriter
from pynori.api.migrations.freezing import Freezer, make_freezable
from pynori.api.migrations.lost_marks import StoredMarks
from pynori.api.migrations.numbers import plain_floats
from pynori.api.migrations.puts import EXTENSIONS, Puts
from pynori.api.migrations.sources import Source
from pynori.api.names import folded
from pynori.api.records import ReceivedDocument, Stored
from pynori.api.spellings import with_stored_numbers
from pynori.api.untyped import encode
from pynori.api.values import decode_with_texts, to_json
from pynori.documents.collection_names import MIGRATIONS
from pynori.errors import InvalidArgument
from pynori.runtime.reporting.callers import warn_caller

MARKS_PREFIX: Final = "@migration-marks/"
_MARK: Final = body_of({}, MIGRATIONS)
_NOT_STORED_AGAIN: Final = OWN_METADATA + OF_ONE_READ


class Copy(msgspec.Struct, gc=False):
    """The working copy of one id."""

    id: str
    collection: str = ""
    document: Document | None = None
    baseline: bytes | None = None  # its encoding at the start of the visit
    handed_out: bytes | None = None  # its encoding when `step.get` first returned it
    is_created: bool = False  # by `put` or `move`
    was_deleted: bool = False  # This ends its extensions, even if the id gets a document again.


class Change(msgspec.Struct, gc=False):
    """The new state of one id."""

    id: str
    collection: str
    body: bytes | None
    was_deleted: bool = False


class Move(msgspec.Struct, gc=False):
    """A move of a document to another collection."""

    id: str
    collection: str
    new_id: str
    new_collection: str


class Workspace:
    """One attempt at a step. `marks` is the token in the ids of marks, and `has_marks` says whether any may exist."""

    def __init__(self, source: Source, collection: str, marks: str, has_marks: bool) -> None:
        self.source = source
        self.has_marks = has_marks
        self.state_prefix = f"{MARKS_PREFIX}{marks}/state/"
        self.stored: dict[str, Stored | None] = {}  # by key, as are the next two
        self.changes: dict[str, Change] = {}
        self._copies: dict[str, Copy] = {}
        self.moves: list[Move] = []
        self.puts = Puts(partial(_is_current, self._copies))
        self.is_visiting = False
        self.is_lenient = False  # `Collection.migrate` writes fewer class marks, and only warns of lost ones.
        self.mark_writer = MarkWriter(marks_all=True)
        self._class_marks: dict[int, StoredMarks] = {}  # by the `id()` of each document that had marks
        self.freezer: Freezer | None = None  # A function with a step may try to change documents of its earlier calls.
        self.size_bytes = 0  # of the changes, and of the documents that were loaded singly
        self.changed_count = 0
        self.created_count = 0
        self.deleted_count = 0
        self._collection = folded(collection)
        self._marks = marks
        self._prefetched: dict[str, Stored | None] = {}

    def prefetch(self, keys: Sequence[str]) -> None:
        """Load the documents that are going to be visited, in one request."""
        self._prefetched = self.source.load([*keys, *map(self._mark_of, keys)] if self.has_marks else keys)

    def _mark_of(self, key: str) -> str:
        return f"{MARKS_PREFIX}{self._marks}/{sha256(key.encode()).hexdigest()}"

    def read(self, key: str) -> Stored | None:
        """Return the version that the earlier visits have left."""
        if key in self.stored:
            change = self.changes.get(key)
            return self.stored[key] if change is None else version_of(change.id, change.collection, change.body)
        if key in self._prefetched:
            stored = self._prefetched[key]
        else:
            stored = self.source.load([key])[key]
            self.size_bytes += len(key) if stored is None else len(stored.json)
        self.stored[key] = stored
        return stored

    def write_mark(self, id: str, body: bytes | None) -> None:
        """Store or delete an entry of the state, which must have been read."""
        self.changes[id] = Change(id, MIGRATIONS, body, was_deleted=body is None)
        self.size_bytes += len(body or id)
        self.has_marks = True

    def copy_of(self, id: str) -> Copy:
        """Return the one working copy of an id, whether it has a document or not."""
        key = folded(id)
        if key not in self._copies:
            stored = self.read(key)
            self._copies[key] = Copy(id) if stored is None else self._open(stored)
        return self._copies[key]

    def hand_out(self, copy: Copy) -> Document | None:
        """Return the document of a working copy for `step.get`."""
        if copy.document is None:
            return None
        self.puts.hand_out(copy.document, (other.document for other in self._copies.values()))
        if copy.handed_out is None:
            copy.handed_out = self._encode_unsettled(copy.document, copy.collection)
        return copy.document

    def renew(self, copy: Copy) -> Document:
        """Return an empty document with the metadata of a working copy, whose present document stays as it is."""
        document = Document()
        if copy.document is not None and self.freezer is not None:
            document.metadata = decode_with_texts(self._encode_unsettled(copy.document, copy.collection))[METADATA]
            self.freezer.freeze(copy.document)
        return document

    def _encode_unsettled(self, document: Document, collection: str) -> bytes:
        """Return the JSON of a document that may still have instances."""
        settled = Document(self.mark_writer.prepare(document))
        settled.metadata = document.metadata
        return _encode(settled, collection)

    def _open(self, stored: Stored) -> Copy:
        copy = _open_copy(stored)
        if self.freezer is not None:
            make_freezable(copy.document)
        if copy.document is not None and copy.baseline is not None and copy.baseline.find(b'"@class"') >= 0:
            self._class_marks[id(copy.document)] = StoredMarks(copy.document)
            self.mark_writer.note_marked(copy.document)
        return copy

    def visit(self, key: str, function: Callable[[Document], object], has_plain_floats: bool = False) -> None:
        """Call the function for a document, unless that is gone or is a result of this migration."""
        stored = self.read(key)
        if stored is None or folded(stored.collection) != self._collection:
            return
        if self.has_marks and self.read(self._mark_of(key)) is not None:
            return
        self._class_marks.clear()
        self.mark_writer = MarkWriter(marks_all=not self.is_lenient)
        copy = self._open(stored)
        document = copy.document
        assert document is not None
        self._copies.clear()
        self._copies[key] = copy
        if has_plain_floats:
            with plain_floats(document):
                is_replaced = self._call(function, copy)
        else:
            is_replaced = self._call(function, copy)
        for other in self._copies.values():
            if other.document is not None:
                self._settle_classes(other.document)
        if is_replaced:  # Its numbers may have passed through another library.
            _restore_numbers(document, stored)
        self._keep_copies(key)

    def _settle_classes(self, document: Document) -> None:
        """Replace the instances in a document by their stored forms, and report lost marks."""
        fields = self.mark_writer.prepare(document)  # This refuses a cycle.
        if id(document) in self._class_marks:
            self._report_losses(self._class_marks[id(document)])
        if fields is document:
            return
        if self.freezer is not None:  # The function may have kept parts, of which the document gets copies.
            self.freezer.freeze(Document(document))
        document.clear()
        document.update(fields)

    def _report_losses(self, marks: StoredMarks) -> None:
        for name in marks.find_losses():
            message = (
                f"the migration has removed objects with a \"@class\", and built some in '{name}' without one. "
                "Copy the mark, as in {**old, ...}, or set it to None in the new objects."
            )
            if not self.is_lenient:
                raise InvalidArgument(message)
            warn_caller(message)

    def _call(self, function: Callable[[Document], object], copy: Copy) -> bool:
        """Call the function for a working copy, and return whether its result has replaced the fields."""
        document = copy.document
        assert document is not None and copy.baseline is not None
        is_flat = copy.baseline.count(b"{") == 2  # the document and its metadata
        parts = [] if is_flat else _list_parts(document)
        self.is_visiting = True
        try:
            returned = function(document)
        finally:
            self.is_visiting = False
        if self.freezer is not None:
            self.puts.finish([returned, *(other.document for other in self._copies.values())], self.freezer)
        if returned is None or returned is document:
            return False
        if copy.handed_out is not None and copy.handed_out != self._encode_unsettled(document, copy.collection):
            raise InvalidArgument(
                f"document '{copy.id}' was changed after step.get(), and the returned document would replace that. "
                "Change it in place, and return None."
            )
        others = [other.document for other in self._copies.values()]
        _adopt_result(document, returned, [*parts, *_list_parts(document), *others], self.mark_writer)
        if id(document) in self._class_marks and is_instance(returned):
            self._class_marks[id(document)].result = returned
        return True

    def _keep_copies(self, visited_key: str) -> None:
        for key, copy in self._copies.items():
            body = None if copy.document is None else _encode(copy.document, copy.collection)
            if self.freezer is not None and copy.document is not None:
                self.freezer.freeze(copy.document)
            if copy.is_created and key > visited_key and folded(copy.collection) == self._collection:
                mark = self._mark_of(key)
                self.changes[mark] = Change(mark, MIGRATIONS, _MARK)
                self.stored.setdefault(mark, None)
                self.has_marks = True
            if body == copy.baseline and (body is None or not copy.was_deleted):
                continue
            was_deleted = copy.was_deleted or (key in self.changes and self.changes[key].was_deleted)
            self.changes[key] = Change(copy.id, copy.collection, body, was_deleted)
            self.size_bytes += len(body or key)
            if body is None:
                self.deleted_count += 1
            elif copy.baseline is None:
                self.created_count += 1
            else:
                self.changed_count += 1

    def accept_new_extensions(self) -> bool:
        """Base the changes on the latest versions where only extensions differ, and return whether there were any."""
        has_any = False
        for key, latest in self.source.load(list(self.changes)).items():
            read = self.stored[key]
            if read is None or latest is None or read.change_vector == latest.change_vector:
                continue
            if _encode_without_extensions(read) == _encode_without_extensions(latest):
                self.stored[key] = latest
                has_any = True
        return has_any

    def read_versions(self) -> dict[str, str]:
        """Return the change vector of each document that was read, or "" for a missing one."""
        return {
            key: "" if stored is None else stored.change_vector
            for key, stored in self.stored.items()
            if key not in self.changes or self.changes[key].body is not _MARK
        }

    def to_transaction(self) -> Transaction:
        """Return the changes, on the condition that nothing which was read has changed."""
        checks = self.read_versions()
        commands = []
        for key, change in self.changes.items():
            if change.body is None and not checks[key]:
                continue
            expected = checks.pop(key, None)
            if change.was_deleted and expected:
                commands.append(Command(change.id, None, expected))
                expected = None
            if change.body is not None:
                commands.append(Command(change.id, change.body, expected))
        transaction = Transaction((), checks)
        transaction.commands = commands  # Their ids are known to be valid.
        return transaction


def version_of(id: str, collection: str, body: bytes | None) -> ReceivedDocument | None:
    """Return a version that is not stored, or None without a body."""
    return None if body is None else ReceivedDocument(id, "", collection, "", "", body)


def _is_current(copies: dict[str, Copy], value: object) -> bool:
    """Return whether an object is the document of a working copy."""
    copy = copies.get(folded(value.id)) if isinstance(value, Document) else None
    return copy is not None and copy.document is value


def _open_copy(stored: Stored) -> Copy:
    fields = decode_with_texts(stored.json)
    metadata = fields.pop(METADATA, None) or {}
    for name in _NOT_STORED_AGAIN:
        if name in metadata:
            del metadata[name]
    document = dict.__new__(Document)
    document.update(fields)
    document.metadata = metadata
    document.id = stored.id
    document.collection = stored.collection
    document.change_vector = stored.change_vector
    document.etag = stored.etag
    document.last_modified = stored.last_modified
    if "@expires" in metadata:
        note_origin(document)
    fields[METADATA] = metadata
    return Copy(document.id, document.collection, document, to_json(fields))


def _encode(document: Document, collection: str) -> bytes:
    try:
        metadata = {**document.metadata, **document.get(METADATA, {})}
        if collection != "@empty" and folded(metadata.get("@collection", "")) != folded(collection):
            metadata["@collection"] = collection
        return to_json({**document, METADATA: metadata})
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error


def _restore_numbers(document: Document, stored: Stored) -> None:
    """Give the plain floats of a document the digits of the stored numbers that they equal."""
    fields = dict(document)
    restored = with_stored_numbers(fields, bytes(stored.json))
    if restored is not fields:
        document.clear()
        document.update(decode_with_texts(encode(restored, None)))


def _encode_without_extensions(stored: Stored) -> bytes:
    document = _open_copy(stored).document
    assert document is not None
    for name in (*EXTENSIONS, "@flags"):
        document.metadata.pop(name, None)
    return _encode(document, stored.collection)


def _list_parts(document: Document) -> list[Any]:
    """Return the values inside a document, at any depth."""
    parts = list(document.values())
    seen = set()  # A function may have built a cycle.
    for part in parts:
        if isinstance(part, (dict, list)) and id(part) not in seen:
            seen.add(id(part))
            parts += part.values() if isinstance(part, dict) else part
    return parts


def _adopt_result(document: Document, returned: Any, parts: list[Any], writer: MarkWriter) -> None:
    """Replace the fields of a document with those that the function has returned, unless that looks accidental."""
    is_json = isinstance(returned, str | bytes) and returned.lstrip()[:1] in ("{", b"{")
    if not (isinstance(returned, Mapping) or is_json or shape_of(type(returned)) is not None):
        raise InvalidArgument(f"a migration's function must return None or the new document, got {returned!r:.60}")
    if id(returned) in map(id, parts) or returned == {}:
        raise InvalidArgument(
            "a migration's function must return None or the new document, got a part of it, another document or an "
            "empty dict. pop(), get() and setdefault() return such values; call them in a function that returns None."
        )
    fields = writer.fields_of(returned, document)
    document.clear()
    document.update(fields)
    if isinstance(returned, Document) and returned.metadata:
        document.metadata = replacing_metadata(returned, document.metadata)
