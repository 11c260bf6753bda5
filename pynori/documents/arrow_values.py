"""Converts an Arrow column to Python values, including the times that Arrow's own conversion would cut off.

It needs pyarrow, which is optional.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pyarrow as pa

from pynori.documents.precise_times import duration_of, with_nanoseconds
from pynori.errors import InvalidArgument

# The extension types whose storage is meaningless without the library that has exported them.
_OPAQUE_EXTENSIONS = ("arrow.opaque", "pandas.period")
_UNITS_PER_DAY = {"s": 86_400, "ms": 86_400 * 10**3, "us": 86_400 * 10**6, "ns": 86_400 * 10**9}


def values_of(name: str, column: Any) -> list[Any]:
    """Return the values of the column with this name. Raises InvalidArgument."""
    types = list(types_within(column.type))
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


def types_within(kind: Any) -> Iterator[Any]:
    yield kind
    if pa.types.is_dictionary(kind):
        yield from types_within(kind.value_type)
    for position in range(kind.num_fields):
        yield from types_within(kind.field(position).type)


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
