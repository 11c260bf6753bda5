"""The rules in the golden export are imported, and an export spells them in the same way."""

import json
from pathlib import Path

import pytest

import pynori
from pynori.errors import DuplicateValue, SchemaViolation
from tests.api.test_verbs import run

GOLDEN = Path(__file__).with_name("exports") / "rules-1.jsonl"


def member_of(text):
    return json.loads(text.splitlines()[0])["@metadata"]["@rules"]


def test_the_golden_rules_are_enforced_and_exported_again(tmp_path):
    file = GOLDEN.copy_into(tmp_path)
    run("import", file, "--folder", tmp_path / "db", "--create")
    assert member_of(run("export", "--folder", tmp_path / "db").stdout) == member_of(GOLDEN.read_text())
    with pynori.open(tmp_path / "db") as db:
        db.collection("Notes").put({})
        for document, error in (({"email": "ADA"}, DuplicateValue), ({}, SchemaViolation)):
            with pytest.raises(error):
                db.collection("Users").put(document)
