"""Columns of numbers beside entries give what plain Python gives."""

import random

import pytest
from pynori_core.index import Matches, Ordered
from pynori_core.scoring import add_column, add_where, order_by_columns

from pynori.queries.match.entries import column_of, filled


@pytest.mark.parametrize("count", [0, 1, 2, 100, 5_000])
def test_pages_are_those_of_a_stable_sort(count: int) -> None:
    """Later columns decide between equal keys, and then the order of ids."""
    dice = random.Random(count)
    ids = sorted(dice.sample(range(1, 20_000), count))
    columns = tuple(column_of(dice.randrange(5) for _ in ids) for _ in range(3))
    wanted = [row[-1] for row in sorted(zip(*columns, ids, strict=True))]
    for skip, take in ((0, 0), (0, 1), (3, 10), (0, 2**63), (count, 5), (2**63, 2**63)):
        assert list(order_by_columns(Matches.of(ids), columns, skip, take)) == wanted[skip : skip + take]


@pytest.mark.parametrize("kind", [Matches, Ordered])
@pytest.mark.parametrize("found_count", [0, 20, 150])
def test_weights_reach_the_entries_that_were_found(kind: type[Matches | Ordered], found_count: int) -> None:
    """It makes no difference which of the two sets is the larger."""
    dice = random.Random(found_count)
    ids, found = kind.of(dice.sample(range(1, 200), 80)), Matches.of(dice.sample(range(1, 200), found_count))
    total = filled(len(ids), 1)
    add_where(total, ids, found, 2, column_of(ids))
    assert list(total) == [1 + 2 * id * (id in found) for id in ids]


def test_other_buffers_are_refused() -> None:
    """A buffer of another length or format, one with gaps and a read-only one are not written to."""
    for total in (filled(3), memoryview(bytearray(16)).cast("q"), filled(4)[::2], filled(2).toreadonly()):
        with pytest.raises(ValueError, match="column"):
            add_column(total, filled(2))
