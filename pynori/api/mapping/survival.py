"""Checks that a value survives being stored: compares it with what was read back from its JSON.

`loss_of` returns the first part that differs, as a `Loss`, so that a write can be refused with an exact message.

A conversion that the annotation asks for is not a loss. For example, a tuple in a `list[str]` field may come back as a
list. In a field of the type `Any`, the same conversion is a loss.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Mapping
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, NamedTuple

from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import FieldShape, Shape, item_of, shape_of
from pynori.api.values import registered, to_json

_PLAIN = (str, bytes, int, float, Decimal, list, tuple, dict, set)


class Loss(NamedTuple):
    """A part of a value that is not read back as it was given. `path` locates it, as in `.lines[0].price`."""

    path: str
    given: Any
    read: Any

    def __str__(self) -> str:
        return f"`{self.path.lstrip('.') or 'it'}` is {self.given!r:.60}, but would be read back as {self.read!r:.60}"


def loss_of(given: Any, read: Any, kind: Any, converts: bool = False, skipped: str | None = None) -> Loss | None:
    """Return the first difference between `given` and `read`, or None if the value has survived.

    `kind` is the value's annotation. With `converts`, a given string may be read as the declared type, such as a date.
    `skipped` names an attribute that is not compared.
    """
    if _is_equal(given, read):
        return None
    kind = shapes.sole(kind)
    is_declared = kind is not Any
    if shapes.is_vector(kind) or (converts and is_declared and isinstance(given, str) and type(read) is not str):
        return None
    if (custom := registered(type(given))) and type(read) is type(given):
        is_same = to_json(custom.encode(given)) == to_json(custom.encode(read))
    elif shape := shape_of(kind if isinstance(read, dict) else type(read)):
        if type(given) is type(read):
            return _loss_in_record(given, read, shape, converts, skipped)
        # Anything else, such as a dict, was meant to be converted to the class.
        is_same = not isinstance(given, shape.of if shape.library != "typed dict" else ())
    elif isinstance(given, Mapping) and isinstance(read, Mapping) and given.keys() == read.keys():
        losses = ((f"[{key!r}]", loss_of(given[key], read[key], item_of(kind), converts)) for key in given)
        return _first_loss(losses)
    elif shapes.is_array(type(read)):
        numpy = sys.modules["numpy"]
        wanted = numpy.asarray(given, None if shapes.is_array(type(given)) else read.dtype)
        is_same = numpy.array_equal(wanted, read, equal_nan=wanted.dtype.kind == read.dtype.kind == "f")
    elif isinstance(read, list | tuple | deque) and (is_declared or type(given) is type(read)):
        pairs = enumerate(zip(given, read, strict=False))
        loss = _first_loss((f"[{index}]", loss_of(*pair, item_of(kind, index), converts)) for index, pair in pairs)
        if loss is not None:
            return loss
        is_same = len(given) == len(read)
    elif isinstance(read, set | frozenset):
        is_same = is_declared and read == set(given)
    elif isinstance(given, datetime) and isinstance(read, datetime) and given.tzinfo and read.tzinfo:
        # In the hour that the end of daylight saving time repeats, == is always false across time zones.
        is_same = given.astimezone(UTC) == read.astimezone(UTC)
    elif isinstance(given, float | Decimal) and isinstance(read, float | Decimal):
        # Only NaN differs from itself.
        is_same = (is_declared and Decimal(str(given)) == Decimal(str(read))) or (given != given and read != read)
    else:  # A class without `__eq__` cannot be compared, so the same type has to do.
        is_same = type(given) is type(read) and getattr(type(given), "__eq__", None) is object.__eq__
    return None if is_same else Loss("", given, read)


def _is_equal(given: Any, read: Any) -> bool:
    try:
        return bool(given == read) and not getattr(type(given), "ndim", None)
    except ValueError, TypeError, ArithmeticError:  # The comparison of arrays has no single truth value.
        return False


def _first_loss(losses: Any) -> Loss | None:
    """Return the first loss among pairs (path step, loss or None), with its step put in front of its path."""
    return next((loss._replace(path=step + loss.path) for step, loss in losses if loss is not None), None)


def _given_value(given: Any, read: Any, shape: Shape, field: FieldShape) -> Any:
    """Return the value of a field. A TypedDict may have it under a former name."""
    if shape.library != "typed dict":
        return shape.value_of(given, field)
    return next((given[name] for name in field.read_names if name in given), shape.value_of(read, field))


def _loss_in_record(given: Any, read: Any, shape: Shape, converts: bool, skipped: str | None) -> Loss | None:
    """Return the first loss among the fields of two objects of one class, including pydantic's extra and
    private ones.
    """
    parts = [
        (field.attribute, _given_value(given, read, shape, field), shape.value_of(read, field), field.kind)
        for field in shape.fields
        if field.is_stored and field.attribute != skipped
    ]
    if shape.library == "pydantic":
        for table in ("__pydantic_extra__", "__pydantic_private__"):
            given_values = getattr(given, table, None) or {}
            read_values = getattr(read, table, None) or {}
            # A private attribute that is no data, such as a lock or a connection, is not meant to be stored.
            names = [name for name, value in given_values.items() if "extra" in table or isinstance(value, _PLAIN)]
            # An extra field under another name of a field is read as that field, and is refused if it differs.
            names = [name for name in names if not any(name in field.other_names for field in shape.renamed)]
            parts += [(name, given_values[name], read_values.get(name), Any) for name in names]
    return _first_loss(
        (f".{name}", loss_of(given_part, read_part, kind, converts)) for name, given_part, read_part, kind in parts
    )
