"""ETL into PostgreSQL beside psycopg on its own, the cost of idle tasks, the memory of a backlog, and verification.

    python bench/macro/etl.py [--documents 100000] [--rounds 3] [speed|idle|memory|verify ...]

PostgreSQL is started with its default durability. psycopg gets rows that are already in memory, 4,000 for each
transaction. Pynori's time runs from the request that enables the task until its statistics count the last document.
`verify` takes ten times the documents. On its own it also verifies a CDC sink, which needs `wal_level = logical`.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

from harness import ROOT, Served, private_megabytes, processor_seconds, seconds

sys.path.insert(0, str(ROOT))
from tests.cdc.sinks import root
from tests.sql.servers import PostgreSql

DB, TRANSACTION_ROWS, IDLE_TASKS = "/databases/bench", 4_000, 20
SIMPLE = "loadToUsers({ name: this.Name, age: this.Age, city: this.City })"
SCRIPTS = {
    "simple mapping": SIMPLE,
    "general script": "loadToUsers({ name: this.Name.split(' ').reverse().join(), age: this.Age, city: this.City })",
    "script with load": "loadToUsers({ name: this.Name, age: this.Age, city: load(this.Office).City })",
}
Row = tuple[str, str, int, str]


def store(server: Served, first: int, end: int) -> None:
    def put(n: int) -> dict[str, Any]:
        fields = {"Name": f"User {n}", "Age": n % 100, "City": "Oslo", "Office": f"offices/{n % 10}"}
        return {"Type": "PUT", "Id": f"users/{n}", "Document": {**fields, "@metadata": {"@collection": "Users"}}}

    for start in range(first, end, 2_000):
        server.call("POST", f"{DB}/bulk_docs", {"Commands": [put(n) for n in range(start, min(start + 2_000, end))]})


def define(server: Served, name: str, script: str, collection: str = "Users") -> int:
    transform = {"Name": "s", "Collections": [collection], "Script": script}
    task = {"EtlType": "Sql", "Name": name, "ConnectionStringName": "pg", "Transforms": [transform], "Disabled": True}
    tables = [{"TableName": "Users", "DocumentIdColumn": "id"}]
    return int(server.call("PUT", f"{DB}/admin/etl", {**task, "SqlTables": tables})["TaskId"])


def run_task(server: Served, script: str, count: int, look: Callable[[], object] = lambda: None) -> float:
    """The seconds that a new task takes for all documents."""
    task = define(server, "task", script)
    began = time.perf_counter()
    server.call("POST", f"{DB}/admin/tasks/state?key={task}&type=SqlEtl&disable=false")
    while True:
        found = server.call("GET", f"{DB}/etl/stats?lag=false")["Results"][0]["Stats"][0]["Statistics"]
        assert not found["Error"] and not found["FailedDocuments"], found
        if found["LoadSuccesses"] == count:
            break
        look()
        time.sleep(0.01)
    took = time.perf_counter() - began
    server.call("DELETE", f"{DB}/admin/tasks?id={task}&type=SqlEtl")
    return took


def by_copy(cursor: Any, rows: list[Row]) -> None:
    cursor.execute("DELETE FROM users WHERE id = ANY(%s)", [[row[0] for row in rows]], prepare=False)
    with cursor.copy("COPY users FROM STDIN") as copy:
        for row in rows:
            copy.write_row(row)


def by_executemany(cursor: Any, rows: list[Row]) -> None:
    cursor.executemany("DELETE FROM users WHERE id = %s", [row[:1] for row in rows])
    cursor.executemany("INSERT INTO users VALUES (%s, %s, %s, %s)", rows)


def run_driver(database: Any, write: Callable[[Any, list[Row]], None], rows: list[Row]) -> None:
    with database.connect() as connection:
        for start in range(0, len(rows), TRANSACTION_ROWS):
            with connection.transaction():
                write(connection.cursor(), rows[start : start + TRANSACTION_ROWS])


def speed(server: Served, database: Any, count: int, rounds: int) -> None:
    rows = [(f"users/{n}", f"User {n}", n % 100, "Oslo") for n in range(count)]
    ways: dict[str, Callable[[], float]] = {
        "psycopg: delete and COPY": lambda: seconds(run_driver, database, by_copy, rows),
        "psycopg: executemany": lambda: seconds(run_driver, database, by_executemany, rows),
        **{name: lambda script=script: run_task(server, script, count) for name, script in SCRIPTS.items()},
    }
    times: dict[str, list[float]] = {name: [] for name in ways}
    for _ in range(rounds):
        for name, way in ways.items():
            database.execute("TRUNCATE users")
            times[name].append(way())
            assert database.execute("SELECT count(*) FROM users") == [(count,)]
    copy, many = (statistics.median(each) for each in list(times.values())[:2])
    print(f"{count:,} documents, median of {rounds}: documents/s, ratio to COPY, ratio to executemany")
    for name, took in ((name, statistics.median(each)) for name, each in times.items()):
        print(f"{name:26} {count / took:9,.0f} {copy / took:6.2f} {many / took:6.2f}")


def idle(server: Served, database: Any, count: int, rounds: int) -> None:
    def milliseconds() -> float:
        time.sleep(11)  # positions are stored, and connections closed
        before = processor_seconds(server.process.pid)
        time.sleep(20)
        return (processor_seconds(server.process.pid) - before) * 1_000 / 20

    without = milliseconds()
    tasks = [define(server, f"idle{n}", SIMPLE, "Others") for n in range(IDLE_TASKS)]
    for task in tasks:
        server.call("POST", f"{DB}/admin/tasks/state?key={task}&type=SqlEtl&disable=false")
    print(f"CPU time of an idle server in ms/s: {without:.1f} without tasks, {milliseconds():.1f} with {IDLE_TASKS}")
    for task in tasks:
        server.call("DELETE", f"{DB}/admin/tasks?id={task}&type=SqlEtl")


def memory(server: Served, database: Any, count: int, rounds: int) -> None:
    for backlog in (count, 10 * count):
        store(server, count, backlog)
        database.execute("TRUNCATE users")
        time.sleep(2)
        sizes = [private_megabytes(server.process.pid)]
        run_task(server, SIMPLE, backlog, lambda sizes=sizes: sizes.append(private_megabytes(server.process.pid)))
        print(f"a backlog of {backlog:,}: {sizes[0]} MB before, at most {max(sizes)} MB")


def time_verification(server: Served, base: str, name: str, count: int) -> None:
    def private_size() -> int:
        return private_megabytes(server.process.pid)

    while (
        server.call("GET", f"{base}/etl/stats?name={name}")["Results"][0]["Stats"][0]["Statistics"]["LoadSuccesses"]
        < count
    ):
        time.sleep(0.5)
    time.sleep(2)
    sizes, began, cpu_before = [private_size()], time.perf_counter(), processor_seconds(server.process.pid)
    id = server.call("POST", f"{base}/admin/etl/verify?configurationName={name}")["OperationId"]
    while (state := server.call("GET", f"{base}/operations/state?id={id}"))["Status"] == "InProgress":
        sizes.append(private_size())
        time.sleep(0.2)
    took, cpu = time.perf_counter() - began, processor_seconds(server.process.pid) - cpu_before
    assert (state["Result"].get("Outcome"), state["Result"].get("Checked")) == ("Equal", count), state
    print(
        f"{name:10} {took:5.1f} s, {cpu:5.1f} s of the server's CPU time, {sizes[0]} MB before, at most {max(sizes)} MB"
    )


def verify(server: Served, database: Any, count: int, rounds: int) -> None:
    store(server, count, 10 * count)
    database.execute("TRUNCATE users")
    print(f"verification of {10 * count:,} documents")
    task = define(server, "sql", SIMPLE)
    server.call("POST", f"{DB}/admin/tasks/state?key={task}&type=SqlEtl&disable=false")
    time_verification(server, DB, "sql", 10 * count)

    server.call("PUT", "/admin/databases?name=copy", {"DatabaseName": "copy"})
    string = {"Type": "Raven", "Name": "copy", "Database": "copy", "TopologyDiscoveryUrls": [server.url]}
    server.call("PUT", f"{DB}/admin/connection-strings", string)
    transforms = [{"Name": "s", "Collections": ["Users"]}]
    copying = {"EtlType": "Raven", "Name": "database", "ConnectionStringName": "copy", "Transforms": transforms}
    server.call("PUT", f"{DB}/admin/etl", copying)
    time_verification(server, DB, "database", 10 * count)

    if database.execute("SHOW wal_level") == [("logical",)]:
        base = "/databases/sink"
        server.call("PUT", "/admin/databases?name=sink", {"DatabaseName": "sink"})
        string = {"Type": "Sql", "Name": "pg", "ConnectionString": database.url}
        server.call("PUT", f"{base}/admin/connection-strings", string)
        tables = [root("users", "id name age city")]
        server.call("PUT", f"{base}/admin/cdc-sink", {"Name": "cdc", "ConnectionStringName": "pg", "Tables": tables})
        time_verification(server, base, "cdc", 10 * count)


def main() -> None:
    parts = {"speed": speed, "idle": idle, "memory": memory, "verify": verify}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("parts", nargs="*", default=list(parts))
    options = parser.parse_args()
    wal_level = "logical" if options.parts == ["verify"] else "replica"
    with contextlib.ExitStack() as stack:
        postgresql = PostgreSql(fsync="on", shared_buffers="128MB", max_wal_size="1GB", wal_level=wal_level)
        stack.callback(postgresql.remove)
        database = postgresql.new_database()
        database.execute("CREATE TABLE users (id text PRIMARY KEY, name text, age integer, city text)")
        server = stack.enter_context(Served(f"--data-dir={stack.enter_context(tempfile.TemporaryDirectory())}"))
        server.call("PUT", "/admin/databases?name=bench", {"DatabaseName": "bench"})
        string = {"Type": "Sql", "Name": "pg", "ConnectionString": database.url}
        server.call("PUT", f"{DB}/admin/connection-strings", string)
        for n in range(10):
            server.call("PUT", f"{DB}/docs?id=offices/{n}", {"City": "Oslo", "@metadata": {"@collection": "Offices"}})
        store(server, 0, options.documents)
        for name in filter(options.parts.__contains__, parts):
            parts[name](server, database, options.documents, options.rounds)


if __name__ == "__main__":
    main()
