"""The golden catalog is enforced, and the indexes that declared rules in earlier releases give way to it."""

import json
import shutil
from pathlib import Path

import pytest

import pynori
from pynori.client.http import HttpClient
from pynori.documents.classes import BaseClass, ClassRecord, FormerName
from pynori.documents.unique_rules import UniqueRule
from pynori.embed.definitions import save_definitions
from pynori.errors import DuplicateValue, InvalidArgument, SchemaViolation
from pynori.testing.server import LocalServer
from pynori.upgrade.parts import index_of_rule
from tests.waiting import wait_until

GOLDEN = Path(__file__).with_name("catalog") / "rules.json"
RULE = UniqueRule("Users", (("email",),))
DECLARED = {"Users": ({RULE.name: ("email",)}, {})}


def test_the_golden_rules_file_is_enforced(tmp_path):
    pynori.open(tmp_path).close()
    shutil.copy(GOLDEN, tmp_path)
    with pynori.open(tmp_path) as db:
        unique = {"Unique/Users/login.email/shop.ignore-case": ("login.email", "shop"), "Unique/Users/at": ("at",)}
        unique["Unique/Users/badge/floor"] = ("badge", "floor")
        assert db.catalog() == {"Users": (unique, {"Values/Users/shop/-age": ("shop", "-age")})}
        user = BaseClass("User", "app", ("at", "login", "shop"), ("Model",))
        classes = ClassRecord((user,), ("Person",), ("Admin",), (FormerName(("login",), "name"),))
        assert db.backend.catalog().entry("Users").classes == classes
        users = db.collection("Users")
        users.put({"shop": 1, "login": {"email": "ada"}, "at": "2026-01-01T12:00:00Z"})
        for duplicate in ({"shop": 1, "login": {"email": "ADA"}}, {"shop": 2, "at": "2026-01-01T13:00:00+01:00"}):
            with pytest.raises(DuplicateValue):
                users.put(duplicate)
        users.put({"shop": 3, "card": {"id": "AB" * 16}})
        with pytest.raises(DuplicateValue):
            users.put({"shop": 4, "badge": "ab" * 16, "floor": "1"})
        with pytest.raises(SchemaViolation):
            users.put({})


@pytest.mark.parametrize("read_only", [False, True])
def test_the_index_of_a_folder_becomes_a_rule_even_over_duplicates(tmp_path, read_only):
    with pynori.open(tmp_path) as db:
        db.collection("Users").put_many([{"email": "ada"}] * 2)
    save_definitions(tmp_path, {RULE.name: index_of_rule(RULE)}, {}, None)
    with pynori.open(tmp_path, read_only=read_only) as db:
        assert len(db.collection("Users", unique=["email"]).duplicates()) == 1
        assert db.catalog() == DECLARED
    assert (RULE.name in json.loads((tmp_path / "indexes.json").read_bytes())["Indexes"]) is read_only


def test_the_index_in_a_record_becomes_a_rule():
    with LocalServer() as server, HttpClient(server.url) as client:
        record = {"DatabaseName": "old", "Indexes": {RULE.name: index_of_rule(RULE)}}
        client.request("PUT", "/admin/databases?name=old", json.dumps(record).encode())
        with pynori.open(f"{server.url}/old") as db:
            with pytest.raises(DuplicateValue):
                db.collection("Users").put_many([{"email": "ada"}] * 2)
            wait_until(lambda: db.indexes() == {})
            assert db.catalog() == DECLARED
            db.delete_index(RULE.name)
            with pytest.raises(InvalidArgument, match="no longer declares"):
                db.backend.put_indexes([index_of_rule(RULE)])
            assert len(db.collection("Users").put_many([{"email": "ada"}] * 2)) == 2
