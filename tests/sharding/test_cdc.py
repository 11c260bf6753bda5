"""A CDC sink of a sharded database, with a real PostgreSQL server."""

import pytest

from tests.cdc.sinks import Target, child, root
from tests.sharding.databases import STRONG
from tests.waiting import wait_until

ORDERS = root("orders", "id total", EmbeddedTables=[child("lines", "id amount", "order_id")])


def documents_of(source) -> dict:
    """Return the documents that the rows of the source make."""
    orders = {str(id): {"id": id, "total": total, "lines": []} for id, total in source.execute("select * from orders")}
    for id, order_id, amount in source.execute("select * from lines order by id"):
        orders[str(order_id)]["lines"].append({"id": id, "amount": amount})
    return orders


def spoil_and_repair(db) -> int:
    """Spoil 17 documents, and return how many a verification repairs."""
    db.store({f"Orders/{n}": {"id": n, "total": -1, "lines": []} for n in range(25, 37)}, "Orders")
    db.save(*({"Type": "DELETE", "Id": f"Orders/{n}"} for n in range(1, 6)))
    options = {"Repair": True, "Unknown": "delete"}
    report = db.finish(db.ask("POST", "/admin/etl/verify", options, configurationName="legacy"))
    assert (report["Outcome"], report["Checked"]) == ("Equal", 30)
    return report["Repaired"]


def repaired_documents(target: Target) -> dict:
    """Return the stored documents, with sorted lines in those that `spoil_and_repair` has deleted.

    If the sink has applied a line again before the repair, that line stays first, because arrays keep their order.
    """
    documents = target.documents("Orders/")
    for id in documents.keys() & set("12345"):
        documents[id]["lines"].sort(key=lambda line: line["id"])
    return documents


@pytest.mark.parametrize("factor", [1, 2])
def test_a_verification_repairs_the_documents_of_all_shards(cluster, postgresql, factor):
    with cluster.database(3, factor) as db:
        target = Target(db.url, db.name, postgresql)
        target.sql("create table orders (id int primary key, total int)")
        target.sql("create table lines (id int primary key, order_id int, amount int)")
        target.sql("insert into orders select n, n from generate_series(1, 30) n")
        target.define(ORDERS)
        assert db.finish(db.ask("POST", "/admin/etl/verify", configurationName="legacy"))["Outcome"] == "Equal"
        assert spoil_and_repair(db) == 17
        target.holds("Orders/", documents_of(postgresql))
    wait_until(lambda: not target.slots())


@pytest.mark.parametrize("factor", [1, 2])
def test_a_sink_goes_on_after_a_conversion_and_a_split(cluster, postgresql, factor):
    with cluster.database(factor=factor, Settings=STRONG) as db:
        target = Target(db.url, db.name, postgresql)
        target.sql("create table orders (id int primary key, total int)")
        target.sql("create table lines (id int primary key, order_id int, amount int)")
        target.sql("insert into orders select n, n from generate_series(1, 30) n")
        target.sql("insert into lines select n, n, n from generate_series(1, 30) n")
        target.define(ORDERS)
        target.holds("Orders/", documents_of(postgresql))
        slots = [name for name, _ in target.slots()]

        for turn, (action, query) in enumerate((("divide", {"shards": 2}), ("split", {"shard": 0})), 1):
            db.reshard(action, **query)
            target.sql(f"insert into lines select n + {100 * turn}, n, n from generate_series(1, 20) n")
            target.sql("update orders set total = total + 1")
            target.holds("Orders/", documents_of(postgresql))
        assert [name for name, _ in target.slots()] == slots
        (task,) = db.ask("GET", "/tasks")["OngoingTasks"]
        assert len(task["Shards"]) == 1

        spoil_and_repair(db)  # The sink repairs some of it by itself, as it reads its last commit again after a split.
        target.becomes(lambda: repaired_documents(target), documents_of(postgresql))

        # A reload finds the documents and items without a row in all shards, and merges into the other items.
        target.switch(False)
        for id in range(6, 11):
            db.ask("PATCH", "/docs", {"Patch": {"Script": "this.lines[0].own = true"}}, id=f"Orders/{id}")
        target.sql("delete from lines where order_id > 10 or id > 200; delete from orders where id > 10")
        db.ask("RESET", "/admin/etl", configurationName="legacy")
        target.switch(True)
        expected = documents_of(postgresql)
        for id in range(6, 11):
            expected[str(id)]["lines"][0]["own"] = True
        target.becomes(lambda: repaired_documents(target), expected)
        target.sql("truncate orders, lines")
        target.holds("Orders/", {})
        assert target.failures() == {}
    wait_until(lambda: not target.slots())
