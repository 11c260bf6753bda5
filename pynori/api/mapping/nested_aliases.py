"""Names the fields of a dataclass or a TypedDict that is inside a pydantic model.

Two libraries handle such an object. pydantic uses its aliases. The codec uses its attributes, and takes over for marks,
Decimals and assigned values. Documents therefore have either form, and keep it. Each library gets the JSON with the
names that it reads, so that neither ignores a value.
"""

from __future__ import annotations

from collections import Counter
from functools import lru_cache
from typing import Literal

from pynori.api.mapping.core_schemas import Aliases, aliases_within
from pynori.api.mapping.naming_rules import with_derived_names
from pynori.api.mapping.shapes import CLASSES_CACHED, FieldShape, Shape, shape_of, with_names
from pynori.errors import InvalidArgument

# Whom the names are for. In "documents", an alias and an attribute stay as they are.
Reader = Literal["documents", "pydantic", "codec"]


@lru_cache(CLASSES_CACHED)
def _aliases_in(model: Shape) -> dict[type, dict[str, Aliases]]:
    return aliases_within(model.of)


def _aliases_of(shape: Shape, model: Shape) -> dict[str, Aliases]:
    """Return the aliases of a class inside a model. pydantic does not know a subclass, which only its mark names.

    That has the aliases of its base. Its own fields keep their attributes, and are also read by the model's generator.
    """
    known = _aliases_in(model)
    base = next((base for base in shape.of.__mro__ if base in known), None)
    if base is None or base is shape.of:
        return known.get(shape.of, {})
    own = {
        field.attribute: Aliases(field.attribute, [field.attribute, *with_derived_names(model.of, field.read_names)])
        for field in shape.fields
        if field.attribute not in base.__dataclass_fields__
    }
    return own | known[base]


def has_nested_aliases(shape: Shape) -> bool:
    """Return whether a class is a pydantic model that holds a dataclass or a TypedDict with aliases."""
    return shape.library == "pydantic" and any(_aliases_in(shape).values())


@lru_cache(CLASSES_CACHED)
def shape_in_model(shape: Shape, model: Shape, reader: Reader) -> Shape:
    """Return the shape of a class inside a model. The name of each field is the one that `reader` needs."""
    aliases = _aliases_of(shape, model)
    if not aliases:
        return shape
    names = {attribute: _names_of(attribute, alias) for attribute, alias in aliases.items()}
    uses = Counter(name for field in shape.fields for name in names.get(field.attribute, [field.attribute]))

    def respell(field: FieldShape) -> FieldShape:
        own_names = names.get(field.attribute, [])
        if reader == "documents" or not own_names:
            return with_names(field, [field.attribute], field.former_names)
        written, choices = aliases[field.attribute]
        if any(isinstance(choice, list) or uses[choice] > 1 for choice in choices):
            # Only pydantic can rank alias paths and shared names, so only the two names that are written may move.
            own_names = [written, field.attribute]
            if written not in choices or any(uses[name] > 1 for name in own_names):
                return with_names(field, [field.attribute], field.former_names)
        name = field.attribute if reader == "codec" else written if written in choices else own_names[0]
        return with_names(field._replace(name=name), own_names, with_derived_names(model.of, field.former_names))

    return Shape(shape.kind, shape.library, list(map(respell, shape.fields)), shape.is_passive)


def check_nested_aliases(model: Shape) -> None:
    """Raise InvalidArgument if a model writes the field of a nested class under a name that cannot be read."""
    for owner, aliases in _aliases_in(model).items():
        shape = shape_of(owner)
        for attribute, (written, choices) in aliases.items():
            if shape is None or attribute not in shape.by_attribute or written in choices:
                continue
            if shape_in_model(shape, model, "pydantic").by_attribute[attribute].name not in choices:
                raise InvalidArgument(
                    f"{owner.__name__}.{attribute} is written as '{written}' but read as {choices!r}, so its value "
                    f"would be lost. Add '{written}' to its validation_alias with AliasChoices."
                )


def _names_of(attribute: str, aliases: Aliases) -> list[str]:
    """Return all names of a field, the one that counts first."""
    names = [choice for choice in aliases.choices if isinstance(choice, str)]
    return list(dict.fromkeys([*names, aliases.written, attribute]))
