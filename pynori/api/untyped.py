"""Encodes the values that a program gives without a typed collection, as in `db.put`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from pynori.api.document import (
    METADATA,
    OF_ONE_READ,
    Document,
    Members,
    as_stored,
    carried_metadata,
    decode,
    members_of,
    metadata_for,
    unwritable,
)
from pynori.api.mapping import history
from pynori.api.names import collection_of_id, folded
from pynori.api.values import to_json
from pynori.documents.collection_names import plural
from pynori.errors import InvalidArgument


def encode_untyped(value: Any) -> bytes:
    """Return the JSON of a value that no annotation describes, with the marks of its `marked` classes."""
    text = to_json(value)
    if not history.has_marked_classes or (type(value) is dict and text.find(b"{", 1) < 0):
        return text
    from pynori.api.mapping.instances import add_declared_marks  # slow to import

    return add_declared_marks(value, text)


def encode_all_untyped(values: Sequence[Any]) -> list[bytes]:
    """As `encode_untyped`, without a call of Python code for each value if they are plain data."""
    texts = list(map(to_json, values))
    if not history.has_marked_classes:
        return texts
    from pynori.api.mapping.instances import add_declared_marks, is_plain_data  # slow to import

    return texts if is_plain_data(values) else list(map(add_declared_marks, values, texts))


def encode(value: Any, collection: str | None) -> bytes | bytearray | memoryview:
    """Return the JSON of a mapping or of an object of a supported class. A value that is already JSON is not changed.

    Raises InvalidArgument if the value is not an object, or if a part of it cannot be written as JSON.
    """
    return encode_for(None, value, collection)[0]


def encode_for(id: str | None, value: Any, collection: str | None) -> tuple[bytes, bool, bool]:
    """Encode a value as `encode` does. Return its JSON, and `keeps_collection` and `keeps_expiry` for its `Command`.

    If an id is given and neither the caller nor the value names a collection, that is guessed from the value's class,
    or for a mapping from the id.
    """
    if isinstance(value, _TEXTS):
        if collection is not None:
            raise InvalidArgument(
                'collection= cannot be used with a JSON string. Put it in the JSON: {"@metadata":{"@collection":"..."}}'
            )
        text = value if type(value) is bytes else value.encode() if isinstance(value, str) else bytes(value)
        return text, text.rfind(b'"@collection"') < 0, False
    try:
        is_mapping = isinstance(value, _MAPPINGS)
        body = dict(value if type(value) is dict else as_stored(value)) if is_mapping else _members_of_object(value)
        if body is None:
            raise InvalidArgument(f"a document must be a JSON object, got a {type(value).__name__}")
        keeps_expiry = False
        if isinstance(value, Document) and value.metadata:
            carried, keeps_expiry = metadata_for(carried_metadata(value), id, collection)
            body[METADATA] = {name: part for name, part in carried.items() if name not in OF_ONE_READ}
        metadata = body.get(METADATA) or {}
        is_unnamed = collection is None and "@collection" not in metadata
        if not is_mapping and id is not None:
            body = _with_own_mark(body, type(value), collection or collection_of_id(id))
        if is_unnamed and id is not None:
            collection = collection_of_id(id) if is_mapping else plural(type(value).__name__)
        if collection is not None:
            body[METADATA] = {**metadata, "@collection": collection}
        return encode_untyped(body), is_unnamed, keeps_expiry
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error


_TEXTS = (bytes, bytearray, memoryview, str)
_MAPPINGS = (dict, Mapping)  # `isinstance` is much faster for dict than for Mapping.


def _with_own_mark(members: Members, kind: type, collection: str | None) -> Members:
    """Add the mark that a typed collection would store."""
    from pynori.api.mapping.marks import CLASS, mark_among_relatives  # slow to import

    if collection is None or folded(collection) == folded(plural(kind.__name__)):
        return members
    return members if (mark := mark_among_relatives(kind)) is None else {CLASS: mark, **members}


def _with_nested_marks(value: Any, text: bytes) -> bytes:
    """Return the JSON of an object, as a typed collection writes it if a subclass in it needs its mark."""
    from pynori.api.mapping.instances import dump_instance, find_lost_subclass, is_marked  # slow to import

    return text if find_lost_subclass(value) is None else to_json(dump_instance(value, False, is_marked))


def _members_of_object(value: Any) -> Members | None:
    if not (text := encode_untyped(value)).startswith(b"{"):
        return None
    if text.find(b"{", 1) >= 0:
        text = _with_nested_marks(value, text)
    members = members_of(text)
    return members | {METADATA: decode(bytes(members[METADATA]))} if METADATA in members else members
