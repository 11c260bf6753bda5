"""The client before three nodes, each behind a relay: discovery, failover, balance, cache, and lost answers."""

import os
from pathlib import Path

import pytest

import pynori
from pynori import errors
from tests.api.relay import Relay
from tests.client.databases import call, has, made_on
from tests.embed.test_fork import in_child
from tests.waiting import wait_until


def test_discovery(relays: list[Relay], dead_url: str, tmp_path: Path) -> None:
    """Any node leads to the preferred one, a new node becomes known, and the cache stands in for a dead address."""
    a, b, c = relays
    url = made_on(c, "BA")
    with pynori.open(dead_url, url, url, topology_cache=tmp_path) as db:
        db.put("users/1", {})
        assert [each.count(b"/bulk_docs") for each in relays] == [0, 1, 0]
        call(a, "PUT", f"/admin/databases/node?name={db.name}&node=C")
        wait_until(lambda: "users/1" in db and len(db.backend.router.nodes) == 3)
    c.is_cut = True
    with pynori.open(f"{dead_url}, {url}", topology_cache=tmp_path) as db:
        assert "users/1" in db
        a.is_cut = b.is_cut = True
        with pytest.raises(errors.NodesNotReachable) as raised:
            db.get("users/1")
        assert all(each.url in str(raised.value) for each in relays)
    with pytest.raises(errors.NodesNotReachable, match=f"{dead_url} cannot be reached.*{c.url} did not"):
        pynori.open([dead_url, url], topology_cache=False)


def test_what_an_address_may_be(relays: list[Relay]) -> None:
    url = relays[0].url
    with pytest.raises(errors.DatabaseDoesNotExist):
        pynori.open(f"{url}/New", create=False)
    with pynori.open(f" {url}/databases/New/") as db:
        assert len(db.backend.router.nodes) == 3 and db.studio().endswith("database=New")
        with pytest.raises(errors.OperationFailed, match="need an embedded database"):
            db.snapshot()
    wrong = {url: "database name", f"{url}/a,{url}/b": "one database", f"{url}/a/b": "more"}
    wrong[f"https{url[4:]}/a,{url}"] = "got both"
    for address, words in wrong.items():
        with pytest.raises(errors.InvalidArgument, match=words):
            pynori.open(address)


def test_writes_and_a_watch_go_on_at_the_next_node(relays: list[Relay]) -> None:
    """No error, each change once, and the client comes back when the node does."""
    a, b, _ = relays
    with pynori.open(made_on(a, "AB")) as db:
        rows, watch = db.collection("Rows"), db.watch(timeout=60)
        ids = [rows.put({"n": n}) for n in range(20)]
        seen = [next(watch).id for _ in ids]
        wait_until(lambda: has(b, db, b'"n":19'))
        a.is_cut = True
        ids += [rows.put({"n": n}) for n in range(20, 40)]
        seen += [next(watch).id for _ in range(20)]
        assert seen == ids and rows.count("n >= 0") == 40
        a.is_cut = False
        wait_until(lambda: rows.put({}, id="rows/last") and a.count(b"/bulk_docs") > 20)
        assert next(watch).id == "rows/last"


@pytest.mark.parametrize("lost", ["request", "answer"])
def test_a_write_whose_answer_is_lost_counts_once(relays: list[Relay], lost: str) -> None:
    a = relays[0]
    with pynori.open(url := made_on(a, "A")) as db, pynori.open(url) as other:

        def count(database: pynori.Database) -> object:
            return database.update("counters/1", lambda counter: counter.update(n=counter["n"] + 1))

        a.lose = lost
        assert db.put("counters/1", {"n": 0}).change_vector.startswith("A:1-")
        a.lose = lost
        assert count(db).change_vector.startswith("A:2-") and db.get("counters/1") == {"n": 1}
        # Also where the documents cannot tell.
        a.lose, a.on_loss = lost, lambda: count(other)
        count(db)
        assert db.get("counters/1") == {"n": 3}
        a.lose, a.on_loss = lost, lambda: None
        assert db.put("logs/", {}).id in db and len(db.collection("Logs")) == 1


@pytest.mark.parametrize(("own", "later"), [({"n": 1}, {"n": 2}), ({"n": 1}, None), (None, {"n": 2})])
def test_a_lost_answer_undoes_no_later_write(relays: list[Relay], own: dict | None, later: dict | None) -> None:
    """Each is a put, or with None a delete."""
    a = relays[0]

    def write(database: pynori.Database, value: dict | None) -> object:
        return database.delete("users/1") if value is None else database.put("users/1", value)

    with pynori.open(url := made_on(a, "A")) as db, pynori.open(url) as other:
        a.lose, a.on_loss = "answer", lambda: write(other, later)
        write(db, own)
        assert db.get("users/1") == later


def test_a_lost_batch_is_sent_again_over_older_documents(relays: list[Relay]) -> None:
    """Whoever has written or deleted them, and also when it names one twice."""
    a = relays[0]
    with pynori.open(url := made_on(a, "A")) as db, pynori.open(url) as other:
        other.collection("Users").put_many(({"n": n} for n in (1, 2, 3)), id="n")
        other.delete("users/2")
        a.lose = "request"
        with db.batch() as batch:
            for n, id in enumerate(("users/1", "USERS/1", "users/2")):
                batch.put(id, {"new": n})
            batch.delete("users/3")
            batch.delete("users/4")
        assert not a.lose and list(db.scan()) == [{"new": 1}, {"new": 2}]


def test_a_write_that_a_slow_node_holds_is_not_repeated(relays: list[Relay]) -> None:
    a, b, _ = relays
    with pynori.open(made_on(b, "AB"), timeout=5) as db:
        wait_until(lambda: db.put("users/1", {}) and a.count(b"/bulk_docs"))
        a.delay_s = 600
        with pytest.raises(errors.OutcomeNotKnown, match="timed out"):
            db.put("users/2", {})
        assert db.get("users/2") is None and "B:" in db.put("users/3", {}).change_vector


def test_reads_are_balanced_and_see_own_writes(relays: list[Relay]) -> None:
    """In turn, then as the server says: to the fastest node."""
    a, b, _ = relays

    def reads(count: int) -> list[int]:
        for each in relays:
            each.requests.clear()
        assert all(db.get("users/1") == {"n": 19} for _ in range(count))
        return [each.count(b"/docs?") for each in relays]

    with pynori.open(made_on(a, "ABC"), read_balance="round_robin") as db:
        for n in range(20):
            db.put("users/1", {"n": n})
            assert db.get("users/1") == {"n": n}
        assert a.count(b"/bulk_docs") == 20
        wait_until(lambda: reads(30) == [10, 10, 10])
        call(a, "PUT", f"/databases/{db.name}/admin/configuration/client", {"ReadBalanceBehavior": "FastestNode"})
        a.delay_s = b.delay_s = 0.05
        wait_until(lambda: reads(6) == [0, 0, 6])


def test_a_slow_node_is_left(relays: list[Relay]) -> None:
    a, b, _ = relays
    with pynori.open(made_on(b, "AB"), timeout=5) as db:
        a.delay_s = 600
        assert db.get("users/1") is None and db.put("users/1", {}).change_vector.startswith("B:")


def test_opening_waits_for_the_only_node_although_it_is_slow(relays: list[Relay], monkeypatch) -> None:
    a = relays[0]
    url = made_on(a, "A")
    monkeypatch.setattr("pynori.limits.NODE_CONNECT_MS", 500)
    a.delay_s = 0.7
    with pynori.open(url, topology_cache=False) as db:
        a.delay_s = 0
        assert db.get("users/1") is None


def test_the_cache(relays: list[Relay]) -> None:
    """A repeated read gets a 304; an aggressive one asks nothing until somebody writes; lazy reads are one request."""
    a = relays[0]
    with pynori.open(url := made_on(a, "A")) as db, pynori.open(url, cache="aggressive") as eager:
        db.put("users/1", {"n": 1})
        db.query("from Users")[0]["n"] = 9
        assert db.query("from Users") == [{"n": 1}] and a.count(b"/queries HTTP/1.1 304") == 1
        assert [eager.get("users/1") for _ in range(5)] == [{"n": 1}] * 5 and a.count(b"/docs?") == 1
        db.put("users/1", {"n": 2})
        wait_until(lambda: eager.get("users/1") == {"n": 2})
        assert a.count(b"/docs?") == 2
        eager.put("users/1", {"n": 3})
        assert eager.get("users/1") == {"n": 3}
        session = db.session()
        count, user = session.lazy_count("Users"), session.lazy_get("Users", 1)
        assert (count.value, user.value, a.count(b"/multi_get"), a.count(b"/queries")) == (1, {"n": 3}, 1, 2)


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
def test_the_child_of_a_fork_has_its_own_ids(relays: list[Relay]) -> None:
    """And a program that closes returns the numbers that it has not used."""
    url = made_on(relays[0], "A")
    with pynori.open(url) as db:
        assert db.collection("Rows").put({}) == "rows/1-A"
    with pynori.open(url) as db:
        rows = db.collection("Rows")
        assert rows.put({}) == "rows/2-A"
        assert in_child(lambda: rows.put({"by": os.getpid()})) == 0
        assert rows.put({}) == "rows/3-A" and len(rows) == 4


def test_only_large_loads_are_confirmed_with_a_304(relays: list[Relay]) -> None:
    a = relays[0]
    with pynori.open(made_on(a, "A")) as db:
        for text, confirmed_count in ("x", 0), ("x" * 10_000, 1):
            db.put("users/1", {"text": text})
            assert [db.get("users/1") for _ in range(2)] == [{"text": text}] * 2
            assert a.count(b"HTTP/1.1 304") == confirmed_count
