"""Types for the entries of an index: sets, orders, and numbers beside them."""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

from pynori_core.index import Matches, Ordered

Ids = Matches | Ordered
Column: TypeAlias = "memoryview[Any]"  # one double for each entry, in their order

NOTHING: Final = Matches.of(())


def column_of(numbers: Iterable[float]) -> Column:
    return memoryview(array("d", numbers))


def filled(count: int, number: float = 0.0) -> Column:
    """A column with the same number for each entry."""
    return memoryview(array("d", (number,)) * count)


def as_set(ids: Ids) -> Matches:
    return ids if isinstance(ids, Matches) else ids.matches()
