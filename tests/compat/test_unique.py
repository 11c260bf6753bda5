"""The unique rules of 0.4.0 get value indexes in place of their own entries."""

from pathlib import Path

import pytest
from pynori_core.storage import Env

import pynori
from pynori.errors import DuplicateValue
from tests.api.value_worlds import check
from tests.compat.make_schemas import unpack_folder
from tests.compat.make_unique import ARCHIVE, VALUES


@pytest.mark.parametrize("has_definitions", [True, False])
def test_the_golden_rules_are_enforced(tmp_path: Path, has_definitions: bool) -> None:
    unpack_folder(tmp_path, ARCHIVE)
    if not has_definitions:  # The writer then uses the stored rules, as that of the C API does.
        (tmp_path / "indexes.json").write_text("Unique/ damaged", encoding="utf-8")
    with pynori.open(tmp_path) as db:
        for value in VALUES:
            for row in ({"plain": value}, {"shop": 1, "box": {"code": value}}):
                with pytest.raises(DuplicateValue):
                    db.put("rows/new", row)
        assert db.put("rows/new", {"plain": "äda"}).id in db
    assert check(tmp_path) == []
    with Env.open(str(tmp_path), read_only=True) as env, env.read() as txn:
        assert not [key for key, _ in txn.tree(b"database").items() if key.startswith(b"unique/")]
