"""Translates the constraints of a value, such as `Field(gt=0)`, into a condition of the engine (`documents/edits.py`).

**Invariant:** a value that fulfils the condition is valid. The reverse need not hold, because the class judges whatever
the engine does not accept. So it does not matter whether the library of a class enforces a constraint.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Any, Final, get_origin

import msgspec

from pynori.api.values import to_json
from pynori.documents.edits import Tree
from pynori.runtime.system.imports import loaded

_BOUNDS: Final = {"gt": ">", "ge": ">=", "lt": "<", "le": "<="}
_LENGTHS: Final = ("min_length", "max_length")
_DESCRIPTIVE: Final = ("title", "description", "examples", "extra_json_schema", "extra")  # options of `msgspec.Meta`
_PLAIN_NOTES: Final = ("Gt", "Ge", "Lt", "Le", "Interval", "MinLen", "MaxLen", "Len")  # of `annotated_types`
_READINGS: Final = {int: "json", float: "float", Decimal: "decimal"}


class UnknownConstraint(Exception):
    """A part of an annotation may refuse or change a value in a way that the engine does not know."""


def constraint_tests(kind: Any, notes: Iterable[object]) -> list[Tree]:
    """Return the conditions for the extra arguments of an `Annotated` type. Raises UnknownConstraint."""
    options = (option for note in notes for option in _options_of(note))
    return [_test_of(kind, name, limit) for name, limit in options if limit is not None and name not in _DESCRIPTIVE]


def _options_of(note: object) -> Iterator[tuple[str, Any]]:
    """Yield the name and the value of each option of a note. A subclass of a known note may have code of its own."""
    kind = type(note)
    if note is None or kind is str:
        return
    if kind is msgspec.Meta:
        yield from ((name, getattr(note, name)) for name in dir(kind) if not name.startswith("_"))
    elif kind is loaded("pydantic.fields", "FieldInfo"):
        yield from (option for inner in getattr(note, "metadata", ()) for option in _options_of(inner))
    elif kind is loaded("pydantic.types", "StringConstraints"):
        yield from vars(note).items()
    elif kind.__module__ == "annotated_types" and kind.__name__ in _PLAIN_NOTES:
        yield from ((name, getattr(note, name, None)) for name in (*_BOUNDS, *_LENGTHS))
    else:
        raise UnknownConstraint


def _test_of(kind: Any, name: str, limit: object) -> Tree:
    if name in _BOUNDS and kind in _READINGS:
        return _BOUNDS[name], ("field", [], _READINGS[kind]), _operand_of(kind, limit)
    if name in _LENGTHS and (get_origin(kind) or kind) in (str, list) and type(limit) is int:
        length: Tree = "length", ("field", [], "json")
        return "compare", "<=", *((limit, length) if name == "min_length" else (length, limit))
    raise UnknownConstraint


def _operand_of(kind: Any, limit: Any) -> Tree:
    """Libraries differ in how they convert a limit of another type than the value's, unless it is a small integer."""
    is_small_integer = type(limit) is int and abs(limit) < 2**53
    if not (is_small_integer or (type(limit) is kind and kind is not int and math.isfinite(limit))):
        raise UnknownConstraint
    return ("decimal", msgspec.Raw(to_json(Decimal(limit)))) if kind is Decimal else limit
