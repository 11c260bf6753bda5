"""The types of a dump's elements, which both the import and the export use.

An *element* is one JSON object in a section of a dump, such as a tombstone or a group of counters. A *shape* is the
msgspec type into which `decoded` parses it. Some elements are followed by raw bytes: the *content* of an attachment, or
a *segment* of a time series.

There are two kinds of failure. `Malformed` ends the import, because the file cannot be trusted from there on.
InvalidArgument concerns one element, which is left out.
"""

from __future__ import annotations

import json
from typing import Annotated, Any

import msgspec
from pynori_core.bulk import wire_ticks_of

from pynori.documents.contents import HASH_SIZE_BYTES, Content
from pynori.documents.revisions import moment_ticks
from pynori.errors import InvalidArgument

Size = Annotated[int, msgspec.Meta(ge=0, le=2**62)]
Digest = Annotated[bytes, msgspec.Meta(min_length=HASH_SIZE_BYTES, max_length=HASH_SIZE_BYTES)]
RENAMED_TO = "@collection-renamed-to"  # In a revision's metadata, it is the name that its collection has now.
EXPORT_TYPE = "@export-type"
# An element that lacks these bytes is not followed by the content of an attachment.
CONTENT_MARK = EXPORT_TYPE.encode()


class Malformed(Exception):
    """An element is not valid JSON, or the bytes after it are wrong. Nothing that follows can be trusted."""


def decoded[Shape](text: bytes | msgspec.Raw, shape: type[Shape]) -> Shape:
    """Decode an element into `shape`.

    Raises Malformed if it is not JSON. Raises InvalidArgument for JSON that has another shape or that Pynori does not
    accept. The standard library's more tolerant parser tells the two cases apart.
    """
    try:
        return msgspec.json.decode(text, type=shape, strict=False)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        try:
            json.loads(bytes(text).decode(), strict=False, parse_int=str)
        except ValueError as cause:
            raise Malformed(f"it is not valid JSON: {cause}") from None
        except RecursionError:
            raise InvalidArgument("it is nested too deeply") from None
        raise InvalidArgument(str(error)) from None


class Element(msgspec.Struct, rename="pascal", gc=False):
    """The base class of the shapes. Their fields are in PascalCase in the JSON."""


class ListedAttachment(Element, kw_only=True):
    """An entry of a document's `@attachments`, with its fields in the order in which the engine writes them.

    The element that announces a content has this shape too, but without a name and a content type.
    """

    name: str = ""
    hash: Digest
    content_type: str | None = None
    size: Size

    @property
    def content(self) -> Content:
        return Content(self.hash, self.size)


class Metadata(msgspec.Struct, rename=lambda name: "@" + name.replace("_", "-"), gc=False):
    id: str = ""
    collection: Any = None
    flags: str | None = None
    change_vector: str | None = None
    last_modified: str | None = None
    expires: Any = None
    attachments: list[ListedAttachment] | None = None
    export_type: Any = None
    collection_renamed_to: str | None = None

    @property
    def collection_name(self) -> str:
        return self.collection if self.collection and isinstance(self.collection, str) else "@empty"

    @property
    def ticks(self) -> int:
        """The time in `@last-modified`, in ticks. Raises InvalidArgument if it is not a valid time."""
        text = self.last_modified or ""
        ticks = wire_ticks_of(text.encode())
        return ticks if ticks >= 0 else moment_ticks(text, "'@last-modified'")

    def has_flag(self, word: str) -> bool:
        return word in (self.flags or "")


class _Document(msgspec.Struct, gc=False):
    metadata: Metadata = msgspec.field(name="@metadata", default_factory=Metadata)


def metadata_of(document: bytes) -> Metadata:
    """Return the `@metadata` of a document's JSON. Raises the errors of `decoded`."""
    return decoded(document, _Document).metadata


class Tombstone(Element):
    key: str
    type: str = "Document"
    collection: str | None = None
    last_modified: str | None = None


class ConflictVersion(Element):
    """One version of a document in conflict. `doc` is null or missing if the version is a deletion."""

    id: str
    change_vector: str
    last_modified: str
    collection: str | None = None
    flags: object = None
    doc: msgspec.Raw = msgspec.Raw(b"null")


class Identity(Element):
    key: str
    value: Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]


class ExchangeValue(Element):
    """A compare-exchange value. `value` is a string that contains JSON, and is missing in a deletion."""

    key: str
    value: str | None = None


class CounterValues(msgspec.Struct, rename={"values": "@vals", "names": "@names", "database_ids": "@dbIds"}):
    """The counters in a `CounterGroup`.

    `values` maps each counter's lower-case name to a flat list with a value and an etag for each of `database_ids`. A
    deleted counter has a string instead. `names` maps the lower-case names to their spelling.
    """

    values: dict[str, list[int] | str]
    names: dict[str, str] = {}
    database_ids: list[str] = []


class CounterGroup(Element):
    doc_id: str
    values: CounterValues
    change_vector: str | None = None


class CounterShare(Element):
    """One node's contribution to a counter. Dumps of RavenDB 4.1 have one for each node that has changed it."""

    doc_id: str
    name: str
    value: int


class DeletedRange(Element):
    doc_id: str
    name: str
    low: str = msgspec.field(name="From")
    high: str = msgspec.field(name="To")


class SegmentPlace(Element, omit_defaults=True):
    """Says to which document and time series a segment belongs.

    Only Pynori writes `expired`. For each series of the document, it has the latest time that retention has deleted.
    """

    doc_id: str
    name: str
    baseline: str
    change_vector: str | None = None
    collection: str | None = None
    expired: dict[str, str] = {}


class SegmentHead(msgspec.Struct):
    place: SegmentPlace = msgspec.field(name="@raven-data")
    size: Size = msgspec.field(name="@raven-blob-size")
