"""The types that describe a patch: its script, its command, the writes that it turns into, and its result.

A patch changes one document, usually with a JavaScript script that sees it as `this`, including its metadata. What the
script writes with `put` and `del` belongs to the same transaction. `requests.py` runs patches and turns them into the
simple commands defined here, and `prepare.py` has those written.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import key_of
from pynori_core.encoding import FLAGS, Document, JsonCodec

from pynori.documents.extension_lists import CARRIES, list_members
from pynori.documents.other_shards import ForeignDocument
from pynori.errors import PynoriError, from_engine
from pynori.js.bridge import Write
from pynori.js.engine import Program
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX

if TYPE_CHECKING:
    from pynori_core.bulk import ScriptSteps
    from pynori_core.documents import CommandResult, StoredDocument

PATCHED = "Patched"
CREATED = "Created"
NOT_MODIFIED = "NotModified"
SKIPPED = "Skipped"
DOCUMENT_DOES_NOT_EXIST = "DocumentDoesNotExist"

EMPTY_DOCUMENT = b"{}"


class PatchScript(msgspec.Struct, frozen=True):
    """A script and its arguments, which are a JSON object.

    functions: declarations that the script may use.
    names, paths: for a patch by query, such as `from Orders as o load o.Company as c update {...}`. `names` has the
    alias of `this` and then those of the loaded documents, whose ids are found at `paths`.
    """

    source: str
    arguments: bytes = b"{}"
    functions: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()

    def program(self, realm: str) -> Program:
        return Program("patch", (self.source, *self.functions), self.names, realm)

    def steps(self) -> ScriptSteps | None:
        """Return the script as steps that the engine can run without JavaScript, or None if it is not that simple."""
        from pynori.js.simple import steps_of

        return None if self.paths else steps_of(self.program(""))


@dataclass(slots=True)
class PutCommand:
    """Write a document. expected_change_vector: None: any; "": there must be no document."""

    id: str
    body: bytes
    expected_change_vector: str | None = None
    separator: str = ""  # As `Batch.separator`. It is "" if the id is known to be complete.


@dataclass(slots=True)
class DeleteCommand:
    """Delete a document."""

    id: str
    expected_change_vector: str | None = None


@dataclass(slots=True)
class DeletePrefixCommand:
    """Delete all documents whose ids begin with a prefix.

    known_ids: those that are known in advance, which makes requests that use them wait. The writer finds any others.
    """

    prefix: str
    known_ids: Sequence[str]


@dataclass(slots=True)
class CheckCommand:
    """Fail the transaction unless the document has this change vector. "" means that it must not exist."""

    id: str
    change_vector: str


class DocumentPatch(Protocol):
    """A patch without a script: changes the JSON of a document. Raises PynoriError."""

    def apply(self, document: bytes) -> bytes: ...


class PatchCommand(msgspec.Struct, frozen=True):
    """Patch one document.

    if_missing: a script that is run on an empty document instead, if the document does not exist.
    create: the JSON to store if the document does not exist. It takes precedence over `if_missing`.
    skip_on_mismatch: do nothing, instead of failing, if the document does not have the expected change vector.
    is_test: return the result, but write nothing.
    collection: skip the document unless it is in this collection. None stands for any.
    """

    id: str
    patch: PatchScript | DocumentPatch
    if_missing: PatchScript | None = None
    create: bytes | None = None
    expected_change_vector: str | None = None
    skip_on_mismatch: bool = False
    is_test: bool = False
    collection: str | None = None


@dataclass(slots=True)
class PatchResult:
    """The result of a patch, with the vector and the date that the document has after it."""

    id: str
    status: str
    change_vector: str = ""
    last_modified: str = ""
    collection: str = ""
    document: bytes | None = None  # The JSON after the patch, or None if there is no document.
    original: bytes | None = None  # The JSON before the patch.
    keeps_lists: bool = False  # whether it still has the attachments, counters and time series that `original` lists
    output: Sequence[str] = ()
    writes: Sequence[Write] = field(default=())
    loads: Sequence[str] = ()
    written: CommandResult | None = None
    # Reads a document from the database that has written this one.
    read: Callable[[str], StoredDocument | ForeignDocument | None] | None = None

    def complete(self, written: CommandResult, read: Callable[[str], StoredDocument | None] | None = None) -> None:
        """Take over the id, change vector and date that the write of the document, or of an extension, gave it."""
        if self.status == NOT_MODIFIED:
            if written.change_vector == self.change_vector:
                return
            self.status = PATCHED
        self.read = read
        self.id = written.id
        self.change_vector = written.change_vector
        self.last_modified = written.last_modified
        self.collection = written.collection
        self.written = written

    def modified_document(self) -> bytes | None:
        """Return the document after the patch, with its new metadata, or None if there is none.

        The writer adds the lists of extensions to the metadata, and a client's session needs them. If the patch may
        have changed them and the document has been written again since, they are those of the newer version.
        """
        if self.document is None or self.written is None:
            return self.document
        has_lists = CARRIES.search(self.written.flags) is not None
        is_large = len(self.document) > LOOP_BODY_SIZE_BYTES_MAX  # a read needs no GIL, and no parsing
        stored = self._read_stored() if has_lists or is_large else None
        if stored is not None and stored.change_vector == self.change_vector:
            return stored.json
        source_of_lists = self.original if self.keeps_lists or stored is None else stored.json
        lists = list_members(source_of_lists) if has_lists and source_of_lists else None
        return with_metadata(self.document, self.written, lists)

    @property
    def may_have_new_lists(self) -> bool:
        """Whether only the stored document can tell its attachments, counters and time series."""
        has_lists = self.written is not None and CARRIES.search(self.written.flags) is not None
        return has_lists and self.document is not None and not self.keeps_lists

    def _read_stored(self) -> StoredDocument | ForeignDocument | None:
        try:
            return None if self.read is None else self.read(self.id)
        except PynoriError:  # for example, the database was closed after the write
            return None


def with_metadata(document: bytes, written: CommandResult, lists: bytes | None) -> bytes:
    """Return the JSON of a document with the metadata that it got when it was written, and with these lists."""
    return overlaid(document, written.id, written.change_vector, written.flags, written.last_modified, lists)


def overlaid(
    document: bytes, id: str, change_vector: str, flags: str, last_modified: str, lists: bytes | None
) -> bytes:
    """Return the JSON of a document with these fields in its metadata. An empty one is left out."""
    codec = JsonCodec()
    codec.parse(document, FLAGS["document"])
    fields = [field.encode() or None for field in (id, change_vector, flags, last_modified)]
    return codec.write_document(codec.document(), fields[0], fields[1], fields[2], fields[3], lists)


def is_outside(collection: str | None, actual: str) -> bool:
    """Return whether a write through a collection, or None for any, must skip a document of the collection `actual`."""
    return collection is not None and actual != collection and key_of(actual or "@empty") != key_of(collection)


def is_modified(before: bytes, after: bytes) -> bool:
    """Return whether two JSON texts are different documents, ignoring their formatting."""
    if before == after:
        return False
    try:
        return Document.from_json(before) != Document.from_json(after)
    except EngineError as error:
        raise from_engine(error) from error


def patch_realm(database_id: str) -> str:
    """Return the name of the JavaScript realm in which a database's patches run.

    It has the database's id, since a later database with the same name must not see what earlier scripts have left.
    """
    return f"patches/{database_id}"
