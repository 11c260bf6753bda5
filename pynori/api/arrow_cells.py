"""Converts an Arrow column to Python values, including the times that Arrow's own conversion would cut off."""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Iterator
from contextlib import suppress
from types import NoneType
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from pynori.api.precise_times import duration_of, with_nanoseconds
from pynori.errors import InvalidArgument
from pynori.runtime.reporting.callers import warn_caller

# The extension types whose storage is meaningless without the library that has exported them.
_OPAQUE_EXTENSIONS = ("arrow.opaque", "pandas.period")
_UNITS_PER_DAY = {"s": 86_400, "ms": 86_400 * 10**3, "us": 86_400 * 10**6, "ns": 86_400 * 10**9}


def cells_of(name: str, column: Any, written: Container[str] | None) -> list[Any]:
    """Return the cells of the column with this name, checked as by `check_finite`. Raises InvalidArgument."""
    cells = _convert(name, column, list(_types_within(column.type)))
    return check_finite(name, cells, written) if _may_have_infinity(column) else cells


def _may_have_infinity(column: Any) -> bool:
    """Search the flat values of the usual types, which is much faster than a search of the cells."""
    if not any(map(pa.types.is_floating, _types_within(column.type))):
        return False
    if isinstance(column, pa.FloatArray | pa.DoubleArray):
        return bool(pc.any(pc.is_inf(column)).as_py())
    if isinstance(column, pa.StructArray):
        return any(map(_may_have_infinity, column.flatten()))
    if type(column) in (pa.ListArray, pa.LargeListArray, pa.FixedSizeListArray):
        return _may_have_infinity(column.flatten())
    return True


def check_finite(name: str, cells: list[Any], written: Container[str] | None) -> list[Any]:
    """Return the cells of a column, and warn of an infinite float if it is among the `written` ones (None for all)."""
    if (written is None or name in written) and _has_infinity(cells):
        warn_caller(
            f"the column '{name}' has infinite numbers, which JSON cannot hold. Where they are written, they become "
            "null or are refused by the class.",
            UserWarning,
        )
    return cells


def _has_infinity(values: Collection[Any]) -> bool:
    types = set(map(type, values))
    if types <= {float, NoneType}:  # the fast path for a column or a list of floats
        return math.inf in values or -math.inf in values
    if types.isdisjoint((float, dict, list, tuple)):
        return False
    for value in values:
        if isinstance(value, float) and math.isinf(value):
            return True
        if isinstance(value, dict | list | tuple) and _has_infinity(
            value.values() if isinstance(value, dict) else value
        ):
            return True
    return False


def _convert(name: str, column: Any, types: list[Any]) -> list[Any]:
    for kind in types:
        if getattr(kind, "extension_name", "") in _OPAQUE_EXTENSIONS:
            raise InvalidArgument(
                f"the column '{name}' has the type {kind}, whose values only its own library knows. Cast it to "
                "strings, or pass that library's own table."
            )
    try:
        if any(map(pa.types.is_time, types)) and not _is_valid(column):
            return list(map(_value_of, column))
        if not any(_has_nanoseconds(kind) or pa.types.is_interval(kind) for kind in types):
            return list(column.to_pylist())
        if _has_nanoseconds(column.type):
            with suppress(pa.ArrowInvalid):  # The cast fails if it would lose anything.
                return list(column.cast(_in_microseconds(column.type)).to_pylist())
        return list(map(_value_of, column))
    except (pa.ArrowException, ValueError, OverflowError) as error:
        raise InvalidArgument(f"the table cannot be read: {error} - in the column '{name}'") from error


def _is_valid(column: Any) -> bool:
    """Return whether Arrow allows all values. It does not allow SQL's time 24:00:00, and converts it to 00:00:00."""
    try:
        column.validate(full=True)
    except pa.ArrowInvalid:
        return False
    return True


def _types_within(kind: Any) -> Iterator[Any]:
    yield kind
    if pa.types.is_dictionary(kind):
        yield from _types_within(kind.value_type)
    for position in range(kind.num_fields):
        yield from _types_within(kind.field(position).type)


def _has_nanoseconds(kind: Any) -> bool:
    return getattr(kind, "unit", "") == "ns"


def _in_microseconds(kind: Any) -> Any:
    if pa.types.is_timestamp(kind):
        return pa.timestamp("us", kind.tz)
    return pa.time64("us") if pa.types.is_time(kind) else pa.duration("us")


def _value_of(scalar: Any) -> Any:
    if scalar is None or not scalar.is_valid:
        return None
    if pa.types.is_time(scalar.type) and scalar.value == _UNITS_PER_DAY[scalar.type.unit]:
        return "24:00:00"
    if _has_nanoseconds(scalar.type):
        microseconds, nanoseconds = divmod(scalar.value, 1_000)
        return with_nanoseconds(pa.scalar(microseconds, _in_microseconds(scalar.type)).as_py(), nanoseconds)
    if pa.types.is_interval(scalar.type):
        return duration_of(*scalar.as_py())
    if isinstance(scalar, pa.StructScalar):
        return {name: _value_of(member) for name, member in scalar.items()}
    if isinstance(scalar, pa.MapScalar):
        return [(_value_of(entry[0]), _value_of(entry[1])) for entry in scalar.values]
    if isinstance(scalar, pa.ListScalar):
        return list(map(_value_of, scalar.values))
    if isinstance(scalar, pa.DictionaryScalar | pa.UnionScalar | pa.RunEndEncodedScalar):
        return _value_of(scalar.value)
    return scalar.as_py()
