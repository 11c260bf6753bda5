"""The CSV of a report has no ids, and is read back with the same values."""

import json
from typing import Any

import pytest

from pynori.queries.results.files import whole_file
from tests.importer.reading import read

VALUES = ["t", "f", "WAHR", "FALSO", "Total", "NA", "Ada", "a ", "\u22125", "a,1\nb,2", "7", "$5", 5, 1e30, True, None]


@pytest.mark.parametrize("first", VALUES)
@pytest.mark.parametrize("counted", [{}, {"Count": 1}])
def test_any_two_values_come_back(first: Any, counted: dict[str, int]) -> None:
    for second in VALUES:
        rows = [{"Kind": value} | counted for value in (first, second)]
        table = whole_file([json.dumps(row, ensure_ascii=False).encode() for row in rows], "csv")
        assert repr(read(table).documents) == repr(rows), table


def test_a_name_with_nul_comes_back() -> None:
    row = {"\0": 1, "a\0": {"\\0": 2, "0": 3}}
    assert read(whole_file([json.dumps(row).encode()], "csv")).documents == [row]
