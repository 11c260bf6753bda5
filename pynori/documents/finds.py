"""A *find* returns the documents of a collection that match a field expression, in Python's order.

This module has its form on the wire, and does not import the engine, which runs it (`ext/pynori_core/values/`). A query
names one as its whole condition: `from Orders where pynori.find($plan)`. The parts of a plan are JSON arrays:

- A *column* is `[names, reading, fans out, is descending]`. A fifth item is the value that stands for a missing one.
  Without it, a document that lacks the field is *irregular*, as is one whose value the reading does not take.
- A *test* is `[column, kind, operands, list rule]`. The kinds "in" and "not" have any number of operands, and "starts"
  has one. Those of "range" are its two ends, of which one may be null, and whether each is included. Times are ticks.
- A *branch* is a list of tests. Every match passes all tests of some branch, unless it is irregular.

A result is *uncertain* if only the application's class can say whether it matches, or where it is sorted.
Results are sorted by the plan's order, and then by the length and the letters of their ids. Those that cannot be sorted
come first, and do not count towards `take`.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Final

import msgspec

from pynori.documents.edits import Tree

FIND_FUNCTION: Final = "pynori.find"
ALL_MATCHES: Final = 2**31 - 1  # as the size of a page
UNCOUNTED: Final = 2**40  # A total of at least this says that the matches have not been counted.
DOUBTED: Final = 2**52  # Each shard adds this to the total of a page that has an uncertain result.
BRANCHES_MAX: Final = 16
TESTS_MAX: Final = 16  # of one branch
ORDER_COLUMNS_MAX: Final = 32
INDEX_COLUMNS_MAX: Final = 4


class ColumnReading(IntEnum):
    """How a column reads a stored value. `Reading` in `ext/pynori_core/values/__init__.pxd` explains each."""

    JSON = 0
    NUMBER = 1
    FLOAT = 2
    DECIMAL = 3
    DATE = 4
    DATETIME = 5
    TIME = 6
    UUID = 7
    FOLDED = 8
    ID = 9
    KEY = 10
    FOLDED_ID = 11


class ListRule(IntEnum):
    """What a test makes of a list at the end of the path of a column that fans out."""

    LISTS_AND_SCALARS = 0
    ONLY_SCALARS = 1
    ONLY_ITEMS = 2


class FindMode(IntEnum):
    PAGE = 0  # The results are the first matches.
    COUNT = 1  # The results are all uncertain matches, and the total counts the certain ones too.
    DOUBTS = 2  # The results are the uncertain ones of the page.


class FindPlan(msgspec.Struct, rename="pascal", omit_defaults=True):
    """Which documents a find returns, and in which order."""

    branches: Sequence[Sequence[Tree]]
    where: Tree = None  # a condition as in `edits.py`, unless the branches say all
    type: Tree = None  # that a document must have for `where` to be decided; None for dicts
    order: Sequence[Tree] = ()  # columns
    takes_archived: bool = False  # Otherwise an archived document never matches.


def with_page(plan_json: bytes, take: int, mode: FindMode = FindMode.PAGE, count_max: int = 0) -> bytes:
    """Return the argument of `pynori.find()`, which is the JSON of a plan with what one request wants of it.

    Args:
        count_max: How many candidates after the page are looked at for its total. With 0, it counts only the results.
    """
    wishes = (min(take, ALL_MATCHES), mode, count_max)
    return plan_json[:-1] + b',"Take":%d,"Mode":%d,"CountMax":%d}' % wishes
