"""The plan of a *report*, which scans a collection and folds it into groups (`ext/pynori_core/reports/`).

RQL is compiled to such a plan, and the Python API sends one as JSON. This module does not import the engine. The parts
of a plan are trees of arrays:

- A *stored value* is `["constant", json]`, or `["slot", n]`: the document for 0, and otherwise the item of the n-th
  enclosing loop. These lead from one to another: `["member", of, "dotted.path"]`, `["at", of, position]`,
  `["entries", of]` for RQL's `[]`, `["load", id]`, `["metadata", of]`, and `["attribute", of, name, default as json]`,
  which has Python's meaning, and need not have a default.
- A *value* is a stored one, `["id"]`, `[sign, value, value]` with "+", "-", "*", "/" or "coalesce", `["part", value,
  position in TIME_PARTS]`, `["substring", value, start, count]`, or `[name, value]` with "length", "floor", "lower",
  "time" (a timestamp as a point in time), "float" or "decimal" (a stored number as that type of Python).
- A *condition* is `["and", ...]`, `["or", ...]`, `["not", condition]`, `["exists", value]`, `["in", value, ...]`,
  `[test, value, value]` with "<", "<=", "starts" or "ends", `["indexed", stored value, json]` with a
  `pynori_core.sieve.FieldTest`, or the loop `["any", stored value, condition]`.
- An *input* is a value, or the loop `["each", stored value, input]`.

A loop takes anything but an array for its only item.
"""

from __future__ import annotations

import math
from decimal import Decimal
from typing import Any, Final, Literal

import msgspec

Tree = Any
Function = Literal["numbers", "sum", "min", "max", "distinct"]  # The first and the last are counts.
REPORT_FUNCTION: Final = "pynori.report"  # in `select`, with the JSON of a plan that has `objects`
TIME_PARTS: Final = ("year", "month", "day", "hour", "minute", "second")
DOCUMENT: Final = ("slot", 0)
ONE: Final = ("constant", "1")
LENGTH_MAX: Final = 2**31 - 1  # of the numbers in a tree


class Objects(msgspec.Struct, frozen=True):
    """Gives a plan the meaning of field expressions. The database then declines unless it is sure of every document."""

    where: str  # the JSON of a condition of `edits.py`
    type: str  # the JSON of a type of `edits.py`
    doubts_archived: bool = False
    documents_max: int | None = None  # It also declines a larger collection.


class ScanPlan(msgspec.Struct):
    """Each combination of the items of `loops` is a row. Those that pass `where` are grouped by `keys`."""

    loops: list[Tree] = []
    where: Tree = ("and",)
    keys: list[Tree] = []
    inputs: list[tuple[Tree, bool]] = []  # each with whether its timestamps are ordered as points in time
    aggregates: list[tuple[Function, int]] = []  # each with the position of its input
    objects: Objects | None = None

    @property
    def distinct_columns(self) -> list[int]:
        """The positions of the distinct counts in a group."""
        return [column for column, (name, _) in enumerate(self.aggregates, len(self.keys)) if name == "distinct"]

    def column_for(self, function: Function, tree: Tree, reads_times: bool = False) -> int:
        """Add an aggregate unless the plan has it, and return its position in a group. All keys must be known."""
        return len(self.keys) + position_in(self.aggregates, (function, position_in(self.inputs, (tree, reads_times))))


def position_in(items: list[Any], item: Any) -> int:
    """Return the position of an item, which is appended if it is new."""
    if item not in items:
        items.append(item)
    return items.index(item)


def packed(value: Any) -> Any:
    """Return a value of a group in a form whose JSON keeps its type and its digits."""
    if type(value) is Decimal:
        return "decimal", str(value)
    if type(value) is float and not math.isfinite(value):
        return "float", str(value)
    if type(value) is list:
        return "list", list(map(packed, value))
    if type(value) is dict:
        return "dict", {name: packed(member) for name, member in value.items()}
    return ("int", str(value)) if type(value) is int and abs(value) >= 2**63 else value


def unpacked(sent: Any) -> Any:
    """Undo `packed`, after the JSON has been decoded."""
    if type(sent) is not list:
        return sent
    kind, content = sent
    if kind == "float":
        return float(content)
    if kind == "list":
        return list(map(unpacked, content))
    if kind == "dict":
        return {name: unpacked(member) for name, member in content.items()}
    return Decimal(content) if kind == "decimal" else int(content)
