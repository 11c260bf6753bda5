"""Writes the JSON of a whole document's value, and names the field at fault if that fails."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, get_args
from uuid import UUID

import msgspec

from pynori.api.document import unwritable
from pynori.api.mapping import dumpers, shapes
from pynori.api.mapping.shapes import shape_of
from pynori.api.untyped import encode_untyped
from pynori.api.values import is_pydantic, to_json
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin


def is_written_alike(kind: Any) -> bool:
    """Return whether pydantic writes a type exactly as this API stores it. The types inside it are not checked."""
    is_container = shapes.is_sequence(kind) or shapes.is_mapping(kind) or shapes.options_of(kind) != [kind]
    return (
        kind in (str, int, float, bool, type(None), Builtin.DATE, Builtin.DATETIME, UUID)
        or (is_container and bool(get_args(kind)))
        or (
            is_pydantic(kind)
            and kind.model_config.get("extra") != "allow"
            and "ser_json_inf_nan" not in kind.model_config
            and not any(field.is_custom for field in getattr(shape_of(kind), "fields", ()))
        )
    )


def object_text(value: Any, dump: dumpers.Dumper | None, writes_itself: bool = False) -> bytes:
    """Return the JSON of a value, which must be an object. With `writes_itself`, pydantic's serializer may be used."""
    try:
        prepared = value if dump is None else dump(value)
        if writes_itself and prepared is value:
            text: bytes = value.model_dump_json(by_alias=True, round_trip=True).encode()
        else:
            text = encode_untyped(value) if dump is None else to_json(prepared)
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(f"{error}{_unwritable_field_hint(value, error)}") from error
    if not text.startswith(b"{"):
        raise InvalidArgument(f"a document must be a JSON object, got a {type(value).__name__}")
    return text


def _unwritable_field_hint(value: Any, error: Exception) -> str:
    """Return a suffix for an error message that names the first field which cannot be written, or ""."""
    if " - in `" in str(error) or isinstance(error, RecursionError):
        return ""
    shape = shape_of(type(value))
    fields = {field.attribute: shape.value_of(value, field) for field in shape.fields} if shape else value
    if not isinstance(fields, Mapping):
        return ""
    for name, field_value in fields.items():
        try:
            to_json({"": field_value} if field_value is not msgspec.UNSET else None)
        except TypeError, ValueError, RecursionError:
            return f" - in `{name}`"
    return ""
