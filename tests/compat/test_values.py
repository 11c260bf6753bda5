"""Stored value indexes are used as they are, which is right only while columns and keys are encoded alike."""

from pathlib import Path

import pytest

import pynori
from pynori.errors import DuplicateValue
from tests.api.value_worlds import check, value_indexes
from tests.compat.make_schemas import unpack_folder
from tests.compat.make_values import ARCHIVE, VALUES, selections


def test_the_golden_value_indexes_equal_their_rows_and_serve_their_finds(tmp_path: Path) -> None:
    unpack_folder(tmp_path, ARCHIVE)
    assert check(tmp_path) == []
    with pynori.open(tmp_path, scan_first=False) as db:
        assert all(selection.first() is not None for selection in selections(db))
        for value in VALUES[:-1]:
            with pytest.raises(DuplicateValue):
                db.collection("Rows").put({"plain": value})
        assert sorted(index.number for index in value_indexes(db).stored()) == list(range(1, 9))
