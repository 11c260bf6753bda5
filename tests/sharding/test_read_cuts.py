"""A read of several shards sees them all at one instant, however busy the writers are."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count

import pytest

import pynori
from tests.sharding.databases import put
from tests.strong.clusters import PYTHON_CLIENT

ROUNDS = 8
WRITES_PER_READ = 3  # of each writer at most, so that a slow machine does not multiply the work
STALE = {"Pynori-Read-Consistency": "stale"}
BY_BALANCE = {
    "Name": "Balances",
    "Maps": ["from a in docs.Accounts select new { a.Balance, a.Bank }"],
}

BY_OTHER = {
    "Name": "Groups",
    "Maps": ["from a in docs.Accounts from other in a.Others select new { Other = other, Count = 1 }"],
    "Reduce": "from r in results group r by r.Other into g select new { Other = g.Key, Count = g.Sum(x => x.Count) }",
}


@contextmanager
def repeating(*writes):
    """Call each function with 1, 2, 3 and so on, in a thread of its own.

    Yield a function that returns the rounds of a reader. The writers run while that has begun a round lately.
    """
    stop = threading.Event()
    permits = [threading.BoundedSemaphore(WRITES_PER_READ) for _ in writes]

    def repeat(write, own_permits):
        for number in count(1):
            own_permits.acquire()
            if stop.is_set():
                return
            write(number)

    def renew_permits():
        for own_permits in permits * WRITES_PER_READ:
            with suppress(ValueError):  # It has them all.
                own_permits.release()

    def rounds(round_count=ROUNDS):
        for number in range(round_count):
            renew_permits()
            yield number

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(repeat, *pair) for pair in zip(writes, permits, strict=True)]
        try:
            yield rounds
        finally:
            stop.set()
            renew_permits()
    for writer in writers:
        writer.result()


def test_a_query_that_sees_a_write_sees_the_earlier_writes_of_other_shards(db):
    ids = [db.id_in(shard) for shard in (0, 2, 1)]
    db.store({id: {"Number": 0} for id in ids})

    def write_in_order(number):
        for id in ids:
            db.store({id: {"Number": number}})

    with repeating(write_in_order) as rounds:
        for _ in rounds(5 * ROUNDS):
            found = {thing["@metadata"]["@id"]: thing["Number"] for thing in db.query("from Things")["Results"]}
            first, second, third = map(found.get, ids)
            assert first >= second >= third >= first - 1


def test_a_stale_index_serves_only_a_query_that_asks_for_it(db):
    db.ask("PUT", "/admin/indexes", {"Indexes": [BY_BALANCE]})
    db.query("from index Balances")
    db.ask("POST", "/admin/indexes/stop")
    db.store({"accounts/1": {"Balance": 1}}, "Accounts")
    query = {"Query": "from index Balances"}
    brief_wait = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:00:00.1"}
    facets = {"Query": "from index Balances select facet(Bank)"}
    for body in (query, query | brief_wait, facets, facets | brief_wait):
        refusal = db.send("POST", "/queries", body)
        assert (refusal.status, refusal.json["Type"]) == (500, "System.TimeoutException")
        assert "'Balances'" in refusal.json["Message"] and "__allowStale" in refusal.json["Message"]
    for body in (query | brief_wait, facets | brief_wait):
        refusal = db.send("POST", "/queries", body, PYTHON_CLIENT)
        assert (refusal.status, refusal.json["Type"]) == (500, "System.TimeoutException")
        timeout = db.send("POST", "/queries", body, {"Raven-Client-Version": "7.2.0"}).json
        assert (timeout["IsStale"], timeout["Results"]) == (True, [])
    for members, headers in (
        ({}, STALE),
        ({"AllowStale": True}, {}),
        ({"QueryParameters": {"__allowStale": True}}, {}),
    ):
        response = db.send("POST", "/queries", query | members, headers).json
        assert (response["IsStale"], response["Results"]) == (True, [])
    with pynori.open(f"{db.url}/{db.name}", allow_stale=True) as database:
        assert database.query("from index Balances").is_stale


def increment(id, delta):
    operation = {"Type": "Increment", "CounterName": "Moved", "Delta": delta}
    return {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [operation]}}


@pytest.fixture(scope="module", params=[1, 3], ids=["one copy", "three copies"])
def bank(request, cluster):
    """A database in which 400 keep moving between three shards, and one token between two of them."""
    with cluster.database(3, request.param) as db:
        db.ask("PUT", "/admin/indexes", {"Indexes": [BY_BALANCE, BY_OTHER]})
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

        def move_counters(number):
            db.through(cluster.nodes[number % 3]).save(*map(increment, ids, (-3, 1, 2)))

        move(0)
        move_counters(0)
        with repeating(move, move_counters) as rounds:
            yield db, ids, rounds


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
    return balances(response["Results"])


def counted(response):
    """Return 400 plus the sum of the included counters, which every batch leaves at 0."""
    return 400 + sum(counter["TotalValue"] for own in response["CounterIncludes"].values() for counter in own)


def counters_in_script(db, ids):
    script = "{ Balance: 400 + a.Others.reduce((sum, id) => sum + counter(id, 'Moved'), 0) }"
    return balances(db.query(f"from Accounts as a where id() = '{ids[0]}' select {script}")["Results"])


def with_load_clause(db, ids):
    query = f"from Accounts as a where id() = '{ids[0]}' load a.Others as all[] select {{ All: all }}"
    return balances(db.query(query)["Results"][0]["All"])


def included_by_groups(db, ids):
    return balances(db.query("from index Groups include Other")["Includes"].values())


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
    "load clause": with_load_clause,
    "includes of groups": included_by_groups,
    "counters of a query": lambda db, ids: counted(db.query("from Accounts include counters('Moved')")),
    "counters of a load": lambda db, ids: counted(db.ask("POST", "/docs", {"Ids": ids}, counter="Moved")),
    "counters in a script": counters_in_script,
    "stream": lambda db, ids: balances(db.ask("POST", "/streams/queries", {"Query": "from Accounts"})["Results"]),
    "prefix": lambda db, ids: balances(db.ask("GET", "/docs", startsWith="accounts/")["Results"]),
    "export": lambda db, ids: balances(db.ask("GET", "/collections/export", name="Accounts")["Results"]),
    "held moment": at_held_moment,
    "pynori.open": through_api,
}


@pytest.mark.parametrize("name", TOTALS)
def test_no_read_sees_half_of_a_batch(bank, name):
    db, ids, rounds = bank
    assert [TOTALS[name](db, ids) for _ in rounds()] == [400] * ROUNDS


def test_no_count_sees_half_of_a_batch(bank):
    db, _, rounds = bank
    for _ in rounds():
        assert db.query("from Tokens limit 0")["TotalResults"] == 1
        assert db.ask("GET", "/collections/stats")["Collections"]["Tokens"] == 1
        assert db.ask("GET", "/stats")["CountOfDocuments"] == 4
