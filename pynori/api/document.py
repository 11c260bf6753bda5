"""Documents: a read gives a dict, and a write takes most objects."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.api.names import collection_of_id, plural
from pynori.api.values import moment_of, to_json
from pynori.errors import InvalidArgument, InvalidJson
from pynori.runtime.time.clock import SystemClock

if TYPE_CHECKING:
    from pynori.api.records import Stored, Written

METADATA = "@metadata"
# Properties of the metadata that a Document has as attributes. The database sets them itself.
OWN_METADATA = ("@id", "@change-vector", "@last-modified")
WRITE_ID = "@write-id"  # in the metadata: by it a client knows its write again, when the answer was lost
OF_ONE_READ = (WRITE_ID, "@projection", "@index-score", "@spatial")  # metadata that is not stored again
_NOT_IN_METADATA = (*OWN_METADATA, WRITE_ID)
Members = dict[str, Any]  # the properties of a document, most of them as JSON text


class Document(dict[str, Any]):
    """A document read without a class: a `dict` of its fields, with its metadata as attributes.

    Attributes:
        id: The document id.
        change_vector: The version of the document, for `expected_change_vector`.
        collection: The collection name.
        last_modified: The time of the last write, in ISO 8601 format.
        etag: The sequence number of the last write. It is 0 on a server and in query results.
        metadata: The `@metadata` object. It is stored again when the document is put.
    """

    __slots__ = ("change_vector", "collection", "etag", "id", "last_modified", "metadata")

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
        """The document that was read."""
        made = cls.__new__(cls)
        made.update(decode(stored.json))
        made.metadata = metadata = made.pop(METADATA, None) or {}
        for name in _NOT_IN_METADATA:
            metadata.pop(name, None)
        made.id = stored.id
        made.change_vector = stored.change_vector
        made.collection = stored.collection
        made.etag = stored.etag
        made.last_modified = stored.last_modified
        return made

    def note(self, written: Written) -> None:
        """Take over what the database says of the version that was just written."""
        self.change_vector, self.etag, self.last_modified = written.change_vector, written.etag, written.last_modified

    def __repr__(self) -> str:
        return f"Document({self.id!r}, {super().__repr__()})" if self.id else super().__repr__()


class GreatNumber(float):
    """Infinity, for a number beyond a double that an earlier version has stored.

    JSON has no form for it, so a document with it is refused when it is stored again. A plain infinity becomes null.
    """


def decode(text: bytes) -> dict[str, Any]:
    """The values of a document."""
    try:
        found: dict[str, Any] = _decode(text)
    except msgspec.ValidationError:
        found = _decode_great(text)
    return found


def number(text: str) -> float:
    value = float(text)
    return GreatNumber(value) if math.isinf(value) else value


_decode = msgspec.json.Decoder().decode
_decode_great = msgspec.json.Decoder(float_hook=number).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def members_of(text: bytes | msgspec.Raw) -> Members:
    """The properties of a document, each as its JSON text. Raises: InvalidJson."""
    try:
        return _decode_members(text)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(f"a document must be a JSON object: {error}") from error


def own_metadata(text: bytes) -> dict[str, Any]:
    """The metadata of a stored document that a put stores again."""
    return _without(decode(members_of(text).get(METADATA, b"{}")), OWN_METADATA + OF_ONE_READ)


def stored_members(text: bytes) -> tuple[Members, Members]:
    """The properties of a stored document, and those of its metadata that a put stores again, as JSON texts."""
    members = members_of(text)
    return members, _without(members_of(members.pop(METADATA, b"{}")), OWN_METADATA + OF_ONE_READ)


def is_due(text: bytes) -> bool:
    """Whether the time of a stored document's `@expires` has come."""
    moment = moment_of(own_metadata(text).get("@expires"))
    return moment is not None and moment <= SystemClock().now()


def _without(metadata: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    return {name: each for name, each in metadata.items() if name not in names}


def body_of(members: Members, collection: str) -> bytes:
    """The JSON text of properties, whose metadata is a dict. Raises: InvalidArgument."""
    metadata = _without(members[METADATA], OF_ONE_READ) if METADATA in members else {}
    if collection != "@empty":
        metadata["@collection"] = collection
    try:
        return to_json(members | {METADATA: metadata})
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error


def with_metadata(body: bytes, name: str, value: str | None) -> bytes:
    """A document with one property of its metadata set; None: without it."""
    members = members_of(body)
    given = bytes(members.get(METADATA, b"null"))
    metadata = _without({} if given == b"null" else members_of(given), (name,))
    return to_json(members | {METADATA: metadata if value is None else metadata | {name: value}})


def in_collection(body: bytes, collection: str) -> bytes:
    return with_metadata(body, "@collection", None if collection == "@empty" else collection)


def encode(value: Any, collection: str | None) -> bytes | bytearray | memoryview:
    """The JSON text of a mapping or of the object of a model. JSON text stays as it is.

    Raises: InvalidArgument, when the value is not an object, or JSON has no form for a part of it.
    """
    return encode_for(None, value, collection)[0]


def encode_for(id: str | None, value: Any, collection: str | None) -> tuple[bytes, bool]:
    """As `encode`, and whether nobody has named a collection. With an id, that of the class or the id is taken then."""
    if isinstance(value, _TEXTS):
        if collection is not None:
            raise InvalidArgument(
                'collection= cannot be used with a JSON string. Put it in the JSON: {"@metadata":{"@collection":"..."}}'
            )
        text = value if type(value) is bytes else value.encode() if isinstance(value, str) else bytes(value)
        return text, text.rfind(b'"@collection"') < 0
    try:
        is_mapping = isinstance(value, _MAPPINGS)
        body = dict(value) if is_mapping else _members_of_object(value)
        if body is None:
            raise InvalidArgument(f"a document must be a JSON object, got a {type(value).__name__}")
        if isinstance(value, Document) and value.metadata:
            body[METADATA] = _without(value.metadata, OF_ONE_READ)
        metadata = body.get(METADATA) or {}
        is_unnamed = collection is None and "@collection" not in metadata
        if is_unnamed and id is not None:
            collection = collection_of_id(id) if is_mapping else plural(type(value).__name__)
        if collection is not None:
            body[METADATA] = {**metadata, "@collection": collection}
        return to_json(body), is_unnamed
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error


_TEXTS = (bytes, bytearray, memoryview, str)
_MAPPINGS = (dict, Mapping)  # the first is asked much faster


def _members_of_object(value: Any) -> Members | None:
    if not (text := to_json(value)).startswith(b"{"):
        return None
    members = members_of(text)
    return members | {METADATA: decode(bytes(members[METADATA]))} if METADATA in members else members


def unwritable(error: Exception | str) -> InvalidArgument:
    return InvalidArgument(f"the value cannot be serialized as JSON: {error}")
