"""`put_many` sends a transaction while the one before it is committed, and still stores each once and in order."""

from dataclasses import dataclass

import pytest

import pynori
from pynori import limits
from pynori.client.http import HttpClient
from pynori.errors import DuplicateValue
from pynori.http.batch import staging
from tests.api.relay import Relay
from tests.client.databases import NAMES, call, made_on
from tests.waiting import wait_until

ROWS = [{"number": number, "text": "x" * (limits.UNREAD_BODY_SIZE_BYTES_MAX // 2)} for number in range(6)]


@dataclass
class Note:
    number: int
    id: str | None = None


@pytest.fixture(autouse=True)
def short_transactions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 2)


def load(db: pynori.Database) -> None:
    rows = db.collection("Rows")
    assert rows.get_many(rows.put_many(ROWS)) == ROWS
    assert len(rows) == len(ROWS)


@pytest.mark.parametrize(
    "record",
    [
        {"Topology": {"Members": ["A"]}},
        {"Topology": {"Members": ["A", "B", "C"]}, "Settings": {"Replication.Consistency": "Strong"}},
        {"Sharding": {"Shards": {"0": {"Members": ["A"]}, "1": {"Members": ["B"]}}}},
    ],
    ids=["plain", "strong", "sharded"],
)
def test_later_transactions_are_written_from_staged_bodies(relays: list[Relay], record: dict) -> None:
    name = next(NAMES)
    call(relays[0], "PUT", f"/admin/databases?name={name}", {"DatabaseName": name, **record})
    with pynori.open(f"{relays[0].url}/{name}") as db:
        assert db.backend.router.is_strong == ("Settings" in record or "Sharding" in record)

        def is_written_from_staged_body() -> bool:
            """Nodes that are still opening the database make the client send whole bodies."""
            rows = db.collection("Rows")
            assert rows.get_many(rows.put_many(ROWS, id="number")) == ROWS
            return any(b"&staged=" in line and line.endswith(b" 201") for relay in relays for line in relay.requests)

        wait_until(is_written_from_staged_body)


@pytest.mark.parametrize("lost", ["request", "answer"])
def test_a_lost_commit_of_a_staged_body_is_stored_once(relays: list[Relay], monkeypatch, lost: str) -> None:
    relay = relays[0]
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 3)
    with pynori.open(made_on(relay, "A")) as db:
        exchange = db.backend.router.exchange

        def lose_staged(node, request, fields):
            if "&staged=" in request.path:
                relay.lose = lost
            return exchange(node, request, fields)

        monkeypatch.setattr(db.backend.router, "exchange", lose_staged)
        load(db)
        assert relay.count(b"/bulk_docs/outcome") == 1


def test_a_commit_that_arrives_twice_is_stored_once(url: str, monkeypatch, requests_of) -> None:
    with pynori.open(url) as db:
        routes = requests_of(db)
        exchange = db.backend.router.exchange

        def repeat_staged(node, request, fields):
            if "&staged=" in request.path:
                assert exchange(node, request, fields).status == 201
            return exchange(node, request, fields)

        monkeypatch.setattr(db.backend.router, "exchange", repeat_staged)
        load(db)
        assert routes.count("bulk_docs") == 1 + 2 * 3  # The third request fetches the results of the first.


@pytest.mark.parametrize("bound", ["_KEPT_S", "_BATCHES_MAX"])
def test_a_body_that_the_node_does_not_keep_is_sent_again(url: str, monkeypatch, bound: str) -> None:
    monkeypatch.setattr(staging, bound, 0)
    with pynori.open(url) as db:
        load(db)


def test_a_staged_body_is_not_written_after_a_refused_transaction(url: str, requests_of) -> None:
    with pynori.open(url) as db:
        routes = requests_of(db)
        rows = db.collection("Rows", unique=["number"])
        with pytest.raises(DuplicateValue) as caught:
            rows.put_many([*ROWS[:3], ROWS[0], *ROWS[4:]])
        assert routes.count("bulk_docs/stage") == 2
        assert caught.value.__notes__[-1].endswith("The first 2 rows are stored.")
        assert list(rows) == ROWS[:2]


def test_an_invalid_staged_body_is_refused_when_it_is_to_be_written(url: str) -> None:
    address, _, name = url.rpartition("/")
    with HttpClient(address) as client:
        staged = client.call("POST", f"/databases/{name}/bulk_docs/stage", {"Commands": 1})
        with pytest.raises(Exception, match="the batch must have the form"):
            client.request("POST", f"/databases/{name}/bulk_docs?staged={staged['Id']}")


def test_objects_get_ascending_ids_that_skip_a_taken_one(db: pynori.Database) -> None:
    notes = db.collection(Note)
    notes.put(Note(-1))
    notes.put(Note(-2, "notes/4-A"))
    values = list(map(Note, range(7)))
    ids = notes.put_many(values)
    assert ids == [note.id for note in values] == [db.get(id)["id"] for id in ids]
    assert ids == sorted(set(ids), key=lambda id: (len(id), id))
    assert notes.get_many(["notes/4-A", *ids]) == [Note(-2, "notes/4-A"), *values]
