"""Unique puts, upserts, updates, claims and pages through `pynori.open`, beside PostgreSQL with JSONB.

    python bench/macro/atomic_writes.py [--calls 1000] [--rounds 5]

Every write is durable. The CPU time is that of this process and of the server, until the indexes have caught up. The
stores take turns, and the table shows medians.
"""

from __future__ import annotations

import argparse
import itertools
import json
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from harness import WARM_UP_RUNS
from own_writes import Store, new_user, open_postgres, open_pynori, serials

USER_COUNT = 10_000
GROUP_COUNT = 10  # An update by condition changes one group of the users.
INDEXING_S = 0.3  # within which the indexes read the last writes


class Workload(NamedTuple):
    method: str
    caller_count: int = 1
    weight: int = 1  # It is called that many times less often.


WORKLOADS = {
    "put": Workload("put"),
    "put with a unique field": Workload("put_unique"),
    "upsert of an existing document": Workload("upsert"),
    "update of a field": Workload("update"),
    "increment": Workload("increment"),
    "claim": Workload("claim"),
    "claim, eight workers": Workload("claim", caller_count=8),
    "update of 1,000 by condition": Workload("update_group", weight=50),
    "sorted page of 20, with its total": Workload("read_page", weight=2),
}


def members() -> list[dict[str, Any]]:
    return [new_user() | {"group": number % GROUP_COUNT} for number in range(USER_COUNT)]


def items() -> list[dict[str, Any]]:
    return [{"name": f"Item {number}", "group": number % GROUP_COUNT, "price": number} for number in range(USER_COUNT)]


def returning_user(number: int) -> dict[str, Any]:
    return new_user() | {"email": f"regular{number % 100}@example.com"}


def new_jobs(count: int) -> list[dict[str, Any]]:
    return [{"state": "new", "created": next(serials), "task": "send mail"} for _ in range(count)]


class PynoriCalls:
    def __init__(self, connection: Any) -> None:
        self._users = connection.db.collection("Users")
        self._visitors = connection.db.collection("Visitors")
        self._accounts = connection.db.collection("Accounts", unique=["email"])
        self._members = connection.db.collection("Members")
        self._items = connection.db.collection("Items")
        self._jobs = connection.db.collection("Jobs")

    def set_up(self) -> None:
        self._members.put_many(members())
        self._items.put_many(items())

    def add_jobs(self, count: int) -> None:
        self._jobs.put_many(new_jobs(count))

    def put(self, number: int) -> None:
        self._visitors.put(new_user())

    def put_unique(self, number: int) -> None:
        self._accounts.put(new_user())

    def upsert(self, number: int) -> None:
        self._accounts.upsert(returning_user(number), on="email")

    def read_page(self, number: int) -> None:
        fields = self._items.fields
        page = self._items.where(fields.group == number % GROUP_COUNT).order_by(-fields.price).limit(20).all()
        assert (len(page), page.total) == (20, USER_COUNT // GROUP_COUNT)

    def update(self, number: int) -> None:
        assert self._users.update(number % USER_COUNT, age=number)["age"] == number

    def increment(self, number: int) -> None:
        assert self._users.increment(number % USER_COUNT, age=1)["age"]

    def claim(self, number: int) -> None:
        fields = self._jobs.fields
        assert self._jobs.where(fields.state == "new").order_by(fields.created).claim(state="running")

    def update_group(self, number: int) -> None:
        group = self._members.where(self._members.fields.group == number % GROUP_COUNT)
        assert group.update(age=number) == USER_COUNT // GROUP_COUNT


class PostgresCalls:
    def __init__(self, connection: Any) -> None:
        self._execute = connection.connection.execute

    def set_up(self) -> None:
        for table in ("visitors", "accounts", "members", "jobs", "items"):
            self._execute(f"create table {table} (id serial primary key, body jsonb)")
        self._execute("drop index users_expr_idx")
        self._execute("create unique index on accounts ((body->>'email'))")
        self._execute("create index on members (((body->>'group')::int))")
        self._execute("create index on jobs ((body->>'state'), ((body->>'created')::int))")
        self._execute("create index on items (((body->>'group')::int), ((body->>'price')::int))")
        self._fill("members", members())
        self._fill("items", items())

    def _fill(self, table: str, bodies: list[dict[str, Any]]) -> None:
        self._execute(f"insert into {table} (body) select jsonb_array_elements(%s::jsonb)", (json.dumps(bodies),))
        self._execute(f"vacuum analyze {table}")

    def add_jobs(self, count: int) -> None:
        self._fill("jobs", new_jobs(count))

    def put(self, number: int) -> None:
        self._execute("insert into visitors (body) values (%s) returning id", (json.dumps(new_user()),)).fetchone()

    def put_unique(self, number: int) -> None:
        self._execute("insert into accounts (body) values (%s) returning id", (json.dumps(new_user()),)).fetchone()

    def upsert(self, number: int) -> None:
        replace = "on conflict ((body->>'email')) do update set body = excluded.body"
        statement = f"insert into accounts (body) values (%s) {replace} returning id"
        self._execute(statement, (json.dumps(returning_user(number)),)).fetchone()

    def read_page(self, number: int) -> None:
        matches = "from items where (body->>'group')::int = %(group)s"
        statement = f"select body, (select count(*) {matches}) {matches} order by (body->>'price')::int desc limit 20"
        page = self._execute(statement, {"group": number % GROUP_COUNT}).fetchall()
        assert (len(page), page[0][1]) == (20, USER_COUNT // GROUP_COUNT)

    def update(self, number: int) -> None:
        statement = "update users set body = body || %s::jsonb where id = %s returning body"
        (user,) = self._execute(statement, (json.dumps({"age": number}), number % USER_COUNT)).fetchone()
        assert user["age"] == number

    def increment(self, number: int) -> None:
        changed = "jsonb_set(body, '{age}', to_jsonb((body->>'age')::int + 1))"
        statement = f"update users set body = {changed} where id = %s returning body"
        assert self._execute(statement, (number % USER_COUNT,)).fetchone()[0]["age"]

    def claim(self, number: int) -> None:
        first = "select id from jobs where body->>'state' = 'new' order by (body->>'created')::int limit 1"
        statement = (
            f"update jobs set body = body || %s::jsonb where id = ({first} for update skip locked) returning body"
        )
        assert self._execute(statement, ('{"state": "running"}',)).fetchone()

    def update_group(self, number: int) -> None:
        statement = "update members set body = body || %s::jsonb where (body->>'group')::int = %s"
        cursor = self._execute(statement, (json.dumps({"age": number}), number % GROUP_COUNT))
        assert cursor.rowcount == USER_COUNT // GROUP_COUNT


def measure(store: Store, callers: list[Any], workload: Workload, call_count: int) -> float:
    """Return the CPU time of one call, in microseconds."""
    count_each = max(1, call_count // workload.weight // workload.caller_count)
    if workload.method == "claim":
        callers[0].add_jobs(count_each * workload.caller_count)
        time.sleep(INDEXING_S)

    def call_all(caller: Any) -> None:
        for _ in range(count_each):
            getattr(caller, workload.method)(next(serials))

    before_s = store.cpu_seconds()
    with ThreadPoolExecutor(workload.caller_count) as pool:
        list(pool.map(call_all, callers[: workload.caller_count]))
    time.sleep(INDEXING_S)
    return (store.cpu_seconds() - before_s) / (count_each * workload.caller_count) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=1_000, help="of one workload in one round")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    users = [new_user() for _ in range(USER_COUNT)]
    costs: dict[tuple[str, Store], list[float]] = defaultdict(list)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stores = [open_pynori(stack, place, folder, users) for place in ("server", "folder")]
        callers: dict[Store, list[Any]] = {store: list(map(PynoriCalls, store.connections)) for store in stores}
        postgres = open_postgres(stack, users)
        callers[postgres] = list(map(PostgresCalls, postgres.connections))
        for first, *_ in callers.values():
            first.set_up()
            first.add_jobs(WARM_UP_RUNS)
            for number in range(WARM_UP_RUNS):
                first.claim(number)
                first.update_group(number)
                first.read_page(number)
        for _, title, store in itertools.product(range(arguments.rounds), WORKLOADS, callers):
            costs[title, store].append(measure(store, callers[store], WORKLOADS[title], arguments.calls))
    print(f"| call | {' | '.join(store.name for store in callers)} |")
    print("| --- " * (len(callers) + 1) + "|")
    for title in WORKLOADS:
        print(f"| {title} | {' | '.join(f'{median(costs[title, store]):,.0f} µs' for store in callers)} |")


if __name__ == "__main__":
    main()
