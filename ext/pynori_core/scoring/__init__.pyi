from typing import Any, TypeAlias

from pynori_core.index import Matches, Ordered

# ---- columns

_Column: TypeAlias = memoryview[Any]  # format "d", one number for each entry; ValueError for any other

def add_column(total: _Column, part: _Column, factors: _Column | None = None) -> None:
    """Add each number of `part`, times its factor."""

def add_where(
    total: _Column, ids: Matches | Ordered, found: Matches, weight: float, factors: _Column | None = None
) -> None:
    """Add the weight, times its factor, for each of `ids` that is in `found`."""

def scale_column(column: _Column, factor: float, missing: float, step: float = 0) -> None:
    """Multiply each number, and round it down to a multiple of `step`. One that is not finite becomes `missing`."""

def fill_randomly(column: _Column, seed: int) -> None: ...
def order_by_columns(matches: Matches, columns: tuple[_Column, ...], skip: int, take: int) -> Ordered:
    """A page of the entries, ascending by the first column, then by the others. Equal ones keep their order."""
