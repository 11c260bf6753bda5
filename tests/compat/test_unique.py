"""The stored entries of unique rules are found again, which they are only while values are hashed alike."""

import json
from pathlib import Path

import pytest

import pynori
from pynori.errors import DuplicateValue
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


def test_only_a_new_kind_of_rule_keeps_the_last_release_from_writing(tmp_path: Path) -> None:
    def stored_format() -> int:
        return json.loads((tmp_path / "indexes.json").read_bytes())["Format"]

    with pynori.open(tmp_path) as db:
        db.collection("Rows", unique=["plain", "box.code"])
        assert stored_format() == 2
        db.delete_index("Unique/Rows/box.code")
        assert stored_format() == 1
