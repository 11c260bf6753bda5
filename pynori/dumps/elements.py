"""The shapes of a dump's elements, for reading and for writing."""

from __future__ import annotations

import json
from typing import Annotated, Any, TypeVar

import msgspec
from pynori_core.bulk import wire_ticks_of

from pynori.documents.contents import HASH_SIZE_BYTES, Content
from pynori.documents.revisions import moment_ticks
from pynori.errors import InvalidArgument

Shape = TypeVar("Shape")
Size = Annotated[int, msgspec.Meta(ge=0, le=2**62)]
Digest = Annotated[bytes, msgspec.Meta(min_length=HASH_SIZE_BYTES, max_length=HASH_SIZE_BYTES)]
EXPORT_TYPE = "@export-type"
CONTENT_MARK = EXPORT_TYPE.encode()  # an element without it announces no content


class Malformed(Exception):
    """An element is no JSON, or the bytes behind it are wrong. Nothing that follows can be trusted."""


def decoded(text: bytes | msgspec.Raw, shape: type[Shape]) -> Shape:
    """Raises: Malformed; InvalidArgument for JSON that has another shape, or that Pynori does not take."""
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
    """The base of the shapes."""


class ListedAttachment(Element, kw_only=True):
    """The fields have the order in which the engine lists them. The element before a content has no name and type."""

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

    @property
    def collection_name(self) -> str:
        return self.collection if self.collection and isinstance(self.collection, str) else "@empty"

    @property
    def ticks(self) -> int:
        """Raises: InvalidArgument."""
        text = self.last_modified or ""
        ticks = wire_ticks_of(text.encode())
        return ticks if ticks >= 0 else moment_ticks(text, "'@last-modified'")

    def has_flag(self, word: str) -> bool:
        return word in (self.flags or "")


class _Document(msgspec.Struct, gc=False):
    metadata: Metadata = msgspec.field(name="@metadata", default_factory=Metadata)


def metadata_of(document: bytes) -> Metadata:
    """Raises: as `decoded`."""
    return decoded(document, _Document).metadata


class Tombstone(Element):
    key: str
    type: str = "Document"
    collection: str | None = None
    last_modified: str | None = None


class ConflictVersion(Element):
    """doc: null or missing in a deletion."""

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
    """value: JSON in a text; a deletion has none."""

    key: str
    value: str | None = None


class CounterValues(msgspec.Struct, rename={"values": "@vals", "names": "@names", "database_ids": "@dbIds"}):
    """values: by the name in lower case, value and etag for each database id; a text for a deleted counter."""

    values: dict[str, list[int] | str]
    names: dict[str, str] = {}
    database_ids: list[str] = []


class CounterGroup(Element):
    doc_id: str
    values: CounterValues
    change_vector: str | None = None


class CounterShare(Element):
    """Version 4.1 has one for each node that has changed a counter."""

    doc_id: str
    name: str
    value: int


class DeletedRange(Element):
    doc_id: str
    name: str
    low: str = msgspec.field(name="From")
    high: str = msgspec.field(name="To")


class SegmentPlace(Element, omit_defaults=True):
    """expired: Pynori's own. By the name of a series of the document, the last time that retention has deleted."""

    doc_id: str
    name: str
    baseline: str
    change_vector: str | None = None
    collection: str | None = None
    expired: dict[str, str] = {}


class SegmentHead(msgspec.Struct):
    place: SegmentPlace = msgspec.field(name="@raven-data")
    size: Size = msgspec.field(name="@raven-blob-size")
