"""Commits end where transactions of the source do."""

from types import SimpleNamespace

import pytest

from pynori.cdc.writer import _end_of_commit

CHANGES = [SimpleNamespace(position=(0, commit, 0)) for commit in (1, 1, 1, 2, 2, 3)]


@pytest.mark.parametrize(
    ("start", "count", "may_split", "end"),
    [(0, 1, False, 3), (0, 1, True, 1), (0, 4, False, 3), (0, 4, True, 3), (3, 1, False, 5), (3, 9, False, 6)],
)
def test_only_the_first_transaction_is_ever_divided(start, count, may_split, end):
    assert _end_of_commit(CHANGES, start, count, may_split) == end


def test_the_rows_of_a_load_are_divided_anywhere():
    assert _end_of_commit([SimpleNamespace(position=None)] * 4, 0, 2, False) == 2
