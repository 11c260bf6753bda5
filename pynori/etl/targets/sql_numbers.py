"""Finds the numbers that a SQL column would change without an error, although its type does not ask for that.

A type with decimal places, or a floating-point type, asks for fractions to be rounded. No type asks for another whole
number, and SQLite turns a long number into a float whatever the column's type is.
"""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import Final

from pynori.sql.addresses import Kind

Number = int | Decimal
_WITHOUT_PLACES: Final = re.compile(r"(?:numeric|decimal)\(\d+,0\)")


def exactness_test(kind: Kind, type: str) -> Callable[[Number], bool] | None:
    """Return the test that a number has to pass in a column, or None if there is none. type: in lower case."""
    if kind == "sqlite":
        if any(word in type for word in ("char", "clob", "text")):
            return None
        is_real = "int" not in type and any(word in type for word in ("real", "floa", "doub"))
        return partial(_is_fraction_or_survives, "d") if is_real else _fits_sqlite
    if type.startswith("double"):
        return partial(_is_fraction_or_survives, "d")
    if type.startswith(("real", "float")) and not type.endswith("[]"):
        return partial(_is_fraction_or_survives, "f")
    return _is_whole if _WITHOUT_PLACES.match(type) else None


def _is_whole(number: Number) -> bool:
    return isinstance(number, int) or number == number.to_integral_value()


def _fits_sqlite(number: Number) -> bool:
    return (isinstance(number, int) and -(2**63) <= number < 2**63) or _survives("d", number)


def _is_fraction_or_survives(float_format: str, number: Number) -> bool:
    return not _is_whole(number) or _survives(float_format, number)


def _survives(float_format: str, number: Number) -> bool:
    """Return whether all significant digits of a number can be read back from a float. float_format: of `struct`."""
    exact = Decimal(number)
    try:
        (stored,) = struct.unpack(float_format, struct.pack(float_format, float(exact)))
    except OverflowError:
        return False
    digit_count = len(bytes(exact.as_tuple().digits).rstrip(b"\0")) or 1
    return math.isfinite(stored) and exact in (Decimal(repr(stored)), Decimal(f"{stored:.{digit_count - 1}e}"))
