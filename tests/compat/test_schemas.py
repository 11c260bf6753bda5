"""A folder that was stored with a schema still enforces it."""

from pathlib import Path

import pytest

import pynori
from pynori.errors import SchemaViolation
from tests.compat.make_schemas import unpack_folder


def test_the_golden_schema_is_enforced(tmp_path: Path) -> None:
    unpack_folder(tmp_path)
    with pynori.open(tmp_path) as db:
        with pytest.raises(SchemaViolation, match="Name"):
            db.collection("Users").put({})
        db.collection("Users").put({"Name": "Ann"})
        db.collection("Former").put({})
