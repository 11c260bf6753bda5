"""Reports over nested documents without an index, beside PostgreSQL with JSONB and DuckDB with typed columns.

    POSTGRESQL_BIN=FOLDER python -m bench.reports [--documents N]

Pynori uses a folder. Times are medians, and CPU time includes PostgreSQL's server. No product keeps anything
between runs but its cached pages. All must give the same results.

The export makes a pandas frame of the ids and four fields. PostgreSQL's goes by COPY through Arrow's CSV reader.
"""

from __future__ import annotations

import argparse
import math
import os
import random
import subprocess
import tempfile
import time
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import islice
from pathlib import Path
from statistics import median
from typing import Any

import duckdb
import msgspec
import psycopg
import pyarrow as pa
from pyarrow import csv

import pynori
from bench.headline.measuring import processor_seconds
from bench.headline.with_postgres import SETTINGS
from pynori import limits
from tests.sql.servers import PostgreSql

ORDERS_PER_CUSTOMER = 20
BATCH_DOCUMENTS = 10_000
TOTAL = "(body->'total')::numeric"
# Each question in RQL, for PostgreSQL and for DuckDB.
QUESTIONS = {
    "by month": (
        "from Orders group by substring(placed, 0, 7) select key(), count(), sum(total)",
        f"select left(body->>'placed', 7), count(*), sum({TOTAL}) from orders group by 1 order by 1",
        "select strftime(min(placed), '%Y-%m'), count(*), sum(total) from orders "
        "group by date_trunc('month', placed) order by 1",
    ),
    "filtered": (
        "from Orders group by ship.city where state = 'paid' select key(), avg(total), min(total), max(total)",
        f"select body->'ship'->>'city', avg({TOTAL}), min({TOTAL}), max({TOTAL}) from orders "
        "where body->>'state' = 'paid' group by 1 order by 1",
        "select ship.city, avg(total), min(total), max(total) from orders where state = 'paid' group by 1 order by 1",
    ),
    "count": (
        "from Orders where total > 500 select count()",
        f"select count(*) from orders where {TOTAL} > 500",
        "select count(*) from orders where total > 500",
    ),
    "distinct": (
        "from Orders group by state select key(), countDistinct(customer)",
        "select body->>'state', count(distinct body->>'customer') from orders group by 1 order by 1",
        "select state, count(distinct customer) from orders group by 1 order by 1",
    ),
    "unnested": (
        "from Orders group by lines[].sku order by sold desc select key(), sum(lines[].price * lines[].units) as sold "
        "limit 10",
        "select line->>'sku', sum((line->'price')::numeric * (line->'units')::int) "
        "from orders, jsonb_array_elements(body->'lines') line group by 1 order by 2 desc, 1 limit 10",
        "select line.sku, sum(line.price * line.units) from (select unnest(lines) line from orders) "
        "group by 1 order by 2 desc, 1 limit 10",
    ),
    "top of many": (
        "from Orders group by customer order by avg(total) desc select key(), avg(total) limit 10",
        f"select body->>'customer', avg({TOTAL}) from orders group by 1 order by 2 desc, 1 limit 10",
        "select customer, avg(total) from orders group by 1 order by 2 desc, 1 limit 10",
    ),
    "referenced": (
        "from Orders group by c.tier load customer as c select key(), avg(total)",
        "select c.body->>'tier', avg((o.body->'total')::numeric) from orders o "
        "left join customers c on c.id = o.body->>'customer' group by 1 order by 1",
        "select tier, avg(total) from orders left join customers c on c.id = customer group by 1 order by 1",
    ),
    "rare matches": (
        "from Orders where customer = 'customers/7' order by total select total",
        f"select {TOTAL} from orders where body->>'customer' = 'customers/7' order by 1",
        "select total from orders where customer = 'customers/7' order by 1",
    ),
    "sorted page": (
        "from Orders where state = 'paid' and total > 100 order by total desc, id() select total limit 20",
        f"select {TOTAL} from orders where body->>'state' = 'paid' and {TOTAL} > 100 order by 1 desc limit 20",
        "select total from orders where state = 'paid' and total > 100 order by 1 desc limit 20",
    ),
}
EXPORT = (
    "from Orders select customer, placed, total, ship.city as city",
    "copy (select id, body->>'customer' customer, body->>'placed' placed, body->>'total' total, "
    "body->'ship'->>'city' city from orders) to stdout (format csv, header)",
    "select id, customer, placed, total, ship.city from orders",
)


@dataclass
class Line:
    sku: str
    price: float
    units: int


@dataclass
class Address:
    city: str
    street: str


@dataclass
class Order:
    customer: str
    state: str
    placed: datetime
    total: float
    ship: Address
    lines: list[Line]
    note: str


def documents_of(table: str, order_count: int) -> Iterator[tuple[str, dict[str, Any]]]:
    rng = random.Random(1)
    customer_count = order_count // ORDERS_PER_CUSTOMER + 1
    if table == "customers":
        for number in range(customer_count):
            yield f"customers/{number}", {"name": f"Customer {number}", "tier": rng.choice("abcd")}
        return
    for number in range(order_count):
        prices = [rng.randrange(100, 9_999) / 100 for _ in range(rng.randint(1, 5))]
        lines = [Line(f"sku{rng.randrange(1_000)}", price, rng.randint(1, 5)) for price in prices]
        order = Order(
            f"customers/{rng.randrange(customer_count)}",
            rng.choice(["new", "paid", "sent"]),
            datetime(2022, 1, 1, tzinfo=UTC) + timedelta(seconds=rng.randrange(10**8)),
            round(sum(line.price * line.units for line in lines), 2),
            Address(f"city{rng.randrange(100):02}", f"{rng.randrange(999)} Long Street"),
            lines,
            rng.randbytes(24).hex(),
        )
        yield f"orders/{number}", msgspec.to_builtins(order)


def load(table: str, order_count: int, db: pynori.Database, postgres: Any, duck: Any, path: Path) -> None:
    collection = db.collection(table.title())
    postgres.execute(f"create table {table} (id text primary key, body jsonb)")
    documents = documents_of(table, order_count)
    with postgres.copy(f"copy {table} from stdin") as copy, path.open("wb") as file:
        while chunk := list(islice(documents, BATCH_DOCUMENTS)):
            with db.batch() as batch:
                for id, document in chunk:
                    collection.put(document, id=id, batch=batch)
                    copy.write_row((id, msgspec.json.encode(document).decode()))
                    file.write(msgspec.json.encode(document | {"id": id}) + b"\n")
    postgres.execute(f"vacuum analyze {table}")
    postgres.execute("checkpoint")
    duck.execute(f"create table {table} as from read_json(?)", [str(path)])


def measure(ask: Callable[[], Any], server_pid: int | None, round_count: int) -> tuple[float, float, Any]:
    """Return the CPU time, the elapsed time and the last result."""

    def cpu_s() -> float:
        times = os.times()
        client_s = time.process_time() + times.children_user + times.children_system
        return client_s + (0 if server_pid is None else processor_seconds(server_pid))

    cpu_ms = []
    elapsed_ms = []
    for _ in range(round_count):
        cpu_before_s = cpu_s()
        began_s = time.perf_counter()
        result = ask()
        elapsed_ms.append((time.perf_counter() - began_s) * 1_000)
        cpu_ms.append((cpu_s() - cpu_before_s) * 1_000)
    return median(cpu_ms), median(elapsed_ms), result


def values_in(rows: list[Any]) -> list[Any]:
    return [value for row in rows for value in (row.values() if isinstance(row, dict) else row)]


def print_figures(name: str, figures: list[tuple[float, float, Any]]) -> None:
    print(f"{name:20}" + "".join(f"{cpu:9.1f} /{elapsed:7.1f}" for cpu, elapsed, _ in figures), flush=True)


def by_city(orders: Any) -> list[dict[str, Any]]:
    fields = orders.fields
    return orders.where().group_by(fields.ship.city, count=pynori.Count(), mean=pynori.Avg(fields.total))


def questions_for(db: pynori.Database) -> Iterator[tuple[str, Callable[[], Any], str, str]]:
    for name, (rql, for_postgres, for_duck) in QUESTIONS.items():
        yield name, lambda rql=rql: list(db.query(rql)), for_postgres, for_duck
    for name, orders in (("dicts", db.collection("Orders")), ("objects", db.collection(Order, "Orders"))):
        yield (
            f"group_by, {name}",
            partial(by_city, orders),
            f"select body->'ship'->>'city', count(*), avg({TOTAL}) from orders group by 1 order by 1",
            "select ship.city, count(*), avg(total) from orders group by 1 order by 1",
        )


def fetch(connection: Any, sql: str) -> list[Any]:
    return connection.execute(sql).fetchall()


def copy_to_frame(url: str, sql: str) -> Any:
    """Copy through psql, because psycopg would make an object for each row."""
    psql = Path(os.environ["POSTGRESQL_BIN"], "psql")
    with subprocess.Popen([psql, "--no-psqlrc", "--command", sql, url], stdout=subprocess.PIPE) as process:
        return csv.read_csv(process.stdout).to_pandas()


def compare_exports(db: pynori.Database, server_pid: int, url: str, duck: Any, round_count: int) -> None:
    rql, for_postgres, for_duck = EXPORT

    def export() -> Any:
        return db.query(rql).to_pandas()

    memory_ratio = memory_ratio_of(export)
    figures = [
        measure(export, None, round_count),
        measure(partial(copy_to_frame, url, for_postgres), server_pid, round_count),
        measure(lambda: pa.table(duck.sql(for_duck)).to_pandas(), None, round_count),
    ]
    ours, *others = (pa.table(frame).sort_by("id") for _, _, frame in figures)
    if any(other.cast(ours.schema) != ours for other in others):
        raise SystemExit("the exported frames differ")
    print_figures("export", figures)
    print(f"Python and Arrow allocate at most {memory_ratio:.2f} times the size of Pynori's frame.")


def memory_ratio_of(export: Callable[[], Any]) -> float:
    """Return the peak of allocated memory per byte of the frame. Arrow must not have held other tables before."""
    export()  # for the imports
    tracemalloc.start()
    frame = export()
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return (peak_bytes + pa.default_memory_pool().max_memory()) / frame.memory_usage(deep=True).sum()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--postgres-workers", type=int, default=2, help="that help with one query; 2 is its default")
    arguments = parser.parse_args()
    limits.QUERY_SCANS_KEPT_MS = 0  # so that each round is a first run, and builds no index
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        db = stack.enter_context(pynori.open(folder / "db"))
        server = PostgreSql(**SETTINGS, work_mem="256MB", max_parallel_workers_per_gather=arguments.postgres_workers)
        stack.callback(server.remove)
        url = server.new_database().url
        postgres = stack.enter_context(psycopg.connect(url, autocommit=True)).cursor()
        duck = stack.enter_context(duckdb.connect())
        for table in ("customers", "orders"):
            load(table, arguments.documents, db, postgres, duck, folder / "documents.json")
        print(f"{'CPU / elapsed, in ms':20}{'Pynori':>18}{'PostgreSQL':>18}{'DuckDB':>18}")
        for name, ask, for_postgres, for_duck in questions_for(db):
            figures = [
                measure(ask, None, arguments.rounds),
                measure(partial(fetch, postgres, for_postgres), server.process.pid, arguments.rounds),
                measure(partial(fetch, duck, for_duck), None, arguments.rounds),
            ]
            for ours, *others in zip(*(values_in(rows) for _, _, rows in figures), strict=True):
                if not all(ours == other if isinstance(ours, str) else math.isclose(ours, other) for other in others):
                    raise SystemExit(f"the results of '{name}' differ: {ours} and {others}")
            if db.indexes():
                raise SystemExit(f"'{name}' has built an index")
            print_figures(name, figures)
        compare_exports(db, server.process.pid, url, duck, arguments.rounds)


if __name__ == "__main__":
    main()
