"""Declared indexes, and where the catalog goes with its database."""

import os
import subprocess
import sys
from dataclasses import dataclass, field

import pytest

import pynori
from pynori import limits
from pynori.documents import value_indexes as value_index_module
from pynori.documents.catalog import Catalog, CatalogChange
from pynori.documents.classes import ClassRecord
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import DuplicateValue, InvalidArgument, LimitExceeded, SchemaViolation, StorageFailed, UnknownField
from tests.api.rules import with_forced_rules
from tests.api.value_worlds import RUNS_UNTIL_INDEXED, built_count, check, value_indexes
from tests.servers import RestartableServer
from tests.waiting import wait_until


@dataclass
class Order:
    state: str
    total: int = 0
    tags: list[str] = field(default_factory=list)


def command(*words):
    subprocess.run([sys.executable, "-m", "pynori", *map(str, words)], check=True, capture_output=True)


def test_declared_indexes_are_built_unasked_and_serve_their_selections(tmp_path):
    with pynori.open(tmp_path) as db:
        db.collection(Order).put_many(Order("ab"[number % 2], number, [f"t{number % 3}"]) for number in range(60))
        orders = db.collection(Order, indexes=[("state", "-total"), "tags"])
        wait_until(lambda: built_count(db) == 2)
        fields = orders.fields
        for _ in range(RUNS_UNTIL_INDEXED):
            assert orders.where(fields.state == "a").order_by(-fields.total).first().total == 58
            assert orders.where(fields.tags.contains("t1")).count() == 20
        assert len(value_indexes(db).stored()) == 2
    assert check(tmp_path) == []


def test_a_declared_index_goes_only_once_it_is_no_longer_declared(memory, monkeypatch):
    memory.collection(Order, indexes=["state"]).put(Order("a"))
    wait_until(lambda: built_count(memory) == 1)
    later = value_index_module.hour_now() + limits.VALUE_INDEX_UNUSED_HOURS + 1
    monkeypatch.setattr(value_index_module, "hour_now", lambda: later)
    value_indexes(memory).drop_unused()
    assert built_count(memory) == 1
    memory.delete_index("Values/Orders/state")
    wait_until(lambda: value_indexes(memory).drop_unused() or built_count(memory) == 0)


@pytest.mark.parametrize(
    ("index", "error"), [("colour", UnknownField), ((), InvalidArgument), (("state",) * 5, InvalidArgument)]
)
def test_an_impossible_index_is_refused_at_once(memory, index, error):
    with pytest.raises(error):
        memory.collection(Order, indexes=[index])
    assert memory.collection(Order).put(Order("a")) and memory.catalog() == {}


def test_the_size_limit_of_declarations_does_not_count_classes(monkeypatch):
    monkeypatch.setattr(limits, "CATALOG_SIZE_BYTES_MAX", 1_000)
    catalog = Catalog().after(CatalogChange("Orders", classes=ClassRecord(marks=("M" * 950,))))
    rules = [UniqueRule(f"Rows{number}", (("email",),)) for number in range(20)]
    assert catalog.with_all(rules[:2], are_checked=True).rules == rules[:2]
    with pytest.raises(LimitExceeded, match="CATALOG_SIZE_BYTES_MAX"):
        catalog.with_all(rules, are_checked=True)


def test_declarations_open_no_files(tmp_path):
    with pynori.open(tmp_path) as db:
        counts = []
        for number in range(12):
            db.collection(f"Upload{number}", unique=["a"], indexes=["b"]).put({"a": 1, "b": 1})
            wait_until(lambda number=number: built_count(db) == number + 1)
            counts.append(len(os.listdir("/dev/fd")))
        assert counts[-1] < counts[1] + 4


def test_rules_hold_in_the_folder_of_a_stopped_server_and_in_what_is_made_of_it(tmp_path):
    server = RestartableServer(tmp_path / "data").start()
    try:
        with pynori.open(f"{server.url}/Shop") as db:
            users = db.collection("Users", unique=["email"], indexes=["age"])
            users.set_schema({"required": ["email"]})
            users.put({"email": "ada"})
            declared = db.catalog()
        command("export", "--database", "Shop", "--output", tmp_path / "shop.ravendbdump", "--url", server.url)
        command("copy", f"{server.url}/Shop", tmp_path / "copied")
    finally:
        server.kill()
    command("import", tmp_path / "shop.ravendbdump", "--folder", tmp_path / "imported", "--create")
    for folder in ("data/Databases/Shop", "copied", "imported"):
        with pynori.open(tmp_path / folder, create=False) as db:
            assert db.catalog() == declared
            with pytest.raises(DuplicateValue):
                db.collection("Users").put({"email": "ada"})
            with pytest.raises(SchemaViolation):
                db.collection("Users").put({})


def test_a_declaration_does_not_succeed_while_the_database_is_unavailable(tmp_path):
    server = RestartableServer(tmp_path).start()
    try:
        with pynori.open(f"{server.url}/Shop", timeout=0.5) as db:
            server.kill()
            with pytest.raises(pynori.errors.Unavailable):
                db.collection("Users", unique=["email"])
            db.collection("Orders", indexes=["total"])  # No result depends on an index.
    finally:
        server.kill()


def test_the_copy_of_the_rules_follows_a_removal_and_is_kept_at_a_restart(tmp_path):
    folder = tmp_path / "Databases/Shop"
    server = RestartableServer(tmp_path).start()
    try:
        with pynori.open(f"{server.url}/Shop") as db:
            db.collection("Users", unique=["email", "login"])
            db.delete_index("Unique/Users/login")
        server.kill()
        written_ns = (folder / "rules.json").stat().st_mtime_ns
        server.start()
        with pynori.open(f"{server.url}/Shop") as db:
            db.backend.change_catalog(CatalogChange("Users"))  # It changes nothing, but waits for the copy.
        assert (folder / "rules.json").stat().st_mtime_ns == written_ns
    finally:
        server.kill()
    with pynori.open(folder) as db:
        assert list(db.catalog()["Users"].unique) == ["Unique/Users/email"]


@pytest.mark.parametrize("has_earlier_copy", [False, True])
def test_a_folder_whose_rules_could_not_be_written_takes_no_duplicates(tmp_path, has_earlier_copy):
    folder = tmp_path / "data/Databases/Shop"
    server = RestartableServer(tmp_path / "data").start()
    try:
        with pynori.open(f"{server.url}/Shop") as db:
            db.collection("Users", unique=["name"] if has_earlier_copy else []).put({"email": "ada"})
            (folder / "rules.new").mkdir()
            db.collection("Users", unique=["email"])
        server.kill()
        with pytest.raises(StorageFailed, match="its server could not write"):
            pynori.open(folder)
        (folder / "rules.new").rmdir()
        server.start()
        with pynori.open(f"{server.url}/Shop"):
            wait_until(lambda: (folder / "rules.json").stat().st_size)
    finally:
        server.kill()
    with pynori.open(folder) as db, pytest.raises(DuplicateValue):
        db.collection("Users").put({"email": "ada"})


def test_a_declaration_fails_if_the_folder_cannot_even_be_marked_as_outdated(tmp_path):
    server = RestartableServer(tmp_path).start()
    try:
        with pynori.open(f"{server.url}/Shop") as db:
            (tmp_path / "Databases/Shop/rules.json").mkdir()
            for _ in range(2):
                with pytest.raises(StorageFailed, match="cannot be written to its folder"):
                    db.collection("Users").set_schema({"required": ["email"]})
            with pytest.raises(StorageFailed, match="cannot be written to its folder"):
                db.collection("Users", unique=["email"]).put({"email": "ada"})
    finally:
        server.kill()


def test_an_imported_rule_keeps_the_duplicates_that_it_had(tmp_path):
    with pynori.open(tmp_path / "old") as db:
        db.collection("Users").put_many([{"email": "ada"}] * 2)
        with_forced_rules(db, "Users", unique=["email"])
    command("export", "--folder", tmp_path / "old", "--output", tmp_path / "old.ravendbdump")
    command("import", tmp_path / "old.ravendbdump", "--folder", tmp_path / "new", "--create")
    with pynori.open(tmp_path / "new") as db:
        assert len(db.collection("Users", unique=["email"]).duplicates()) == 1


def test_a_dump_puts_no_unchecked_rule_over_the_documents_of_its_target(tmp_path):
    with pynori.open(tmp_path / "source") as source, pynori.open(tmp_path / "target") as target:
        source.collection("Users", unique=["email"]).put({"email": "ada"}, id=1)
        target.collection("Users").put({"email": "ada"}, id=2)
    command("export", "--folder", tmp_path / "source", "--output", tmp_path / "users.ravendbdump")
    with pytest.raises(subprocess.CalledProcessError) as refusal:
        command("import", tmp_path / "users.ravendbdump", "--folder", tmp_path / "target")
    assert b"'Unique/Users/email', for 'users/2'" in refusal.value.stderr
    with pynori.open(tmp_path / "target") as target:
        assert (target.collections(), target.catalog()) == ({"Users": 1}, {})
