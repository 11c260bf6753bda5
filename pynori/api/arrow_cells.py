"""Converts an Arrow column to the cells of rows, and looks for the numbers that JSON cannot hold."""

from __future__ import annotations

import math
from collections.abc import Collection, Container
from types import NoneType
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from pynori.documents.arrow_values import types_within, values_of
from pynori.runtime.reporting.callers import warn_caller


def cells_of(name: str, column: Any, written: Container[str] | None) -> list[Any]:
    """Return the cells of the column with this name, checked as by `check_finite`. Raises InvalidArgument."""
    cells = values_of(name, column)
    return check_finite(name, cells, written) if _may_have_infinity(column) else cells


def _may_have_infinity(column: Any) -> bool:
    """Search the flat values of the usual types, which is much faster than a search of the cells."""
    if not any(map(pa.types.is_floating, types_within(column.type))):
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
