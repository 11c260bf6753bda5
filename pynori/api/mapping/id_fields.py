"""The field of a class that stands for the id of its document. **Invariant:** it hides no other value in silence."""

from __future__ import annotations

from uuid import UUID

import msgspec

from pynori.api.document import decode
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.names import folded
from pynori.errors import InvalidArgument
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


def warn_if_hidden(field: FieldShape, text: msgspec.Raw | None, id: str) -> None:
    """Warn if the stored JSON of a string id field has a value that the document's id does not show.

    The id of another document is not such a value, since a copy has that of its original.
    """
    value: object = None if text is None else decode(text)
    if value in (None, "", id) or "/" in str(value) or _is_key_of(id, value):
        return
    warn_caller(
        f"a document has a property '{field.name}' that is not its id. The class gets the id in its place, and a put "
        "overwrites the property. To keep it, give it another name with a migration."
    )


def warn_if_misplaced(field: FieldShape, key: object, id: str) -> None:
    """Warn if the number or UUID in an id field leads to another document than the one from which it was read."""
    if type(key) in (int, UUID) and not id.endswith(f"/{key}") and not _is_key_of(id, key):
        warn_caller(
            f"the field '{field.attribute}' of an object does not match the id of its document, so a put would replace "
            "another document. Use update(), or correct the field or the id with a migration."
        )


def _is_key_of(id: str, key: object) -> bool:
    return folded(id.rpartition("/")[2]) == folded(str(key))
