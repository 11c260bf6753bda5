"""Migrations in every kind of database."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

import pynori
from pynori import Migration, Rename, errors, limits
from tests.waiting import wait_until


def test_a_chain_is_rehearsed_and_then_splits_moves_and_deletes(db, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 3)
    for number in range(5):
        db.put(f"rows/{number}", f'{{"n":{number},"total":19.90,"@metadata":{{"@collection":"Rows","own":1.10}}}}')
    db.collection("Rows").counters("rows/4").increment("likes")

    def split(row, step):
        row["price"] = step.put("prices/", {"amount": row.pop("amount")})
        if row["n"] == 0:
            step.move(row.id, "rows/9")
            step.delete("ROWS/1")
        elif row["n"] == 2:
            step.move(row.id, collection="Archive", full_ids=True)
        elif row["n"] == 4:
            step.delete(row.id)
            step.put(row.id, {"n": 40})

    migrations = [Migration("amount", "Rows", Rename("total", "amount")), Migration("split", "Rows", split)]
    versions = [document.change_vector for document in db.scan()]
    rehearsed = db.migrate(migrations, dry_run=True)
    assert [document.change_vector for document in db.scan()] == versions
    assert rehearsed[0].examples[0].after == {"n": 0, "amount": 19.9}
    for reports in (rehearsed, db.migrate(migrations)):
        counts = [(report.changed_count, report.created_count, report.deleted_count) for report in reports]
        assert counts == [(5, 0, 0), (3, 5, 2)]
    assert db.collections() == {"Rows": 3, "Archive": 1, "Prices": 4, "@migrations": 3}
    assert b'"own":1.10' in db.get_json("rows/9")
    assert b'"amount":19.90' in db.get_json(db.get("rows/9")["price"])
    assert db.collection("Rows").counters("rows/4").all() == {}
    assert db.migrate(migrations) == []
    assert [state.name for state in db.migrations() if state.finished] == ["amount", "split"]


@pytest.mark.parametrize("lease_ms", [1, 60_000])
def test_workers_that_start_together_migrate_each_document_once(connect, monkeypatch, lease_ms):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 4)
    monkeypatch.setattr(limits, "MIGRATION_LEASE_MS", lease_ms)
    handles = [connect() for _ in range(3)]
    handles[0].collection("Rows").put_many({"city": number} for number in range(12))

    def split(row, step):
        row["address"] = step.put("addresses/", {"town": row.pop("town")})

    migrations = [Migration("town", "Rows", Rename("city", "town")), Migration("split", "Rows", split)]
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda db: db.migrate(migrations), handles))
    assert sorted(address["town"] for address in handles[0].collection("Addresses")) == list(range(12))


def test_an_error_on_an_outdated_read_is_not_trusted_and_no_write_is_lost(db):
    db.put("rows/1", {"n": 1})
    writes = SimpleQueue()
    writes.put(("rates/1", {"rate": 10}))
    writes.put(("rows/1", {"n": 2}))

    def multiply(row, step):
        rate = step.get("rates/1")
        if not writes.empty():
            writer = threading.Thread(target=db.put, args=writes.get())
            writer.start()
            writer.join()
        row["n"] *= rate["rate"]

    db.migrate([Migration("multiply", "Rows", multiply)])
    assert db.get("rows/1") == {"n": 20}


def test_the_state_follows_the_steps_through_a_dry_run_and_a_failure(db, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_STEP_DOCUMENTS", 2)
    for number, key in enumerate("abcadb"):
        db.put(f"rows/{number}", {"key": key, "divisor": number - 3})

    def renumber(row, step):
        if step.is_first(row["key"]):
            row["number"] = step.state["last"] = step.state.get("last", 0) + 1
        else:
            step.delete(row.id)
        row["share"] = 1 / row["divisor"]

    migrations = [Migration("renumber", "Rows", renumber)]
    with pytest.raises(ZeroDivisionError):
        db.migrate(migrations)
    db.put("rows/3", {"key": "a", "divisor": 1})
    for dry_run in (True, True, False):
        (report,) = db.migrate(migrations, dry_run=dry_run)
        assert (report.changed_count, report.created_count, report.deleted_count) == (2, 0, 2)
    assert {row["key"]: row["number"] for row in db.collection("Rows")} == {"a": 1, "b": 2, "c": 3, "d": 4}
    assert db.collections() == {"Rows": 4, "@migrations": 2}


def test_a_renamed_field_stays_unique(db):
    users = db.collection("Users", unique=["mail"])
    users.put({"mail": "a"})
    asyncio.run(pynori.AsyncDatabase(db).migrate([Migration("email", "Users", Rename("mail", "email"))]))
    with pytest.raises(errors.DuplicateValue):
        users.put({"email": "a"})


@pytest.mark.parametrize("connect", ["cluster"], indirect=True)
def test_runners_on_different_nodes_apply_no_step_twice(connect, monkeypatch):
    monkeypatch.setattr(limits, "MIGRATION_LEASE_MS", 1)
    handles = [connect() for _ in range(3)]
    with pynori.open(handles[0].backend.location, wait_for_replicas=2) as db:
        db.collection("Rows").put_many({"n": number} for number in range(12))
    for number, handle in enumerate(handles):
        node = handle.backend.router.nodes[number]
        monkeypatch.setattr(handle.backend.router, "_order", lambda is_balanced, node=node: [node])

    def split(row, step):
        step.put("parts/", {"n": row.pop("n")})

    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(lambda db: db.migrate([Migration("split", "Rows", split)]), handles))
    assert sum(report.created_count for reports in results for report in reports) == 12
    wait_until(lambda: all(len(handle.collection("Parts")) >= 12 for handle in handles))
    assert [len(handle.collection("Parts")) for handle in handles] == [12] * 3


@pytest.mark.parametrize("connect", ["cluster"], indirect=True)
def test_a_collection_migrates_a_document_that_is_too_large_for_consensus(db):
    rows = db.collection("Rows")
    rows.put_many([{"n": 1}, {"n": 1, "text": "x" * limits.STATE_COMMAND_SIZE_BYTES_MAX}, {"n": 1}])
    assert rows.migrate(lambda row: row.update(n=row["n"] + 1), name="add") == 3
    assert [row["n"] for row in rows] == [2, 2, 2]


def test_a_strong_database_is_migrated(nodes):
    with pynori.open(f"{nodes[0]}/strong-migrations", consistency="strong") as db:
        db.put("rows/1", {"a": 1})
        db.migrate([Migration("b", "Rows", Rename("a", "b")), Migration("c", "Rows", lambda row: {"c": row["b"]})])
        assert db.get("rows/1") == {"c": 1}


def test_increments_during_migrations_are_kept(connect):
    db = connect()
    rows = connect().collection("Rows")
    ids = rows.put_many({"n": 0, "f0": 1} for _ in range(4))
    migrations = [Migration(f"f{number}", "Rows", Rename(f"f{number}", f"f{number + 1}")) for number in range(4)]
    with ThreadPoolExecutor(1) as pool:
        increments = pool.map(lambda id: rows.increment(id, n=1), ids * 40)
        db.migrate(migrations)
        list(increments)
    assert list(rows) == [{"n": 40, "f4": 1}] * 4
