"""Validates and converts the values in field expressions, such as the 10 in `P.price < 10`.

A condition is tested on objects, so each *operand* must have the form that the field has in an object. A value of
another type is converted if the field would read it as an equal value. Otherwise it is refused, since the condition
could never mean what the program intends.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date, timedelta
from decimal import Decimal
from typing import Any

import msgspec

from pynori.api.document import decode
from pynori.api.mapping import codec, dumpers, loaders, shapes
from pynori.api.mapping.instances import as_operand
from pynori.api.querying.paths import LISTS, FieldPath
from pynori.api.values import to_json
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin

NUMBERS = (int, float, Decimal)
OWN_TYPES = (str, int, bool, type(None))  # Types whose values need no conversion.


def operand_for(path: FieldPath, value: object, kind: Any = None) -> Any:
    """Return a value in the form that the field at `path` has in objects. Raises InvalidArgument.

    If the value stands for an item of a list, `kind` is the type of the items.
    """
    kind = path.kind if kind is None else kind
    if isinstance(value, list | tuple | set):
        raise InvalidArgument(f"'{path.title}' must be compared with a single value, got {value!r:.60}")
    value = without_numpy(value)
    if value is msgspec.UNSET:
        raise InvalidArgument(f"'{path.title}' must not be compared with UNSET. An unset field compares as None.")
    if isinstance(value, timedelta):
        raise InvalidArgument(f"queries cannot compare a timedelta, got one for '{path.title}'. Store seconds.")
    if isinstance(value, float | Decimal) and Decimal(value).is_nan():
        raise InvalidArgument(f"'{path.title}' must not be compared with NaN. For missing values, use None.")
    if shapes.stands_for(type(value)) is str and (
        type(value) not in path.types if path.is_address else path.writer is not None
    ):
        value = str(value)
    options = shapes.options_of(shapes.bare(kind))
    if any(shapes.bare(option) is Any for option in options):
        return _untyped(value, path)
    if value is None and kind is path.kind and (path.may_be_missing or msgspec.UnsetType in options):
        return None
    if _fits(value, options) or (path.is_id and _is_short_key(value)):
        return path.as_held(value)
    try:
        if (read := path.as_held(_as_read(value, kind, path))) == path.as_held(value):
            return read
    except codec.MISFITS:
        pass
    shown = re.sub(r"<\w+ '(.*)'>|typing\.", r"\1", str(shapes.bare(kind)))
    raise InvalidArgument(f"'{path.title}' must be compared with a {shown}, got {value!r:.60}")


def without_numpy(value: object) -> object:
    """Return a scalar of NumPy as Python's own, and anything else as it is."""
    return value.item() if getattr(value, "shape", None) == () and hasattr(value, "item") else value


def item_for(path: FieldPath, value: object, kind: Any) -> Any:
    """As `operand_for`, for an item to remove from a list. It may also be a list or a timedelta, which queries
    refuse.
    """
    if not isinstance(value, (*LISTS, timedelta)):
        return operand_for(path, value, kind)
    try:
        return _untyped(value, path) if path.is_untyped else _as_read(value, kind, path)
    except codec.MISFITS:
        raise InvalidArgument(
            f"expected an item of '{path.title}', got {value!r:.60}. Pass several as separate arguments."
        ) from None


def operand_under(path: FieldPath, operand: Any) -> Any:
    """Convert an operand that was given for the same stored field in another class, as far as that is possible."""
    if operand is None:
        return None
    kind = shapes.item_of(shapes.sole(path.kind)) if path.is_list else path.kind
    with suppress(InvalidArgument):
        return operand_for(path, operand, kind)
    with suppress(*codec.MISFITS):
        return path.as_held(loaders.loader_of(kind)(to_json(operand)))
    return operand


def _as_read(value: object, kind: Any, path: FieldPath) -> Any:
    """Return what `get` would give for a value that `put` has stored under this type. Raises one of MISFITS."""
    dumper = dumpers.dumper_of(kind, path.writer)
    return loaders.loader_of(kind)(to_json(dumper(value) if dumper else value))


def _untyped(value: object, path: FieldPath) -> Any:
    """Return what `get` would give for a value in a field without a type. Dates and times are not turned into
    strings.
    """
    if type(value) in OWN_TYPES or isinstance(value, date | float):
        return value
    if isinstance(value, Decimal) and not value.is_finite():
        return float(value)
    try:
        return as_operand(value, decode(to_json(value)))
    except codec.MISFITS as error:
        raise InvalidArgument(f"'{path.title}' cannot be compared with {value!r:.60}: {error}") from error


def _is_short_key(value: object) -> bool:
    return type(value) is int or type(value).__name__ == "UUID"


def _fits(value: object, options: list[Any]) -> bool:
    """Return whether a value can be compared with a field of these types as it is.

    It need not be a value that the field could hold: 9.5 fits an int, and a date fits a datetime.
    """
    origins = [shapes.origin_of(option) for option in options]
    if type(value) in origins:
        return True
    origins = list(map(shapes.stands_for, origins))
    if isinstance(value, NUMBERS) and not isinstance(value, bool):
        return any(origin in NUMBERS for origin in origins)
    if isinstance(value, date):
        return Builtin.DATE in origins or Builtin.DATETIME in origins
    return shapes.stands_for(str if isinstance(value, str) else type(value)) is str and str in origins
