"""A report over shards gives what it gives on one database, through each route that takes a query."""

from functools import partial

from tests.waiting import wait_until

KEYS = ["a", "A", 1, 1.0, True, None, [1], {"a": 1.5}, 2**70]


def test_shards_give_the_same_report(pair, plain, db):
    pair.store({f"things/{n}": {"k": KEYS[n % 9], "n": n / 8, "to": f"things/{n + 1}"} for n in range(60)})
    texts = [
        "from Things group by k select k, count(), avg(n), min(to), countDistinct(floor(n))",
        "from Things group by t.k where n > 1 and count() > 5 order by max(n) desc load to as t limit 1, 3",
        "from Things select countDistinct(k), min(k), max(k)",
        "from Nothing select count(), avg(n)",
    ]
    for text in texts:
        body = {"Query": text}
        for path in ("/queries", "/streams/queries", "/queries/page"):
            assert db.ask("POST", path, body)["Results"] == plain.ask("POST", path, body)["Results"] != []
        tables = [database.send("POST", "/streams/queries", body, format="csv") for database in (db, plain)]
        assert (tables[0].status, tables[0].body) == (200, tables[1].body)


def test_a_report_deletes_nothing(pair, plain, db):
    pair.store({"things/1": {"n": 1}})
    body = {"Query": "from Things where n = 2 select count()"}
    for database in (db, plain):
        assert database.send("POST", "/queries/preview", body).status == 400
        state = partial(
            database.ask, "GET", "/operations/state", id=database.ask("DELETE", "/queries", body)["OperationId"]
        )
        wait_until(lambda state=state: state()["Status"] != "InProgress")
        assert "not documents" in str(state())
        assert database.load("things/1")["n"] == 1
