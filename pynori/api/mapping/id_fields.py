"""The field of a class that stands for the id of its document. A read checks that the two agree."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from uuid import UUID

import msgspec

from pynori.api.document import decode
from pynori.api.keys import Key, is_foreign_id, is_key_of
from pynori.api.mapping.shapes import FieldShape, Shape, bare, sole
from pynori.api.names import folded
from pynori.api.records import Stored, metadata_of
from pynori.documents.numbers import id_prefix
from pynori.errors import DocumentDoesNotFit, InvalidArgument
from pynori.runtime.reporting.callers import warn_caller

ID_FIELDS = ("id", "Id")


def find_id_field(shape: Shape) -> FieldShape | None:
    """Return the id field of a collection's class, if any. Raises InvalidArgument if it was an ordinary field."""
    field = next((shape.by_attribute[name] for name in ID_FIELDS if name in shape.by_attribute), None)
    if field is None:
        return None
    for name in field.former_names:
        if name.strip("_").lower() != "id":
            raise InvalidArgument(
                f"{shape.of.__name__}.{field.attribute} is the id of the document, so it cannot read the former field "
                f"'{name}'. Give the field another name, or change the ids with step.move() in a migration."
            )
    return field


def given_key(field: FieldShape, values: Mapping[str, Any]) -> Any:
    """Return the first key that some values have under a name of the id field, or None."""
    keys = (values.get(name) for name in field.read_names or (field.name, *field.other_names))
    return next((key for key in keys if key is not None and key is not msgspec.UNSET and key != ""), None)


def is_numbered(field: FieldShape) -> bool:
    """Return whether an id field is `int | None`, so that it gets a generated number."""
    return sole(field.kind) is int and bare(field.kind) is not int


def optional_key_type(field: FieldShape) -> type | None:
    """Return `int` or `UUID` if an id field is that or None, so that it receives the key of its document."""
    kind: type = sole(field.kind)
    return kind if kind in (int, UUID) and bare(field.kind) is not kind else None


def require_number(field: FieldShape, value: object, stored: Stored) -> None:
    """Raise DocumentDoesNotFit if an object was read without a number, since its put would add a second document."""
    if _key_in(field, value) is not None or metadata_of(stored.json).is_projection:
        return
    raise _misfit(
        stored,
        f"the field '{field.attribute}' needs an integer key, got document '{stored.id}'. Declare the field as "
        "`str | None`, or change the id with step.move() in a migration.",
    )


def _key_in(field: FieldShape, value: object) -> object:
    return value.get(field.name) if isinstance(value, dict) else getattr(value, field.attribute, None)


def _misfit(stored: Stored, message: str) -> DocumentDoesNotFit:
    refusal = DocumentDoesNotFit(message)
    vars(refusal)["document_id"] = stored.id
    return refusal


def warn_if_hidden(field: FieldShape, text: msgspec.Raw | None, stored: Stored) -> None:
    """Warn if the stored JSON of a string id field has a value that the document's id does not show.

    Another id with the same prefix is not such a value, since a copy has that of its original.
    """
    value: object = None if text is None else decode(text)
    if value in (None, "", stored.id) or not _differs(stored, str(value)):
        return
    if not folded(str(value)).startswith(folded(stored.id.partition("/")[0]) + "/"):
        warn_caller(
            f"a document has a property '{field.name}' that is not its id. The class gets the id in its place, and a "
            "put overwrites the property. To keep it, give it another name with a migration."
        )


def check_fixed_key(field: FieldShape, value: object, stored: Stored) -> None:
    """Check an id field that cannot receive the whole id, such as an integer, against the document that was read.

    Raise DocumentDoesNotFit if the document has a foreign id, which is its only key. Warn of any other mismatch.
    """
    key = getattr(value, field.attribute, None)
    if type(key) is int:
        text = str(key)
    elif type(key) is UUID:
        text = msgspec.to_builtins(key)  # It is several times as fast as str().
    else:
        text = ""
    prefix = id_prefix(stored.collection)
    if stored.id == prefix + text:
        return
    if is_foreign_id(prefix, stored.id):
        _require_whole_id(field, _key_in(field, value), stored)
    if text and _differs(stored, text):
        warn_caller(
            f"the field '{field.attribute}' of an object does not match the id of its document, so a put would replace "
            "another document. Use update(), or correct the field or the id with a migration."
        )


def _require_whole_id(field: FieldShape, key: object, stored: Stored) -> None:
    if not isinstance(key, Key) or is_key_of(id_prefix(stored.collection), key, stored.id):
        return
    if stored.collection in ("", "@empty") or metadata_of(stored.json).is_projection:
        return
    raise _misfit(
        stored,
        f"the key {key!s:.60} in the field '{field.attribute}' does not find document '{stored.id}' in "
        f"'{stored.collection}', so a put would create a second one. Declare the field as `str`, or give the id the "
        f"prefix '{id_prefix(stored.collection)}' with step.move() in a migration.",
    )


def _differs(stored: Stored, key: str) -> bool:
    """Return whether a whole document has another key."""
    if not stored.id or folded(stored.id.rpartition("/")[2]) == folded(key):
        return False
    return not metadata_of(stored.json).is_projection
