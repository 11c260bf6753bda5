"""A dump of some collections has nothing that binds the others."""

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import cli
from pynori.errors import SchemaViolation


def test_a_dump_of_one_collection_does_not_carry_the_rules_of_all(tmp_path):
    source, target, dump = (str(tmp_path / name) for name in ("source", "target", "parts.ravendbdump"))
    with pynori.open(source) as db:
        for name in ("Parts", "Items"):
            db.collection(name, unique=["number"]).put({"number": 1})
    export = ["export", "--folder", source, "--collection", "Parts", "--output", dump]
    for arguments in (export, ["import", dump, "--folder", target, "--create"]):
        assert CliRunner().invoke(cli, arguments).exit_code == 0
    with pynori.open(target) as db:
        assert list(db.catalog()) == ["Parts"]


def test_a_dump_of_one_collection_does_not_carry_the_schemas_of_all(tmp_path):
    source, target, dump = (str(tmp_path / name) for name in ("source", "target", "parts.ravendbdump"))
    with pynori.open(source) as db:
        for name in ("Parts", "Items"):
            db.collection(name).put({"number": 1})
            db.collection(name).set_schema({"required": ["number"]})
    export = ["export", "--folder", source, "--collection", "parts", "--output", dump]
    for arguments in (export, ["import", dump, "--folder", target, "--create"]):
        assert CliRunner().invoke(cli, arguments).exit_code == 0
    with pynori.open(target) as db:
        db.collection("Items").put({})
        with pytest.raises(SchemaViolation):
            db.collection("Parts").put({})
