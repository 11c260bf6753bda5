"""Checks the types of the fields in the JSON body of an administrative request, such as a configuration.

As in RavenDB, a boolean (a *switch*) may also be "true", "false", 0 or 1, and an integer may be a string. Null means
that a field is not given. Fields that the caller does not name are left as they are, because clients send many that
Pynori does not use.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from pynori.errors import InvalidArgument

SHOWN_SIZE_MAX = 60  # How many characters of an invalid value the error message quotes.


class FieldType(NamedTuple):
    """A type for msgspec, and its description in error messages."""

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
    """Return a copy of `given` with the named fields converted to their types. Raises: InvalidArgument.

    Fields that are missing or null are left as they are.
    """
    checked = dict(given)
    for name, wanted in types.items():
        if given.get(name) is not None:
            try:
                checked[name] = msgspec.convert(given[name], wanted.type, strict=False)
            except msgspec.ValidationError:
                shown = msgspec.json.encode(given[name]).decode()[:SHOWN_SIZE_MAX]
                raise InvalidArgument(f"'{name}' must be {wanted.name}, got {shown}") from None
    return checked
