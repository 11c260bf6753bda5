"""`Document`, the dict that a read without a class returns, and the functions that encode and decode a document's JSON.

Many of them work on *members*: a dict of a document's top-level properties, whose values are mostly undecoded JSON
(`msgspec.Raw`). A property that is not touched is thus written back byte for byte. A *body* is the complete JSON of a
put, including its `@metadata`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextvars import ContextVar
from datetime import timedelta
from numbers import Real
from operator import attrgetter, methodcaller
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.api.names import folded
from pynori.api.spellings import has_inexact_floats, source_of, with_stored_numbers
from pynori.api.values import to_json
from pynori.documents.collection_names import FORMER_COLLECTIONS
from pynori.errors import InvalidArgument, InvalidJson
from pynori.runtime.time.clock import SystemClock, wire_time

if TYPE_CHECKING:
    from pynori_core.documents import StoredDocument

    from pynori.api.records import Stored, Written

METADATA = "@metadata"
# Properties of the metadata that a Document has as attributes. The database sets them itself.
OWN_METADATA = ("@id", "@change-vector", "@last-modified")
WRITE_ID = "@write-id"  # A property of the metadata by which a client recognizes its own write after a lost response.
EXPIRY = ("@expires", "@ttl")  # With the second, a document expires whatever the database's configuration says.
_EXPIRY_OWNER = "@expiry-of"  # the id and the collection of the document whose expiry a put carries
# Metadata that belongs to one read, write or export, and is dropped when the document is stored again.
OF_ONE_READ = (WRITE_ID, "@projection", "@index-score", "@spatial", _EXPIRY_OWNER)
_NOT_IN_METADATA = (*OWN_METADATA, WRITE_ID)
ID_COLUMNS = ("id", "@id")  # The table of a query has its ids in one of them.
Members = dict[str, Any]  # the properties of a document, most of them as JSON text


class _DecodedDict(dict[str, Any]):
    """A dict that knows the stored digits of its floats. Its copies are plain dicts unless a value would change."""

    __slots__ = ("_stored",)
    _stored: bytes | StoredDocument  # what it was built from; not set if there is none

    @property
    def _source(self) -> bytes:
        """The JSON that it stands for. Raises AttributeError if it was not read from a database."""
        stored = self._stored
        return stored if isinstance(stored, bytes) else stored.json

    @_source.setter
    def _source(self, text: bytes) -> None:
        self._stored = text

    def copy(self) -> dict[str, Any]:
        """Return the fields with their stored digits, and without the id or the metadata."""
        return self._with_digits(dict(self))

    def __or__(self, other: Any) -> Any:
        return self._with_digits({**self, **other}) if isinstance(other, dict) else NotImplemented

    def __ror__(self, other: Any) -> Any:
        return self._with_digits({**other, **self}) if isinstance(other, dict) else NotImplemented

    def _with_digits(self, fields: dict[str, Any]) -> dict[str, Any]:
        if not hasattr(self, "_source") or not has_inexact_floats(self._source):
            return fields
        copy = _DecodedDict(fields)
        copy._source = self._source
        return copy

    def __getstate__(self) -> object:
        """Leave the stored JSON out of a pickle, since it has the fields that the program has removed."""
        state: Any = super().__getstate__()
        if hasattr(self, "_source"):
            _, slots = state
            del slots["_stored"]
            if (exact := as_stored(self)) is not self:
                slots["_source"] = source_of(exact)
        return state


class Document(_DecodedDict):
    """A document read without a class: a `dict` of its fields, with its metadata as attributes.

    Attributes:
        id: The document id.
        change_vector: The version of the document, for `expected_change_vector`.
        collection: The collection name.
        last_modified: The time of the last write, in ISO 8601 format.
        etag: The sequence number of the last write. It is 0 on a server and in query results.
        metadata: The `@metadata` object. It is stored again when the document is put.
    """

    __slots__ = ("_origin", "change_vector", "collection", "etag", "id", "last_modified", "metadata")

    _origin: dict[str, Any]  # The result of `_origin_of`, if `_source` does not have it. It is usually not set.
    id: str
    change_vector: str
    collection: str
    etag: int
    last_modified: str
    metadata: dict[str, Any]

    def __init__(self, *fields: Any, **more: Any) -> None:
        super().__init__(*fields, **more)
        self.id = self.change_vector = self.collection = self.last_modified = ""
        self.etag, self.metadata = 0, {}

    @classmethod
    def of(cls, stored: Stored) -> Document:
        """Decode a stored document. The engine builds that of its own row without JSON."""
        if hasattr(stored, "to_dict") and decoder.get() is _decode_plainly:
            return stored.to_dict(cls, decode)
        made = _new_dict(cls)
        made._stored = text = stored.json
        try:
            fields = decoder.get()(text)
        except msgspec.ValidationError:
            fields = _decode_great(text)
        made.update(fields)
        made.metadata = metadata = made.pop(METADATA, None) or {}
        for name in _NOT_IN_METADATA:
            metadata.pop(name, None)
        made.id = stored.id
        made.change_vector = stored.change_vector
        made.collection = stored.collection
        made.etag = stored.etag
        made.last_modified = stored.last_modified
        return made

    @classmethod
    def of_results(cls, versions: Sequence[Stored]) -> Iterator[Document]:
        """Decode the results of a query, which have no etags."""
        if versions and hasattr(versions[0], "to_dict") and decoder.get() is _decode_plainly:
            return map(methodcaller("to_dict", cls, decode, True), versions)
        return map(cls.from_json, map(attrgetter("json"), versions))

    @classmethod
    def from_json(cls, text: bytes | msgspec.Raw) -> Document:
        """Decode a document of a response, whose metadata has its id and version."""
        document = _new_dict(cls)
        document._stored = bytes(text)  # A Raw would keep the whole response in memory.
        try:
            document.update(decoder.get()(text))
        except msgspec.ValidationError:
            document.update(_decode_great(text))
        document.metadata = metadata = document.pop(METADATA, None) or {}
        metadata.pop(WRITE_ID, None)
        document.id = metadata.pop("@id", None) or ""
        document.change_vector = metadata.pop("@change-vector", None) or ""
        document.collection = metadata.get("@collection") or "@empty"
        document.etag = 0
        document.last_modified = metadata.pop("@last-modified", None) or ""
        return document

    def note(self, written: Written) -> None:
        """Adopt the change vector, etag and time of the version that was just written."""
        self.change_vector, self.etag, self.last_modified = written.change_vector, written.etag, written.last_modified

    def __getstate__(self) -> object:
        state: Any = super().__getstate__()
        if origin := _origin_of(self):
            state[1]["_origin"] = origin
        return state

    def __repr__(self) -> str:
        return f"Document({self.id!r}, {super().__repr__()})" if self.id else super().__repr__()


def as_stored(value: Any) -> Any:
    """Prepare a value for `to_json`. In a `Document`, the numbers that have not changed get their stored digits."""
    if not isinstance(value, _DecodedDict) or not hasattr(value, "_source"):
        return value
    return with_stored_numbers(value, value._source)


class GreatNumber(float):
    """Stands for a number in stored data that is too large for a float. Its value is infinite.

    A document that contains one is refused when it is stored again. A plain infinity would silently become null.
    """


def decode(text: bytes | msgspec.Raw) -> dict[str, Any]:
    """Decode the JSON of a document. A number that is too large for a float becomes a GreatNumber."""
    try:
        found: dict[str, Any] = _decode_plainly(text)
    except msgspec.ValidationError:
        found = _decode_great(text)
    return found


def number(text: str) -> float:
    value = float(text)
    return GreatNumber(value) if math.isinf(value) else value


_new_dict = dict.__new__
_decode_plainly = msgspec.json.Decoder().decode
# The function of a migration reads with another one, whose floats carry their digits into other documents.
decoder = ContextVar("decoder", default=_decode_plainly)
_decode_great = msgspec.json.Decoder(float_hook=number).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def members_of(text: bytes | msgspec.Raw) -> Members:
    """Return the properties of a JSON object, each as undecoded JSON. Raises InvalidJson."""
    try:
        return _decode_members(text)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(f"a document must be a JSON object: {error}") from error


def own_metadata(text: bytes) -> dict[str, Any]:
    """Return the decoded metadata of a stored document, without the properties that a put does not store again."""
    return _without(decode(members_of(text).get(METADATA, b"{}")), OWN_METADATA + OF_ONE_READ)


def stored_members(text: bytes) -> tuple[Members, Members]:
    """Return the properties of a stored document, and the part of its metadata that a put stores again, undecoded."""
    members = members_of(text)
    return members, _without(members_of(members.pop(METADATA, b"{}")), OWN_METADATA + OF_ONE_READ)


def set_ttl(metadata: dict[str, Any], ttl: timedelta | float | None) -> None:
    """Make a document expire after a duration or some seconds, or never. Raises InvalidArgument."""
    for name in (*EXPIRY, _EXPIRY_OWNER):
        metadata.pop(name, None)
    if ttl is None:
        return
    try:
        if not isinstance(ttl, timedelta | Real) or isinstance(ttl, bool):
            raise TypeError
        # The sum fails for NumPy's timedelta64, which counts as an integer but may have any unit.
        due = SystemClock().now() + (ttl if isinstance(ttl, timedelta) else timedelta(seconds=float(ttl + 0.0)))
    except TypeError, ValueError, OverflowError:
        raise InvalidArgument(f"ttl must be a timedelta or seconds, before the year 10000, got {ttl!r}") from None
    metadata.update({"@expires": wire_time(due), "@ttl": True})


def expiry_in(metadata: Mapping[str, Any]) -> dict[str, Any]:
    return {name: metadata[name] for name in EXPIRY if name in metadata}


def note_origin(document: Document) -> None:
    """Record that the present expiry of a document was read, if it was not decoded from its own JSON."""
    document._origin = expiry_in(document.metadata) | {"@id": document.id, "@collection": document.collection}


def _origin_of(document: Document) -> dict[str, Any]:
    """Return the expiry with which a document was read, and its id and collection then. It is empty without one."""
    source = getattr(document, "_source", b"")
    stored = decode(members_of(source).get(METADATA, b"{}")) if b'"@expires"' in source else {}
    if "@expires" not in stored:
        return getattr(document, "_origin", {})
    owner = {"@id": stored.get("@id", document.id), "@collection": stored.get("@collection", document.collection)}
    return expiry_in(stored) | owner


def has_stored_id(document: Document) -> bool:
    """Return whether the id of a document is the one that it was read with, and not a key that a program has set."""
    stored = decode(members_of(getattr(document, "_source", b"{}")).get(METADATA, b"{}"))
    if "@id" in stored:
        return bool(stored["@id"] == document.id)
    return FORMER_COLLECTIONS in document.metadata  # A pickle lacks the stored JSON.


def has_assigned_expiry(document: Document) -> bool:
    """Return whether the program has set, changed or removed the expiry of a document since it was read."""
    origin = _origin_of(document)
    if "@expires" not in origin:
        return "@expires" in document.metadata
    return expiry_in(origin) != expiry_in(document.metadata)


def replacing_metadata(document: Document, replaced: Mapping[str, Any]) -> dict[str, Any]:
    """Return the metadata of a document that a function has returned in place of another, whose expiry stays."""
    if has_assigned_expiry(document):
        return document.metadata
    return _without(document.metadata, EXPIRY) | expiry_in(replaced)


def carried_metadata(document: Document) -> dict[str, Any]:
    """Return a copy of the metadata for a put. If its expiry is the one that was read, it notes whose that is."""
    metadata = dict(document.metadata)
    if "@expires" in metadata and expiry_in(origin := _origin_of(document)) == expiry_in(metadata):
        metadata[_EXPIRY_OWNER] = [origin["@id"], origin["@collection"]]
    return metadata


def metadata_for(carried: dict[str, Any], id: str | None, collection: str | None) -> tuple[dict[str, Any], bool]:
    """Return what to store of `carried_metadata`, and `Command.keeps_expiry`. None means the same id or collection.

    A copy does not expire with its original.
    """
    if _EXPIRY_OWNER not in carried:
        return carried, False
    pairs = zip((id, collection), carried[_EXPIRY_OWNER], strict=True)
    is_copy = any(given is not None and folded(given) != folded(own) for given, own in pairs)
    return _without(carried, (_EXPIRY_OWNER, *(EXPIRY if is_copy else ()))), not is_copy


def _without(metadata: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    remaining = dict(metadata.items())
    for name in names:
        remaining.pop(name, None)
    return remaining


def body_of(members: Members, collection: str) -> bytes:
    """Return the JSON of a document in a collection. Its `@metadata`, if any, must be a dict. Raises
    InvalidArgument.
    """
    metadata = _without(members[METADATA], OF_ONE_READ) if METADATA in members else {}
    if collection != "@empty":
        metadata["@collection"] = collection
    try:
        return to_json(members | {METADATA: metadata})
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error


def bodies_of(texts: list[bytes], collection: str) -> list[bytes]:
    """As `body_of`, for the JSON of many objects, each of which has properties and no metadata."""
    ending = b"," + body_of({}, collection)[1:]
    return [text[:-1] + ending for text in texts]


def with_metadata(body: bytes, name: str, value: str | None) -> bytes:
    """Return a document's JSON with one property of its metadata set, or removed if `value` is None."""
    members = members_of(body)
    given = bytes(members.get(METADATA, b"null"))
    metadata = _without({} if given == b"null" else members_of(given), (name,))
    return to_json(members | {METADATA: metadata if value is None else metadata | {name: value}})


def in_collection(body: bytes, collection: str) -> bytes:
    return with_metadata(body, "@collection", None if collection == "@empty" else collection)


def unwritable(error: Exception | str) -> InvalidArgument:
    return InvalidArgument(f"the value cannot be serialized as JSON: {error}")
