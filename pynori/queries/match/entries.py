"""Types and helpers for the entries that a query has matched in an index.

`Matches` is a set of entries, sorted by their ids, and `Ordered` is a list of entries in the query's order. A *column*
holds one number for each entry of either, such as its score.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Mapping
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


def add_scores(total: Column, ids: Ids, scores: Mapping[int, float]) -> None:
    """Add to the number of each entry its score, if it has one."""
    entries = memoryview(ids)
    if isinstance(ids, Matches) and len(scores) < len(ids):
        for entry, score in scores.items():
            if entry in ids:
                total[bisect_left(entries, entry)] += score
    else:
        for position, entry in enumerate(entries):
            total[position] += scores.get(entry, 0.0)
