"""Both versions of the stored rules are enforced. Those of 0.4.0 get value indexes in place of their own entries."""

import asyncio
from pathlib import Path

import pytest
from pynori_core.storage import Env

import pynori
from pynori.documents.database import Database, DatabaseOptions
from pynori.errors import DuplicateValue, PynoriError
from tests.api.value_worlds import check
from tests.compat import make_unique_readings
from tests.compat.make_schemas import unpack_folder
from tests.compat.make_unique import ARCHIVE, VALUES
from tests.compat.make_unique_readings import SPELLINGS, document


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


def test_a_writer_that_is_given_no_rules_enforces_the_golden_readings_and_flags(tmp_path: Path) -> None:
    duplicates = [document("Rows", {kind.value: values[1]}) for kind, values in SPELLINGS.items()]
    duplicates += [document("Moved", {"v": 7}), document("Moved", {"box": {"old": 7}})]
    refusals = {"Suspended": "while the database is multi-master", "Converting": "converted", "Sharded": "shard"}

    async def write() -> None:
        database = await Database.open(tmp_path, "golden", DatabaseOptions())
        try:
            for duplicate in duplicates:
                with pytest.raises(DuplicateValue):
                    await database.put("new", duplicate)
            for collection, words in refusals.items():
                with pytest.raises(PynoriError, match=words):
                    await database.put("new", document(collection, {"v": 1}))
            await database.put("new", document("Moved", {"box": {"old": 8}}))
        finally:
            await database.close()

    unpack_folder(tmp_path, make_unique_readings.ARCHIVE)
    asyncio.run(write())
    assert check(tmp_path) == []
