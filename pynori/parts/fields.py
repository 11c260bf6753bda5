"""Checks the types of the fields in a configuration, or in another body of administration.

As in RavenDB, a switch may also be "true", "false", 0 or 1, and an integer may be a string. Null stands for a field
that is not given. Fields that the caller does not name stay as they are, for clients send many.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from pynori.errors import InvalidArgument

SHOWN_SIZE_MAX = 60  # characters of a wrong value in its refusal


class FieldType(NamedTuple):
    """A type for msgspec, and what a refusal calls it."""

    type: Any
    name: str


SWITCH = FieldType(bool, "true or false")
NUMBER = FieldType(int, "an integer")
TEXT = FieldType(str, "a string")
TEXTS = FieldType(list[str], "a list of strings")
OBJECT = FieldType(dict[str, Any], "an object")
OBJECTS = FieldType(list[dict[str, Any]], "a list of objects")
NAMED_TEXTS = FieldType(dict[str, str | None], "an object of strings")
NAMED_NUMBERS = FieldType(dict[str, int], "an object of integers")
NAMED_OBJECTS = FieldType(dict[str, dict[str, Any]], "an object of objects")


def typed(given: Mapping[str, Any], /, **types: FieldType) -> dict[str, Any]:
    """A copy in which the named fields have their types, unless they are missing or null. Raises: InvalidArgument."""
    checked = dict(given)
    for name, wanted in types.items():
        if given.get(name) is not None:
            try:
                checked[name] = msgspec.convert(given[name], wanted.type, strict=False)
            except msgspec.ValidationError:
                shown = msgspec.json.encode(given[name]).decode()[:SHOWN_SIZE_MAX]
                raise InvalidArgument(f"'{name}' must be {wanted.name}, got {shown}") from None
    return checked
