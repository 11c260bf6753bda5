"""Turns the values in a field expression into the form that the objects have, or refuses them."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any

import msgspec

from pynori.api.computed import Computed
from pynori.api.document import decode
from pynori.api.mapping import codec, shapes
from pynori.api.querying.paths import LISTS, FieldPath
from pynori.api.values import to_json
from pynori.errors import InvalidArgument

NUMBERS = (int, float, Decimal)
OWN_TYPES = (str, int, bool, type(None))  # that every field which can have them reads as they are


def operand_for(path: FieldPath, value: object, kind: Any = None) -> Any:
    """A value as the objects have it. kind: of the items, if it is one of those. Raises: InvalidArgument."""
    kind = path.kind if kind is None else kind
    if isinstance(value, Computed | list | tuple | set):
        raise InvalidArgument(f"'{path.title}' must be compared with a single value, got {value!r:.60}")
    value = value.item() if getattr(value, "shape", None) == () and hasattr(value, "item") else value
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


def item_for(path: FieldPath, value: object, kind: Any) -> Any:
    """As `operand_for`, for an item that may be a list or a duration, which no query compares."""
    if not isinstance(value, (*LISTS, timedelta)):
        return operand_for(path, value, kind)
    try:
        return _untyped(value, path) if path.is_untyped else _as_read(value, kind, path)
    except codec.MISFITS:
        raise InvalidArgument(
            f"expected an item of '{path.title}', got {value!r:.60}. Pass several as separate arguments."
        ) from None


def operand_under(path: FieldPath, operand: Any) -> Any:
    """An operand that was given for the same stored field in another class, as the objects of this class have it."""
    if operand is None:
        return None
    kind = shapes.item_of(shapes.sole(path.kind)) if path.is_list else path.kind
    with suppress(InvalidArgument):
        return operand_for(path, operand, kind)
    with suppress(*codec.MISFITS):
        return path.as_held(codec.loader_of(kind)(to_json(operand)))
    return operand


def _as_read(value: object, kind: Any, path: FieldPath) -> Any:
    """A value after `put` and `get` with a type. Raises: MISFITS."""
    dumper = codec.dumper_of(kind, path.writer)
    return codec.loader_of(kind)(to_json(dumper(value) if dumper else value))


def _untyped(value: object, path: FieldPath) -> Any:
    """What `get` would return for a value that is put into a field without a type. Times stay times."""
    if type(value) in OWN_TYPES or isinstance(value, date | float):
        return value
    if isinstance(value, Decimal) and not value.is_finite():
        return float(value)
    try:
        return decode(to_json(value))
    except codec.MISFITS as error:
        raise InvalidArgument(f"'{path.title}' cannot be compared with {value!r:.60}: {error}") from error


def _is_short_key(value: object) -> bool:
    return type(value) is int or type(value).__name__ == "UUID"


def _fits(value: object, options: list[Any]) -> bool:
    """Bounds need not be values that the field could hold: 9.5 for an int, a date for a datetime."""
    origins = [shapes.origin_of(option) for option in options]
    if type(value) in origins:
        return True
    origins = list(map(shapes.stands_for, origins))
    if isinstance(value, NUMBERS) and not isinstance(value, bool):
        return any(origin in NUMBERS for origin in origins)
    if isinstance(value, date):
        return date in origins or datetime in origins
    return shapes.stands_for(str if isinstance(value, str) else type(value)) is str and str in origins
