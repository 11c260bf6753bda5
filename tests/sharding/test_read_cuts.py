"""A read of several shards sees them all at one instant, however busy the writers are."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest

import pynori
from tests.sharding.databases import put

ROUNDS = 8
STALE = {"Pynori-Read-Consistency": "stale"}
BY_BALANCE = {
    "Name": "Balances",
    "Maps": ["from a in docs.Accounts select new { a.Balance, a.Bank }"],
}


@contextmanager
def repeating(*writes):
    """Call each function with 1, 2, 3 and so on, in a thread of its own."""
    stop = threading.Event()

    def repeat(write):
        for number in count(1):
            write(number)
            if stop.is_set():
                return

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(repeat, write) for write in writes]
        try:
            yield
        finally:
            stop.set()
    for writer in writers:
        writer.result()


@pytest.fixture(scope="module", params=[1, 3], ids=["one copy", "three copies"])
def bank(request, cluster):
    """A database in which 400 keep moving between three shards, and one token between two of them."""
    with cluster.database(3, request.param) as db:
        db.ask("PUT", "/admin/indexes", {"Indexes": [BY_BALANCE]})
        ids = [db.id_in(shard, "accounts/") for shard in range(3)]
        tokens = [db.id_in(shard, "tokens/") for shard in range(2)]

        def move(number):
            balances = (400 - 3 * number, number, 2 * number)
            accounts = [
                put(id, {"Balance": balance, "Bank": "b", "Others": ids}, "Accounts")
                for id, balance in zip(ids, balances, strict=True)
            ]
            token = [put(tokens[number % 2], {}, "Tokens"), {"Type": "DELETE", "Id": tokens[1 - number % 2]}]
            db.through(cluster.nodes[number % 3]).save(*accounts, *token)

        move(0)
        with repeating(move):
            yield db, ids


def balances(documents):
    return sum(document["Balance"] for document in documents)


def with_includes(db, ids):
    response = db.query(f"from Accounts where id() = '{ids[0]}' include Others")
    return balances([*response["Results"], *(response["Includes"][id] for id in ids[1:])])


def with_loads(db, ids):
    script = "{ Balance: a.Balance + load(a.Others[1]).Balance + load(a.Others[2]).Balance }"
    return balances(db.query(f"from Accounts as a where id() = '{ids[0]}' select {script}")["Results"])


def without_waiting(db, ids):
    response = db.query("from index Balances", WaitForNonStaleResults=False)
    return 400 if response["IsStale"] else balances(response["Results"])


def at_held_moment(db, ids):
    query = {"Query": "from index Balances"}
    id = db.ask("POST", "/queries/snapshots", {"Queries": [query]})["Id"]
    results = db.ask("POST", "/queries/snapshots/query", query, id=id)["Results"]
    db.ask("POST", "/queries/snapshots/release", id=id)
    return balances(results)


def facet(db, ids):
    (result,) = db.query("from index Balances select facet(Bank, sum(Balance))")["Results"]
    return result["Values"][0]["Sum"]


def through_api(db, ids):
    with pynori.open(f"{db.url}/{db.name}") as database:
        return balances(database.collection("Accounts").where("Bank = $bank", bank="b"))


TOTALS = {
    "collection": lambda db, ids: balances(db.query("from Accounts")["Results"]),
    "ids": lambda db, ids: balances(
        db.query("from Accounts where id() in ($ids)", QueryParameters={"ids": ids})["Results"]
    ),
    "automatic index": lambda db, ids: balances(db.query("from Accounts where Bank = 'b' order by Balance")["Results"]),
    "no wait": without_waiting,
    "grouping": lambda db, ids: balances(db.query("from Accounts group by Bank select sum(Balance)")["Results"]),
    "report": lambda db, ids: balances(db.query("from Accounts select sum(Balance) as Balance")["Results"]),
    "facet": facet,
    "includes": with_includes,
    "loads": with_loads,
    "stream": lambda db, ids: balances(db.ask("POST", "/streams/queries", {"Query": "from Accounts"})["Results"]),
    "prefix": lambda db, ids: balances(db.ask("GET", "/docs", startsWith="accounts/")["Results"]),
    "export": lambda db, ids: balances(db.ask("GET", "/collections/export", name="Accounts")["Results"]),
    "held moment": at_held_moment,
    "pynori.open": through_api,
}


@pytest.mark.parametrize("name", TOTALS)
def test_no_read_sees_half_of_a_batch(bank, name):
    assert [TOTALS[name](*bank) for _ in range(ROUNDS)] == [400] * ROUNDS


def test_no_count_sees_half_of_a_batch(bank):
    db, _ = bank
    for _ in range(ROUNDS):
        assert db.query("from Tokens limit 0")["TotalResults"] == 1
        assert db.ask("GET", "/collections/stats")["Collections"]["Tokens"] == 1
        assert db.send("GET", "/stats", headers={"Pynori-Read-Consistency": "strong"}).json["CountOfDocuments"] == 4


def test_a_query_that_sees_a_write_sees_the_earlier_writes_of_other_shards(db):
    ids = [db.id_in(shard) for shard in (0, 2, 1)]
    db.store({id: {"Number": 0} for id in ids})

    def write_in_order(number):
        for id in ids:
            db.store({id: {"Number": number}})

    with repeating(write_in_order):
        for _ in range(5 * ROUNDS):
            found = {thing["@metadata"]["@id"]: thing["Number"] for thing in db.query("from Things")["Results"]}
            first, second, third = map(found.get, ids)
            assert first >= second >= third >= first - 1


def test_a_stopped_index_gives_a_stale_result(db):
    db.ask("PUT", "/admin/indexes", {"Indexes": [BY_BALANCE]})
    db.query("from index Balances")
    db.ask("POST", "/admin/indexes/stop")
    db.store({"accounts/1": {"Balance": 1}}, "Accounts")
    for headers in ({}, STALE):
        response = db.send("POST", "/queries", {"Query": "from index Balances"}, headers).json
        assert (response["IsStale"], response["Results"]) == (True, [])
