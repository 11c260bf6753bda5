"""The cost of reading one's own write through `pynori.open`, beside PostgreSQL and SQLite, and of a query's first call.

    python bench/macro/own_writes.py [--seconds 0.25] [--rounds 9] [--documents 10000] [--no-peers] [PLACE ...]

The places are `server`, `folder` and `memory`. The first table has a put, a query at rest, and a put followed by a
waiting query for it, each by one thread and by eight. Its ratio is the pair divided by the sum of the other two. A put
gives a document a new value in an indexed field, and a query finds one document by that field. Every put is durable,
except in memory. The time is what one caller waits. The CPU time is that of this process and of the server, and
includes the indexing that a put leaves for later.

The second table has the first call of a query's shape on an existing index, and a repeated call. Its ratio leaves out
the time of parsing, which is measured apart.

All stores and workloads take turns in short rounds. The tables show medians, and a ratio is taken within each round.
"""

from __future__ import annotations

import argparse
import itertools
import json
import sqlite3
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple, Protocol

from harness import ROOT, WARM_UP_RUNS, Served, processor_seconds, seconds

import pynori
from pynori.rql.parser import parse_text

PLACES = ("server", "folder", "memory")
CALLER_COUNTS = (1, 8)
SHAPES_PER_ROUND = 20
QUERY = "from Users where email = $email"

User = dict[str, Any]
serials = itertools.count()


def new_user() -> User:
    number = next(serials)
    return {"email": f"user{number}@example.org", "name": f"User {number}", "age": number % 80, "tags": ["new"]}


class Connection(Protocol):
    """What one caller uses."""

    def put(self, key: int, user: User) -> None: ...
    def find(self, email: str) -> list[User]: ...


class PynoriConnection:
    """All callers share one."""

    def __init__(self, db: pynori.Database) -> None:
        self.db = db

    def put(self, key: int, user: User) -> None:
        self.db.put(f"users/{key}", user, collection="Users")

    def find(self, email: str) -> list[User]:
        return list(self.db.query(QUERY, email=email))


class PostgresConnection:
    def __init__(self, connection: Any) -> None:
        self.connection = connection

    def put(self, key: int, user: User) -> None:
        statement = "insert into users values (%s, %s) on conflict (id) do update set body = excluded.body"
        self.connection.execute(statement, (key, json.dumps(user)))

    def find(self, email: str) -> list[User]:
        rows = self.connection.execute("select body from users where body->>'email' = %s", (email,))
        return [body for (body,) in rows]


class SqliteConnection:
    """All callers share one. SQLite has one writer at a time, and its own wait for that sleeps for milliseconds."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._lock = threading.Lock()

    def put(self, key: int, user: User) -> None:
        with self._lock:
            self._connection.execute("insert or replace into users values (?, ?)", (key, json.dumps(user)))

    def find(self, email: str) -> list[User]:
        statement = "select body from users where json_extract(body, '$.email') = ?"
        with self._lock:
            rows = self._connection.execute(statement, (email,)).fetchall()
        return [json.loads(body) for (body,) in rows]


class Store:
    """A filled database, with a connection for each caller. `emails` has the present value of each document."""

    def __init__(self, name: str, users: list[User], connections: list[Connection], server_pid: int = 0) -> None:
        self.name = name
        self.emails = [user["email"] for user in users]
        self.connections = connections
        self._server_pid = server_pid

    def cpu_seconds(self) -> float:
        return time.process_time() + (processor_seconds(self._server_pid) if self._server_pid else 0)

    def put(self, connection: Connection, key: int) -> None:
        user = new_user()
        connection.put(key, user)
        self.emails[key] = user["email"]

    def query(self, connection: Connection, key: int) -> None:
        (user,) = connection.find(self.emails[key])
        assert user["email"] == self.emails[key]

    def put_and_query(self, connection: Connection, key: int) -> None:
        self.put(connection, key)
        self.query(connection, key)


Workload = Callable[[Store, Connection, int], None]
WORKLOADS: tuple[Workload, ...] = (Store.put, Store.query, Store.put_and_query)


def open_pynori(stack: ExitStack, place: str, folder: Path, users: list[User]) -> Store:
    server_pid = 0
    if place == "server":
        server = stack.enter_context(Served(f"--data-dir={folder / 'server'}"))
        server_pid = server.process.pid
        db = pynori.open(f"{server.url}/bench", cache="none", topology_cache=False)
    else:
        db = pynori.open("mem://" if place == "memory" else folder / "embedded")
    stack.enter_context(db)
    with db.batch() as batch:
        for key, user in enumerate(users):
            batch.put(f"users/{key}", user, collection="Users")
    return Store(f"Pynori, {place}", users, [PynoriConnection(db)] * max(CALLER_COUNTS), server_pid)


def open_postgres(stack: ExitStack, users: list[User]) -> Store:
    import psycopg

    sys.path.insert(0, str(ROOT))
    from tests.sql.servers import PostgreSql

    server = PostgreSql(fsync="on", shared_buffers="128MB", max_wal_size="1GB", wal_level="replica")
    stack.callback(server.remove)
    url = server.new_database().url
    connections = [stack.enter_context(psycopg.connect(url, autocommit=True)) for _ in range(max(CALLER_COUNTS))]
    cursor = connections[0].cursor()
    cursor.execute("create table users (id integer primary key, body jsonb)")
    with cursor.copy("copy users from stdin") as copy:
        for row in enumerate(map(json.dumps, users)):
            copy.write_row(row)
    cursor.execute("create index on users ((body->>'email'))")
    cursor.execute("vacuum analyze users")
    return Store("PostgreSQL", users, list(map(PostgresConnection, connections)), server.process.pid)


def open_sqlite(stack: ExitStack, place: str, folder: Path, users: list[User]) -> Store:
    path = ":memory:" if place == "memory" else folder / "users.sqlite"
    connection = stack.enter_context(closing(sqlite3.connect(path, isolation_level=None, check_same_thread=False)))
    connection.executescript(
        "pragma journal_mode = wal; pragma synchronous = full; create table users (id integer primary key, body text);"
        "create index by_email on users (json_extract(body, '$.email')); begin"
    )
    connection.executemany("insert into users values (?, ?)", enumerate(map(json.dumps, users)))
    connection.execute("commit")
    return Store(f"SQLite, {place}", users, [SqliteConnection(connection)] * max(CALLER_COUNTS))


class Cost(NamedTuple):
    """Of one operation."""

    time_us: float
    cpu_us: float


def measure(pool: ThreadPoolExecutor, store: Store, workload: Workload, caller_count: int, duration_s: float) -> Cost:
    def call(caller: int) -> tuple[int, float]:
        connection = store.connections[caller]
        keys = range(caller, len(store.emails), caller_count)  # no two callers write the same document
        first = next(serials)
        count = 0
        began = time.perf_counter()
        while (elapsed_s := time.perf_counter() - began) < duration_s or not count:
            workload(store, connection, keys[(first + count) * 7919 % len(keys)])
            count += 1
        return count, elapsed_s

    cpu_before_s = store.cpu_seconds()
    counts, times_s = zip(*pool.map(call, range(caller_count)), strict=True)
    store.query(store.connections[0], 0)  # finishes the indexing, which would otherwise count for the next workload
    cpu_s = store.cpu_seconds() - cpu_before_s
    return Cost(sum(times_s) / sum(counts) * 1e6, cpu_s / sum(counts) * 1e6)


def compare_workloads(stores: list[Store], rounds: int, duration_s: float) -> None:
    costs: dict[tuple[str, int], list[list[Cost]]] = defaultdict(list)  # for each round, those of the workloads
    with ThreadPoolExecutor(max(CALLER_COUNTS)) as pool:
        for store in stores:
            for _ in range(WARM_UP_RUNS):
                store.query(store.connections[0], 0)
            measure(pool, store, Store.put_and_query, max(CALLER_COUNTS), duration_s)
        for _, caller_count, store in itertools.product(range(rounds), CALLER_COUNTS, stores):
            round_costs = [measure(pool, store, workload, caller_count, duration_s) for workload in WORKLOADS]
            costs[store.name, caller_count].append(round_costs)
    print("| store | callers | of | put | query at rest | put and query | ratio | its range |")
    print("| --- " * 8 + "|")
    for (name, caller_count), by_round in costs.items():
        for position, title in enumerate(("time", "CPU time")):
            rows = [[cost[position] for cost in round_costs] for round_costs in by_round]
            medians = " | ".join(f"{median(column):,.0f} µs" for column in zip(*rows, strict=True))
            ratios = [pair / (put + query) for put, query, pair in rows]
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            print(f"| {name} | {caller_count} | {title} | {medians} | {median(ratios):.2f} | {spread} |")


def time_new_shape(db: pynori.Database, emails: list[str]) -> tuple[float, float, float]:
    """Return the seconds of a new shape's first call, of its parsing alone, and of its third call."""
    alias = f"u{next(serials)}"
    text = f"from Users as {alias} where {alias}.email = $email"

    def query(email: str) -> None:
        assert len(db.query(text, email=email)) == 1

    first_s, _, repeated_s = (seconds(query, email) for email in emails[:3])
    return first_s, seconds(parse_text, text), repeated_s


def compare_first_calls(stores: list[Store], rounds: int) -> None:
    samples: dict[str, list[tuple[float, float, float]]] = defaultdict(list)
    for _, store in itertools.product(range(rounds), stores):
        connection = store.connections[0]
        if isinstance(connection, PynoriConnection):
            samples[store.name] += [time_new_shape(connection.db, store.emails) for _ in range(SHAPES_PER_ROUND)]
    print("\n| store | first call | its parsing | repeated call | ratio without parsing |")
    print("| --- " * 5 + "|")
    for name, rows in samples.items():
        first, parsing, repeated = (median(column) * 1e6 for column in zip(*rows, strict=True))
        ratio = (first - parsing) / repeated
        print(f"| {name} | {first:,.0f} µs | {parsing:,.0f} µs | {repeated:,.0f} µs | {ratio:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("places", nargs="*", help="default: all")
    parser.add_argument("--seconds", type=float, default=0.25, help="of one workload in one round")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--documents", type=int, default=10_000)
    parser.add_argument("--no-peers", action="store_true", help="leave out PostgreSQL and SQLite")
    arguments = parser.parse_args()
    if not set(arguments.places) <= set(PLACES):
        parser.error(f"the places are {', '.join(PLACES)}")
    users = [new_user() for _ in range(arguments.documents)]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stores = []
        for place in arguments.places or PLACES:
            stores.append(open_pynori(stack, place, folder, users))
            if arguments.no_peers:
                continue
            stores.append(
                open_postgres(stack, users) if place == "server" else open_sqlite(stack, place, folder, users)
            )
        compare_workloads(stores, arguments.rounds, arguments.seconds)
        compare_first_calls(stores, arguments.rounds)


if __name__ == "__main__":
    main()
