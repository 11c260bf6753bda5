"""Subscriptions, ETL tasks and indexes miss nothing after their database's folder was put back on a single server.

A restored folder has lower etags than the positions that these readers have stored. New writes must get etags above
those positions, or the readers would skip them.
"""

import contextlib
import shutil

import pynori
from tests.etl.conftest import Db, Sqlite
from tests.system.e2e.conftest import serve  # noqa: F401


def write(db, numbers):
    db.put_all({f"orders/{n}": {"n": n} for n in numbers})


def delivered(db):
    """Consume the subscription "s" until it has nothing more, and return the ids that it delivered."""
    with pynori.open(db.url) as opened:
        return [item.id for batch in opened.subscribe("s", "Orders", timeout=0) for item in batch.items]


def indexed(db):
    query = {"Query": "from Orders where n >= 0", "WaitForNonStaleResults": True}
    return sorted(document["n"] for document in db.call("POST", "/queries", query)["Results"])


def test_new_etags_pass_the_stored_positions_before_anything_reads(serve, tmp_path):  # noqa: F811
    table, folder, copy = Sqlite(tmp_path / "target.db"), tmp_path / "data" / "Databases", tmp_path / "copy"
    table.execute("CREATE TABLE t (id text, n integer)")
    names = ("Subscribed", "Exported")

    @contextlib.contextmanager
    def running(create=False):
        with serve("--data-dir", str(tmp_path / "data")) as server:
            databases = [Db(server.url, name, create) for name in names]
            with databases[0].client, databases[1].client:
                yield databases

    with running(create=True) as databases:
        for db in databases:
            write(db, [0])
    shutil.copytree(folder, copy)
    with running() as (subscribed, exported):
        write(subscribed, range(1, 21))
        write(exported, range(1, 21))
        assert len(delivered(subscribed)) == len(indexed(subscribed)) == 21
        exported.define_sql(table.url, "loadTot({ n: this.n })", "t")
        exported.settle()
        exported.call("POST", "/admin/tasks/state", taskName="task", type="SqlEtl", disable="true")
    shutil.rmtree(folder)
    shutil.copytree(copy, folder)
    with running() as (subscribed, exported):
        write(subscribed, range(100, 130))
        write(exported, range(100, 130))
        assert delivered(subscribed) == [f"orders/{n}" for n in range(100, 130)]
        assert indexed(subscribed) == [0, *range(100, 130)]
        exported.call("POST", "/admin/tasks/state", taskName="task", type="SqlEtl", disable="false")
        exported.settle()
        assert table.execute("SELECT count(*) FROM t WHERE n >= 100") == [(30,)]
        assert subscribed.call("GET", "/hilo/next", tag="orders")["ServerTag"] == "A"
        assert subscribed.client.call("GET", "/health")["status"] == "healthy"
