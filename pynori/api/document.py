"""Documents of embedded databases: a read gives a dict, and a write takes most objects."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

import msgspec
from pynori_core.documents import StoredDocument

from pynori.errors import InvalidArgument

METADATA = "@metadata"
# Properties of the metadata that a Document has as attributes. The database sets them itself.
OWN_METADATA = ("@id", "@change-vector", "@last-modified")


class Document(dict[str, Any]):
    """A document that was read: a dict of its properties, with what the database knows of it as attributes.

    `metadata` has the collection, and what programs have stored there. A put of the document stores it again.
    """

    __slots__ = ("change_vector", "collection", "etag", "id", "last_modified", "metadata")

    id: str
    change_vector: str
    collection: str
    etag: int
    last_modified: str
    metadata: dict[str, Any]

    @classmethod
    def of(cls, stored: StoredDocument) -> Document:
        """The document that the engine has read."""
        made = cls(decode(stored.json))
        made.metadata = made.pop(METADATA)
        for name in OWN_METADATA:
            made.metadata.pop(name, None)
        made.id = stored.id
        made.change_vector = stored.change_vector
        made.collection = stored.collection
        made.etag = stored.etag
        made.last_modified = stored.last_modified
        return made

    def __repr__(self) -> str:
        return f"Document({self.id!r}, {super().__repr__()})"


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


def encode(value: Any, collection: str | None) -> bytes | bytearray | memoryview:
    """The JSON text of a mapping, a dataclass or a msgspec struct. JSON text stays as it is.

    Raises: InvalidArgument, when the value is not an object, or JSON has no form for a part of it.
    """
    if type(value) is bytes and collection is None:
        return value
    if isinstance(value, bytes | bytearray | memoryview | str):
        if collection is not None:
            raise InvalidArgument('the collection of a JSON document stands in it: {"@metadata":{"@collection":"..."}}')
        return value.encode() if isinstance(value, str) else value
    try:
        body = dict(value) if isinstance(value, Mapping) else msgspec.to_builtins(value)
        if not isinstance(body, dict):
            raise InvalidArgument(f"a document is a JSON object, and not a {type(value).__name__}")
        if isinstance(value, Document) and value.metadata:
            body[METADATA] = value.metadata
        if collection is not None:
            body[METADATA] = {**body.get(METADATA, {}), "@collection": collection}
        return msgspec.json.encode(body)
    except (TypeError, ValueError) as error:
        raise InvalidArgument(f"the value cannot be written as JSON: {error}") from error
