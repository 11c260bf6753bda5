"""Stored purge horizons are found again, and the folders of releases can be read without a write."""

from pathlib import Path

import pytest

import pynori
from pynori.documents.horizons import read_horizon
from tests.compat.make_horizons import ARCHIVE
from tests.compat.make_schemas import unpack_folder
from tests.compat.make_tables import HERE
from tests.compat.test_tables import FORMATS
from tests.embed.folders import state_of


def test_the_golden_horizons_are_read(tmp_path: Path) -> None:
    unpack_folder(tmp_path, ARCHIVE)
    with pynori.open(tmp_path, read_only=True) as db, db.backend.snapshot() as snapshot:
        assert read_horizon(snapshot, "Rows") == read_horizon(snapshot, None) == (2, {db.id: 2})
        assert read_horizon(snapshot, "Others") == (0, {})


@pytest.mark.parametrize("format", FORMATS)
def test_an_older_folder_is_read_without_a_write(tmp_path: Path, format: str) -> None:
    unpack_folder(tmp_path, HERE / format / "database.tar.xz")
    before = state_of(tmp_path)
    with pynori.open(tmp_path, read_only=True, scan_first=False, allow_partial=True) as db:  # it has a conflict
        assert len(db.query("from Orders where absent != 1")) == db.collections()["Orders"]
    assert state_of(tmp_path) == before
