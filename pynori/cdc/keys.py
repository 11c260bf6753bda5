"""Keys that are equal in PostgreSQL but print differently, such as 7 in an `integer` and 7.00 in a `numeric(10,2)`.

A `Cast` spells the value of a join column as the key column of its parent does. A `numeric` without a scale has no one
spelling, so such a parent is looked for under each of `spellings`.
"""

from __future__ import annotations

import re
from typing import Literal, NamedTuple

from pynori.sql.postgresql_types import ColumnType

_MODIFIER_OFFSET = 4  # PostgreSQL adds it to the length or the precision of a type
_TRAILING_ZEROS_MAX = 20  # the scale of a quotient in PostgreSQL
_MIDNIGHT = "T00:00:00.0000000"
_TIME = re.compile(r"((?:\d{4}-\d\d-\d\dT)?\d\d:\d\d:\d\d)(?:\.(\d{1,7}))?(Z|\+00:00)?")
_FLOATS = ("float4", "float8")
_STRINGS = ("text", "varchar", "bpchar")


class KeyType(NamedTuple):
    """The type of a key column, which decides how equal values can be spelt. A part is one column of a key."""

    type: ColumnType
    modifier: int  # as in pg_attribute; -1: none

    @property
    def has_free_scale(self) -> bool:
        """Whether it is a `numeric` without a declared scale, which keeps 1.0 and 1.00 as they were written."""
        return self.type.name == "numeric" and self.modifier < 0

    @property
    def may_be_respelt(self) -> bool:
        """Whether a client that saves a document may write an equal value with other digits."""
        is_fixed_decimal = self.type.name == "numeric" and not self.has_free_scale
        return is_fixed_decimal or self.type.name in ("timestamp", "timestamptz", "time")

    def respelt(self, part: str) -> str:
        """Return a part of a key from a document as the task spells it."""
        if not self.may_be_respelt:
            return part
        if self.type.name == "numeric":
            return _with_scale(part, _scale(self))
        if (time := _TIME.fullmatch(part)) is None:
            return part
        return f"{time[1]}.{(time[2] or '').ljust(7, '0')}{'Z' if time[3] else ''}"

    def approximate(self, part: str) -> str | None:
        """Return what is left of a part of a key when a client saves it with less precision.

        None means that its spelling does not tell which value it was.
        """
        name = self.type.name
        if name in ("numeric", "money", *_FLOATS):
            try:
                return repr(float(part))
            except ValueError:
                return None
        if name in ("timestamp", "timestamptz", "time"):
            time = _TIME.fullmatch(part)
            if time is None or bool(time[3]) != (name == "timestamptz"):
                return None
            milliseconds = (time[2] or "").ljust(3, "0")[:3]
            return f"{time[1]}.{milliseconds}"
        if name == "timetz":
            return part[: len("00:00:00")]
        return None if name == "date" and "T" in part else part


class Cast(NamedTuple):
    """The conversion of a join column's value to the spelling of the parent's key column."""

    sql_type: Literal["bpchar", "text", "numeric", "float8", "timestamp", "date"]
    size: int = 0  # the length of a `bpchar`, or the scale of a `numeric`

    def apply(self, part: str) -> str:
        """Return the part of a key in the parent's spelling. One that no parent can have stays different from all."""
        match self.sql_type:
            case "bpchar" | "text":
                return part.rstrip(" ").ljust(self.size)
            case "numeric":
                return _with_scale(part, self.size)
            case "float8":
                return _with_scale(part, 1)
            case "timestamp":
                return part if "T" in part else part + _MIDNIGHT
            case "date":
                return part.removesuffix(_MIDNIGHT)

    def sql(self, column: str) -> str:
        """Return the expression that PostgreSQL compares with the parent's key."""
        return f"{column}::{'timestamp' if self.sql_type == 'date' else self.sql_type}"


def cast_between(child: KeyType, parent: KeyType) -> Cast | None:
    """Return the cast from a join column to its parent's key column, or None if equal values print the same."""
    source, target = child.type.name, parent.type.name
    if (source, child.modifier) == (target, parent.modifier):
        return None
    if target == "bpchar" and source in _STRINGS:
        return Cast("bpchar", max(0, parent.modifier - _MODIFIER_OFFSET))
    if target in _STRINGS and source == "bpchar":
        return Cast("text")
    is_fraction = source == "numeric" or source in _FLOATS
    if target == "numeric" and not parent.has_free_scale and (is_fraction or child.type.is_integer):
        is_same_scale = source == target and not child.has_free_scale and _scale(child) == _scale(parent)
        is_whole = child.type.is_integer and _scale(parent) == 0
        return None if is_same_scale or is_whole else Cast("numeric", _scale(parent))
    if parent.type.is_integer and is_fraction:
        return Cast("numeric")
    if target in _FLOATS and (source == "numeric" or child.type.is_integer):
        return Cast("float8")
    if (source, target) == ("date", "timestamp"):
        return Cast("timestamp")
    if (source, target) == ("timestamp", "date"):
        return Cast("date")
    return None


def shortest(number: str) -> str:
    """Return a number without the zeros at the end of its fraction."""
    return _with_scale(number, 0)


def spellings(number: str) -> list[str]:
    """Return the ways in which a `numeric` without a scale may print a number, the shortest first."""
    scale = len(shortest(number).partition(".")[2])
    return [_with_scale(number, scale + zeros) for zeros in range(_TRAILING_ZEROS_MAX + 1)]


def _scale(key_type: KeyType) -> int:
    """Return the scale of a `numeric` column, or 0 if it is negative, since that prints no fraction.

    The type modifier holds the scale in its low 11 bits, with a sign.
    """
    bits = (key_type.modifier - _MODIFIER_OFFSET) & 0x7FF
    return bits if bits < 0x400 else 0


def _with_scale(number: str, scale: int) -> str:
    """Return a number with `scale` digits after the point, or with more if the further ones are not zeros."""
    whole, _, fraction = number.partition(".")
    if not (whole.removeprefix("-") + fraction).isdigit():  # NaN, Infinity, or an exponent
        return number
    fraction = fraction.rstrip("0").ljust(scale, "0")
    return f"{whole}.{fraction}" if fraction else whole
