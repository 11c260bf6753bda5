"""Serializable transactions through `pynori.open`, beside PostgreSQL at the isolation level SERIALIZABLE.

    python bench/macro/transactions.py [--seconds 1] [--rounds 5] [--documents 10000]

A transaction makes sure by a query that no user has an address, and then gives it to one. All callers work on the same
collection, and on different documents. Every commit is durable. The CPU time is that of this process and of the server.
The stores take turns, and the table shows medians.
"""

from __future__ import annotations

import argparse
import itertools
import tempfile
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median

import psycopg
from harness import WARM_UP_RUNS
from own_writes import (
    CALLER_COUNTS,
    Connection,
    Cost,
    PostgresConnection,
    PynoriConnection,
    Store,
    User,
    measure,
    new_user,
    open_postgres,
    open_pynori,
)

import pynori


def register_in_pynori(db: pynori.Database, key: int, user: User) -> None:
    def register(session: pynori.Session) -> None:
        assert not session.query("Users", "email = $email", email=user["email"])
        session.put(dict(user), id=f"users/{key}", collection="Users")

    db.transaction(register)


def register_in_postgres(connection: PostgresConnection, key: int, user: User) -> None:
    connection.connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
    while True:
        with suppress(psycopg.errors.SerializationFailure):
            with connection.connection.transaction():
                assert not connection.find(user["email"])
                connection.put(key, user)
            return


def register(store: Store, connection: Connection, key: int) -> None:
    user = new_user()
    if isinstance(connection, PynoriConnection):
        register_in_pynori(connection.db, key, user)
    else:
        assert isinstance(connection, PostgresConnection)
        register_in_postgres(connection, key, user)
    store.emails[key] = user["email"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=1, help="of one store in one round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--documents", type=int, default=10_000)
    arguments = parser.parse_args()
    users = [new_user() for _ in range(arguments.documents)]
    costs: dict[tuple[str, int], list[Cost]] = defaultdict(list)
    with ExitStack() as stack, ThreadPoolExecutor(max(CALLER_COUNTS)) as pool:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stores = [open_pynori(stack, place, folder, users) for place in ("server", "folder")]
        stores.append(open_postgres(stack, users))
        for store in stores:
            for _ in range(WARM_UP_RUNS):
                register(store, store.connections[0], 0)
        for _, caller_count, store in itertools.product(range(arguments.rounds), CALLER_COUNTS, stores):
            costs[store.name, caller_count].append(measure(pool, store, register, caller_count, arguments.seconds))
    print("| store | callers | transactions a second | CPU time of each |")
    print("| --- " * 4 + "|")
    for (name, caller_count), by_round in costs.items():
        rate = caller_count * 1e6 / median(cost.time_us for cost in by_round)
        print(f"| {name} | {caller_count} | {rate:,.0f} | {median(cost.cpu_us for cost in by_round):,.0f} µs |")


if __name__ == "__main__":
    main()
