"""What a transaction reads past its session is guarded, and what it finds expired is gone."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest

import pynori
from pynori import limits
from pynori.api.session import Session


@dataclass
class Account:
    n: int


def included(db: pynori.Database, id: str) -> Any:
    orders = db.collection("Orders")
    return orders.where().include(orders.fields.account).all().related(Account, id)


READS: dict[str, Callable[[pynori.Database, str], object]] = {
    "related": included,
    "included": lambda db, id: db.query("from Orders include account").included,
    "included by a collection": lambda db, id: db.collection("Orders").query("include account").included,
    "in": lambda db, id: id in db,
    "another session": lambda db, id: db.session().get("Accounts", id),
    "attachments": lambda db, id: db.collection("Accounts").attachments(id).all(),
    "projection of another session": lambda db, id: db.session().query("Accounts", "select n"),
}


def count_runs(db: pynori.Database, read: Callable[[pynori.Database, str], object]) -> int:
    runs = []

    def function(session: Session) -> None:
        runs.append(read(db, "accounts/1"))
        if len(runs) == 1:
            with ThreadPoolExecutor(1) as other:
                other.submit(db.put, "accounts/1", {"n": 10}).result()

    db.transaction(function)
    return len(runs)


def test_reads_past_the_session_are_guarded(db: pynori.Database) -> None:
    db.put("orders/1", {"account": "accounts/1"})
    for name, read in READS.items():
        db.put("accounts/1", {"n": 0})
        assert count_runs(db, read) == 2, name
    for name in ("related", "in", "another session"):
        db.delete("accounts/1")
        assert count_runs(db, READS[name]) == 2, name


def test_summaries_past_the_session_are_guarded_as_queries(memory: pynori.Database) -> None:
    accounts = memory.collection(Account)
    accounts.put(Account(0), id=1)
    rows, n = accounts.where(), accounts.fields.n

    def summaries(db: pynori.Database, id: str) -> object:
        return rows.count(), bool(rows), rows.sum(n), rows.avg(n), rows.max(n), rows.group_by(n, all=pynori.Count())

    assert count_runs(memory, summaries) == 2


def test_reads_past_the_session_leave_room_for_the_writes(memory: pynori.Database, monkeypatch: Any) -> None:
    monkeypatch.setattr(limits, "BATCH_COMMANDS_MAX", 1)
    memory.put("accounts/1", {"n": 0})
    assert count_runs(memory, lambda db, id: list(map(db.get, [id, "a/1"]))) == 2


@pytest.mark.parametrize("id", ["", "a|", "a\0", "y" * 600])
def test_an_impossible_id_does_not_fail_the_commit(memory: pynori.Database, id: str) -> None:
    accounts = memory.collection(Account)

    def function(session: Session) -> object:
        session.put(Account(1), id=1)
        return memory.get(id), accounts.get(id), accounts.get_many([id]), id in accounts, session.get(accounts, id)

    assert memory.transaction(function) == (None, None, [None], False, None)
    assert accounts[1] == Account(1)


def put_if_missing(session: Session, uploads: Any, get: Callable[[str], object]) -> None:
    if get("uploads/1") is None:
        session.put({"name": "a", "user": "bob"}, id="uploads/1", collection=uploads)


@pytest.mark.parametrize("way", ["insert", "put", "upsert", "session", "transaction", "past the session"])
@pytest.mark.usefixtures("late_first_sweep")
def test_a_new_document_has_nothing_of_an_expired_one(db: pynori.Database, way: str) -> None:
    db.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 3_600})
    uploads, new = db.collection("Uploads", unique=["name"]), {"name": "a", "user": "bob"}
    uploads.put({"name": "a"}, id=1)
    uploads.attachments(1).put("file", b"of ada")
    uploads.counters(1).increment("tries")
    uploads.update(1, {"@metadata": {"@expires": "2020-01-01T00:00:00.0000000Z"}})
    if way == "insert":
        uploads.insert(new, id=1)
    elif way == "put":
        uploads.put(new, id=1, expected_change_vector="")
    elif way == "upsert":
        uploads.upsert(new, on="name")
    elif way == "session":
        with db.session() as session:
            put_if_missing(session, uploads, lambda id: session.get(uploads, id))
    elif way == "transaction":
        db.transaction(lambda session: put_if_missing(session, uploads, lambda id: session.get(uploads, id)))
    else:
        db.transaction(lambda session: put_if_missing(session, uploads, uploads.get))
    (upload,) = uploads.where()
    assert upload == new
    assert (uploads.attachments(upload.id).all(), uploads.counters(upload.id).all()) == ([], {})
