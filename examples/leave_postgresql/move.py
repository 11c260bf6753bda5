"""Moves a shop off PostgreSQL while it takes orders, and checks that none is lost.

    pip install 'pynori[postgresql]'
    python examples/leave_postgresql/move.py [postgresql://USER@HOST/DATABASE]

With a URL it works in a new schema of that database, which needs wal_level = logical, and removes it afterwards.
Without one it starts a temporary PostgreSQL server, which needs a checkout with its test requirements.
"""

import json
import sys
import threading
import time
import urllib.request
import uuid
from pathlib import Path

import psycopg

import pynori
from pynori.testing.server import LocalServer

SCHEMA = f"shop_{uuid.uuid4().hex[:8]}"


def columns(**names):
    return [{"Column": column, "Name": name} for column, name in names.items()]


LINES = {
    "SourceTableSchema": SCHEMA, "SourceTableName": "lines", "PropertyName": "Lines", "JoinColumns": ["order_id"],
    "PrimaryKeyColumns": ["position"], "Columns": columns(position="Position", quantity="Quantity"),
}  # fmt: skip
ORDERS = {
    "SourceTableSchema": SCHEMA, "SourceTableName": "orders", "CollectionName": "Orders",
    "PrimaryKeyColumns": ["id"], "Columns": columns(id="Number", state="State"), "EmbeddedTables": [LINES],
}  # fmt: skip


def order(number, state="new"):
    return {"Number": number, "State": state, "Lines": [{"Position": n, "Quantity": number % 7} for n in (1, 2)]}


class Shop(threading.Thread):
    """The application. Each step takes an order and ships the one before it."""

    def __init__(self, sql):
        super().__init__(daemon=True)
        self.sql, self.db, self.count = sql, None, 0
        self.writing, self.closing = threading.Lock(), threading.Event()

    def run(self):
        while not self.closing.wait(0.005):
            with self.writing:
                self.step()

    def step(self):
        number = self.count + 1
        if self.db is None:
            with self.sql.transaction():
                self.sql.execute("insert into orders values (%s, 'new')", [number])
                self.sql.execute(
                    "insert into lines select %s, n, %s from generate_series(1, 2) n", [number, number % 7]
                )
                self.sql.execute("update orders set state = 'shipped' where id = %s", [number - 1])
        else:
            self.db.put(f"Orders/{number}", order(number) | {"@metadata": {"@collection": "Orders"}})
            self.db.put(f"Orders/{number - 1}", self.db.get(f"Orders/{number - 1}") | {"State": "shipped"})
        self.count = number


def wait(what, holds):
    deadline = time.monotonic() + 60
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"Gave up waiting until {what}")
        time.sleep(0.01)


def move(source_url, sql, database_url, db):
    def admin(method, path, body=None):
        request = urllib.request.Request(f"{database_url}/admin/{path}", json.dumps(body).encode(), method=method)
        with urllib.request.urlopen(request) as response:
            return json.load(response)

    shop = Shop(sql)
    shop.start()
    wait("the shop has orders", lambda: shop.count >= 100)

    print(f"1. The shop has {shop.count} orders in PostgreSQL. A CDC sink loads them and follows the changes.")
    string = {"Name": "legacy", "Type": "Sql", "FactoryName": "Npgsql", "ConnectionString": source_url}
    admin("PUT", "connection-strings", string)
    sink = {"Name": "legacy", "ConnectionStringName": "legacy", "Tables": [ORDERS], "Postgres": {"SlotName": SCHEMA}}
    task = admin("PUT", "cdc-sink", sink)
    try:
        wait("the sink is streaming", lambda: (db.get("Orders/200") or {}).get("Lines"))
        print("2. Orders arrive as documents with their lines. Reads can move now.")

        with shop.writing:
            began = time.monotonic()
            # Transactions arrive in order. When the last one is here, all are.
            wait("the last order has arrived", lambda: (db.get(f"Orders/{shop.count}") or {}).get("Lines"))
            shop.db, moved_at = db, shop.count
        print(f"3. Writes paused for {time.monotonic() - began:.3f} s at order {moved_at}, and now go to Pynori.")
    finally:
        admin("DELETE", f"tasks?type=CdcSink&id={task['TaskId']}")
        slot = "select 1 from pg_replication_slots where slot_name = %s"
        wait("the slot is dropped", lambda: not sql.execute(slot, [SCHEMA]).rowcount)
    print("4. The task is removed, and its replication slot with it.")
    wait("the shop has more orders", lambda: shop.count >= moved_at + 50)
    shop.closing.set()
    shop.join()

    for number in range(1, shop.count + 1):
        expected, found = order(number, "shipped" if number < shop.count else "new"), db.get(f"Orders/{number}")
        if {name: found[name] for name in expected} != expected:
            sys.exit(f"Order {number} is {found}, expected {expected}")
    print(f"No order was lost: all {shop.count} are as the shop wrote them.")


def main():
    if len(sys.argv) > 1:
        source_url = sys.argv[1]
    else:
        sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
        from tests.sql.servers import PostgreSql

        source_url = PostgreSql().new_database().url
    with psycopg.connect(source_url, autocommit=True) as sql, LocalServer() as server, server.database() as name:
        sql.execute(f"""
            create schema {SCHEMA}; set search_path = {SCHEMA};
            create table orders (id int primary key, state text);
            create table lines (order_id int references orders, position int, quantity int,
                                primary key (order_id, position))
        """)
        try:
            with pynori.open(f"{server.url}/{name}") as db:
                move(source_url, sql, f"{server.url}/databases/{name}", db)
        finally:
            sql.execute(f"drop schema {SCHEMA} cascade")


if __name__ == "__main__":
    main()
