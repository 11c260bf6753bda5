"""Keeps the aliases of fields from losing a value that is written."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from pynori.api.document import Members
from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.errors import InvalidArgument


def drop_other_names(members: Members, fields: Iterable[FieldShape], shape: Shape) -> None:
    """Remove the properties under the aliases of some changed fields, or an old value might win over the new one.

    An alias that is the name of another field is kept.
    """
    own_names = {field.name for field in shape.fields}
    for name in (name for alias_owner in fields for name in alias_owner.other_names):
        if name not in own_names:
            members.pop(name, None)


def check_aliases(kind: Any) -> None:
    """Raise InvalidArgument if a pydantic field, at any depth, is written under a name from which it is not read."""
    for shape in filter(None, map(shape_of, shapes.types_within(kind))):
        if shape.library != "pydantic":
            continue
        config = getattr(shape.of, "model_config", {})
        by_name = config.get("populate_by_name") or config.get("validate_by_name")
        for name, field in shape.of.model_fields.items():
            written = field.serialization_alias or name
            alias = field.validation_alias or name
            if not (field.exclude or written in getattr(alias, "choices", [alias]) or (by_name and written == name)):
                raise InvalidArgument(
                    f"{shape.of.__name__}.{name} is written as '{written}' but read as {alias!r}, so its value would "
                    f"be lost. Add '{written}' to its validation_alias with AliasChoices."
                )
