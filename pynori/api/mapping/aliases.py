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

    A name that another field has or reads is kept. Raises InvalidArgument if the value under it would win.
    """
    kept_names = shape.shared_names.union(shape.by_name)
    for field in fields:
        for name in set(field.other_names) - kept_names:
            members.pop(name, None)
        source = next((name for name in field.read_names if name in members), field.name)
        if field.name in members and members[source] != members[field.name]:
            raise InvalidArgument(
                f"{shape.of.__name__}.{field.attribute} cannot be changed, because it is read from '{source}', which "
                f"another field uses too. Put '{field.name}' first in its AliasChoices."
            )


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
