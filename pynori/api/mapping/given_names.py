"""Decides which field of a class gets each value of a dict, or of an object of another class.

**Invariant:** a value whose attribute or stored name names a field of the class reaches that field. A name under which
the class reads documents comes first. Every write applies this through its dumper (`dumpers.py`), at any depth.
A class whose validator reads the given names gets them unchanged, also those of the objects inside, with a warning.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import NoneType
from typing import Any, get_args

import msgspec

from pynori.api.mapping.shapes import FieldShape, Shape, bare
from pynori.runtime.reporting.callers import warn_caller


class Matched(dict[str, Any]):
    """Properties that were matched with fields. The JSON of the given value must not be written in their place."""


def has_matched(dumped: Any) -> bool:
    """Return whether the result of a dumper has `Matched` properties at any depth."""
    if isinstance(dumped, dict):
        return type(dumped) is Matched or any(map(has_matched, dumped.values()))
    return isinstance(dumped, list) and any(map(has_matched, dumped))


def match_names(union: Sequence[Shape], target: Shape, attributes: Mapping[str, str]) -> dict[str, str]:
    """Return the new name of each given property that needs one. `attributes` has their attributes by stored name."""
    known = {name for shape in (target, *union) for field in shape.fields for name in (field.name, *field.other_names)}
    unread = {name: attribute for name, attribute in attributes.items() if name not in known}
    new_names = {}
    for field in target.fields:
        if not unread or not field.read_names or any(name in attributes for name in field.read_names):
            continue
        sources = [name for name, attribute in unread.items() if attribute in field.read_names]
        sources += [name for name, attribute in unread.items() if field.attribute in (name, attribute)]
        if sources:
            new_names[sources[0]] = field.name
            del unread[sources[0]]
    if new_names and _reads_given_names(target):
        warn_of_given_names(target.of.__name__)
        return {}
    return new_names


def warn_of_given_names(title: str) -> None:
    warn_caller(
        f"a value for {title} names a field by its attribute instead of its alias. A validator gets it as it is, and "
        "it is dropped unless that converts it. Use the alias, or set populate_by_name."
    )


def _reads_given_names(shape: Shape) -> bool:
    """Return whether a pydantic model has a validator that gets the whole input, and so may convert it."""
    if shape.library != "pydantic":
        return False
    decorators = shape.of.__pydantic_decorators__
    validators = [*decorators.model_validators.values(), *decorators.root_validators.values()]
    return any(validator.info.mode != "after" for validator in validators)


def reads_given_value(shape: Shape, field: FieldShape) -> bool:
    """Return whether a validator of a pydantic model gets a field's value before the class of that field does."""
    if shape.library != "pydantic":
        return False
    decorators = shape.of.__pydantic_decorators__
    for validator in (*decorators.field_validators.values(), *decorators.validators.values()):
        if validator.info.mode != "after" and not {field.attribute, "*"}.isdisjoint(validator.info.fields):
            return True
    notes = repr([shape.of.model_fields[field.attribute].metadata, field.kind])
    return _reads_given_names(shape) or any(f"{mode}Validator(" in notes for mode in ("Before", "Wrap", "Plain"))


def match_keys(union: Sequence[Shape], target: Shape, value: Any) -> Any:
    """Return a mapping with stored names in the place of attributes, or the very value if it needs no change."""
    if not target.unread_attributes or target.unread_attributes.isdisjoint(value):
        return value
    new_names = match_names(union, target, {key: key for key in value})
    return rename(value, new_names) if new_names else value


def rename(properties: Mapping[str, Any], new_names: Mapping[str, str]) -> Matched:
    return Matched({new_names.get(name, name): part for name, part in properties.items()})


def omissible_values(own: Shape, target: Shape, values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values for fields of `target` that `omit_defaults` may leave out of the JSON of a struct.

    None stands for "not given" if the field cannot hold it.
    """
    if own.library != "msgspec" or not own.of.__struct_config__.omit_defaults:
        return {}
    kinds = {name: bare(field.kind) for field in target.fields for name in field.read_names}
    return {
        name: part
        for name, part in values.items()
        if name in kinds and part is not msgspec.UNSET
        if part is not None or kinds[name] is Any or NoneType in get_args(kinds[name])
    }
