"""The initial load of a CDC sink beside a bulk insert of the same documents, and then its stream and its idle cost.

    python bench/macro/cdc.py [--rows 500000] [--rounds 3] [--idle 10] [--embedded 200000]

The body of the bulk insert is ready in memory. The load is timed from the creation of the task to its last document.
"""

import argparse
import json
import sys
import tempfile
import time
from typing import Any

from harness import ROOT, Served, fetch, private_megabytes, processor_seconds

sys.path.insert(0, str(ROOT))
from tests.sql.servers import PostgreSql

COLUMNS = ["id", "name", "street", "price", "count", "paid", "at"]
TABLE = """
create table orders as select n as id, 'Zoë Müller ' || n as name, n % 200 || ' Main Street, Flat ' || n % 9 as street,
    (n % 9973 / 4.0)::numeric(8, 2) as price, n % 50 as count, n % 3 = 0 as paid,
    timestamptz '2024-01-01' + n * interval '1 s' as at from generate_series(1, {rows}) n;
alter table orders add primary key (id); analyze orders
"""
ORDERS = {
    "SourceTableName": "orders", "CollectionName": "Orders", "PrimaryKeyColumns": ["id"],
    "Columns": [{"Column": name, "Name": name} for name in COLUMNS],
}  # fmt: skip
LINES = """
create table lines as select n as id, n / 4 + 1 as order_id, 'Product ' || n % 77 as product, n % 50 as count,
    (n % 997 / 4.0)::numeric(8, 2) as price from generate_series(0, {rows} - 1) n;
alter table lines add primary key (id); create table heads as select * from orders where id <= {rows} / 4;
alter table heads add primary key (id); analyze lines, heads
"""


def embedded_load(server: Served, source: Any, rows: int) -> None:
    """Four child rows for each root row. Each document is written twice, and the time includes both."""
    source.execute(LINES.format(rows=rows))
    columns = [{"Column": name, "Name": name} for name in ("id", "product", "count", "price")]
    lines = {"SourceTableName": "lines", "PropertyName": "Lines", "Columns": columns}
    lines |= {"PrimaryKeyColumns": ["id"], "JoinColumns": ["order_id"]}
    tables = [ORDERS | {"SourceTableName": "heads", "EmbeddedTables": [lines]}]
    server.call("PUT", "/admin/databases", {"DatabaseName": "embedded"})
    string = {"Name": "pg", "Type": "Sql", "FactoryName": "Npgsql", "ConnectionString": source.url}
    server.call("PUT", "/databases/embedded/admin/connection-strings", string)
    began, used = time.perf_counter(), processor_seconds(server.process.pid)
    server.call(
        "PUT", "/databases/embedded/admin/cdc-sink", {"Name": "e", "ConnectionStringName": "pg", "Tables": tables}
    )
    until_etag(server, "embedded", rows // 2)
    seconds, used = time.perf_counter() - began, processor_seconds(server.process.pid) - used
    print(f"initial load of embedded rows: {rows / seconds:,.0f}/s   {used / rows * 1e6:.1f} µs of CPU a row")


def bulk_body(source: Any) -> bytes:
    commands = []
    for row in source.execute("select id, name, street, price::float8, count, paid, at from orders"):
        document = dict(zip(COLUMNS, row, strict=True)) | {"at": f"{row[-1]:%Y-%m-%dT%H:%M:%S}.0000000Z"}
        document["@metadata"] = {"@collection": "Orders"}
        commands.append(json.dumps({"Id": f"Orders/{row[0]}", "Type": "PUT", "Document": document}, ensure_ascii=False))
    return f"[{','.join(commands)}]".encode()


def until_etag(server: Served, name: str, etag: int) -> None:
    while server.call("GET", f"/databases/{name}/stats")["LastDocEtag"] < etag:
        time.sleep(0.01)


def one_round(server: Served, source: Any, body: bytes, rows: int, name: str) -> tuple[float, float]:
    for each in (f"{name}-bulk", name):
        server.call("PUT", "/admin/databases", {"DatabaseName": each})
    began = time.perf_counter()
    fetch("POST", f"{server.url}/databases/{name}-bulk/bulk_insert?id=1", body)
    bulk_s = time.perf_counter() - began
    server.call("DELETE", "/admin/databases", {"DatabaseNames": [f"{name}-bulk"], "HardDelete": True})
    string = {"Name": "pg", "Type": "Sql", "FactoryName": "Npgsql", "ConnectionString": source.url}
    server.call("PUT", f"/databases/{name}/admin/connection-strings", string)
    began, used = time.perf_counter(), processor_seconds(server.process.pid)
    task = {"Name": "legacy", "ConnectionStringName": "pg", "Tables": [ORDERS]}
    server.call("PUT", f"/databases/{name}/admin/cdc-sink", task)
    while server.call("GET", f"/databases/{name}/stats")["CountOfDocuments"] <= rows:
        time.sleep(0.01)
    load_s, used = time.perf_counter() - began, processor_seconds(server.process.pid) - used
    print(
        f"bulk insert {rows / bulk_s:9,.0f}/s   initial load {rows / load_s:9,.0f}/s   {bulk_s / load_s:.2f} x   "
        f"{used / rows * 1e6:.1f} µs of CPU a row   {private_megabytes(server.process.pid)} MB"
    )
    return bulk_s, load_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=500_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--idle", type=float, default=10, help="seconds")
    parser.add_argument("--embedded", type=int, default=200_000, help="child rows; at most four times --rows")
    options = parser.parse_args()
    source = PostgreSql().new_database()
    source.execute(TABLE.format(rows=options.rows))
    source.execute("vacuum freeze orders")
    body = bulk_body(source)
    with tempfile.TemporaryDirectory() as folder, Served(f"--data-dir={folder}") as server:
        times = []
        for round in range(options.rounds):
            if round:
                server.call("DELETE", "/admin/databases", {"DatabaseNames": [f"load{round - 1}"], "HardDelete": True})
            times.append(one_round(server, source, body, options.rows, name := f"load{round}"))
        print(f"best of each: {min(bulk for bulk, _ in times) / min(load for _, load in times):.2f} x")
        etag, count = server.call("GET", f"/databases/{name}/stats")["LastDocEtag"], options.rows // 5
        source.execute(f"update orders set count = count + 1 where id <= {count}")
        began = time.perf_counter()
        until_etag(server, name, etag + count)
        rate = count / (time.perf_counter() - began)
        print(f"one transaction of {count:,} updates: {rate:,.0f}/s, {private_megabytes(server.process.pid)} MB")
        time.sleep(min(3, options.idle))
        used = processor_seconds(server.process.pid)
        time.sleep(options.idle)
        print(
            f"idle server with the task: {(processor_seconds(server.process.pid) - used) / options.idle:.2%} of a core"
        )
        embedded_load(server, source, min(options.embedded, 4 * options.rows) // 4 * 4)


if __name__ == "__main__":
    main()
