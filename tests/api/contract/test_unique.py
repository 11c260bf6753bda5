"""A unique field is declared in the database, and holds for programs that have never heard of it."""

import asyncio
import json
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import pytest

import pynori
from pynori import errors
from tests.api.contract.conftest import NAMES
from tests.api.rules import with_forced_rules
from tests.waiting import wait_until


def test_a_program_that_does_not_declare_the_field_keeps_it_unique(db: pynori.Database, connect) -> None:
    early = connect()
    tea, tofu = early.collection("Items").put_many([{"sku": "tea", "n": 1}, {"sku": "tofu", "n": 2}])
    others = [early, *(connect() for _ in range(5))]
    db.collection("Items", unique=["sku", "n"])
    writes = (
        lambda other: other.collection("Items").put({"sku": "tea"}),
        lambda other: other.put("items/9", {"sku": "tea"}),
        lambda other: other.update(tofu, sku="tea"),
        lambda other: other.collection("Items").increment(tofu, n=-1),
        lambda other: other.collection("Items").where().update(sku="all"),
        lambda other: other.transaction(lambda session: session.put({"sku": "tea"}, collection="Items")),
    )
    for write, other in zip(writes, others, strict=True):
        with pytest.raises(errors.DuplicateValue):
            write(other)
    assert connect().collection("Items").upsert({"sku": "tea", "n": 3}, on="sku") == tea
    early.delete_index("Unique/Items/sku")
    with pytest.raises(errors.InvalidArgument, match="needs a unique field"):
        db.collection("Items").upsert({"sku": "tea"}, on="sku")
    early.collection("Items").put({"sku": "tea"})
    assert early.collection("Items").count("sku = 'tea'") == 2
    with pytest.raises(errors.DuplicateValue, match="cannot be declared unique"):
        db.collection("Items", unique=["sku"])


def test_earlier_duplicates_can_be_updated(db: pynori.Database) -> None:
    first, _ = db.collection("My items").put_many([{"a 'b\"": "tea"}, {"a 'b\"": "tea"}])
    items = with_forced_rules(db, "My items", unique=["a 'b\""])
    assert items.update(first, n=1)["n"] == 1 and items.increment(first, n=1)["n"] == 2
    with pytest.raises(errors.DuplicateValue):
        items.put({"a 'b\"": "tea"})


def test_an_index_with_a_similar_name_declares_nothing(db: pynori.Database) -> None:
    db.put_index("Unique/Items/sku", "from d in docs.Items select new { d.sku }")
    assert len(db.collection("Items").put_many([{"sku": "tea"}, {"sku": "tea"}])) == 2
    db.delete_index("Unique/Items/sku")
    assert db.indexes() == {} and db.catalog() == {}


@pytest.mark.parametrize("key", [None, bytes(range(32))])
def test_the_declaration_survives_a_restart_and_a_restore(tmp_path: Path, key: bytes | None) -> None:
    async def declare() -> None:
        async with pynori.aopen(tmp_path / "db", key=key) as db:
            await db.collection("Items", unique=["sku"]).put({"sku": "tea"})
            db.sync.backup(tmp_path / "backups")

    asyncio.run(declare())
    for db in pynori.open(tmp_path / "db", key=key), pynori.restore(tmp_path / "backups", tmp_path / "new", key=key):
        with db, pytest.raises(errors.DuplicateValue):
            db.put("items/9", {"sku": "tea"})


def test_the_declaration_holds_on_another_node(nodes: list[str]) -> None:
    address = f"{nodes[0]}/{next(NAMES)}"
    with pynori.open(address) as first, pynori.open(address) as second:
        wait_until(lambda: len(first.backend.router.nodes) == len(second.backend.router.nodes) == 3)
        second.backend.router.nodes.reverse()
        first.collection("Items", unique=["sku"]).put({"sku": "tea"})
        with pytest.raises(errors.DuplicateValue):
            second.collection("Items").put({"sku": "tea"})


def test_single_and_batched_writes_see_each_others_values() -> None:
    with pynori.open("mem://") as db:
        items = db.collection("Items", unique=["größe", ("a", "b")])
        for number in range(4):  # the first ones wait for the indexes
            items.put({"größe": f"s{number}", "a": number, "b": "x"}, id=number)
        items.put_many([{"größe": 7}, {"größe": 8.0}])
        items.put({"größe": 9})
        items.put({"größe": "s3", "a": 3, "b": "x", "n": 1}, id=3)

        def put_escaped(value: dict[str, object]) -> None:
            db.put("items/x", json.dumps(value | {"@metadata": {"@collection": "Items"}}))

        for duplicate in ({"größe": "s3"}, {"größe": 7}, {"größe": 8}, {"größe": 9.0}, {"a": 3, "b": "x"}):
            for write in (items.put, lambda value: items.put_many([value]), put_escaped):
                with pytest.raises(errors.DuplicateValue):
                    write(duplicate)
        items.put_many([{"größe": "S3"}, {"größe": "9"}, {"a": 3, "b": "y"}, {"a": 3}, {"a": 3}])


def test_a_rule_may_be_compound_nested_and_case_insensitive(db: pynori.Database, connect) -> None:
    users = db.collection("Users", unique=[pynori.Unique("shop", "login.email", ignore_case=True)])
    ada = users.put({"shop": 1, "login": {"email": "Äda@x"}})
    users.put_many([{"shop": 2, "login": {"email": "äda@x"}}, *[{"shop": 1}, {"shop": 1, "login": "none"}] * 2])
    with pytest.raises(errors.DuplicateValue) as refusal:
        connect().collection("Users").put({"shop": 1.0, "login": {"email": "äDA@X"}})
    assert (refusal.value.document_id, refusal.value.fields) == (ada, ["login.email", "shop"])
    assert users.upsert({"shop": 1, "login": {"email": "ÄDA@X"}}, on=("shop", "login.email")) == ada
    db.delete_index("Unique/Users/login.email/shop.ignore-case")
    assert users.put({"shop": 1, "login": {"email": "äda@x"}}) != ada


def test_earlier_duplicates_are_listed(db: pynori.Database) -> None:
    ids = db.collection("Items").put_many({"sku": sku} for sku in ("tea", 7, "tea", "Tea", None, None))
    assert db.collection("Items").duplicates("sku") == [("Unique/Items/sku", sorted([ids[0], ids[2]]))]
    items = with_forced_rules(db, "Items", unique=["sku"])
    assert items.duplicates() == [("Unique/Items/sku", sorted([ids[0], ids[2]]))]
    items.update(ids[0], sku="mate")
    assert items.duplicates() == []


def test_a_rule_learns_that_its_field_holds_times(db: pynori.Database, connect) -> None:
    @dataclass
    class Slot:
        at: datetime

    db.collection("Slots", unique=["at"]).put({"at": "2026-03-01T10:00:00+02:00"})
    db.collection(Slot, unique=["at"])
    with pytest.raises(errors.DuplicateValue):
        connect().collection("Slots", unique=["at"]).put({"at": "2026-03-01T08:00:00Z"})


def test_an_upsert_under_an_id_in_use_finds_the_owner_as_the_rule_compares(db: pynori.Database) -> None:
    users = db.collection("Users", unique=[pynori.Unique("login.name", ignore_case=True)])
    users.put({"login": {"name": "other"}}, id="other")
    times = ("2020-01-01T12:00:00Z", "2020-01-01T13:00:00+01:00")
    for stored, given in [("Ada", "aDA"), ("X" * 70_000, "x" * 70_000), times, (1, 1.0)]:
        owner_id = users.put({"login": {"name": stored}})
        copy = users["other"]
        copy["login"] = {"name": given}
        assert users.upsert(copy, on="login.name") == owner_id
    assert users["other"]["login"] == {"name": "other"}
