"""What value indexes cost in a folder: for puts, for a page by id, for many collections, and while one is built.

    python bench/macro/value_indexes.py [--documents 1000000] [--collections 1000]

The build is timed beside PostgreSQL's CREATE INDEX CONCURRENTLY on the same documents, each with one writer at work.
The collections are filled with at most 256 open files and 4 GB of address space.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import random
import resource
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

from harness import ROOT, WARM_UP_RUNS, seconds

import pynori
from pynori.documents.statistics import directory_size_bytes
from pynori.documents.value_indexes import IndexState

ROUND_COUNT = 9
PUT_COUNT = 500  # in one round


def users(count: int) -> Iterator[dict[str, Any]]:
    rand = random.Random(1)
    for number in range(count):
        yield {"email": f"user{rand.getrandbits(48)}@example.org", "name": f"User {number}", "age": number % 80}


def wait_until_built(db: pynori.Database, count: int) -> None:
    indexes = db.backend.parts().database.value_indexes
    while sum(index.state == IndexState.BUILT for index in indexes.stored()) < count:
        time.sleep(0.005)


def cpu_seconds(call: Callable[[], object]) -> float:
    began = time.process_time()
    call()
    return time.process_time() - began


def measure_puts(folder: Path) -> None:
    with pynori.open(folder / "plain") as plain_db, pynori.open(folder / "indexed") as indexed_db:
        plain = plain_db.collection("Users")
        indexed = indexed_db.collection("Users", indexes=["email", "age"])
        for collection in (plain, indexed):
            collection.put_many(users(30_000))
        wait_until_built(indexed_db, 2)
        new_users = users(2 * ROUND_COUNT * PUT_COUNT)

        def time_puts(collection: pynori.Collection[Any]) -> float:
            batch = [next(new_users) for _ in range(PUT_COUNT)]
            return cpu_seconds(lambda: list(map(collection.put, batch))) / PUT_COUNT

        rounds = [(time_puts(plain), time_puts(indexed)) for _ in range(ROUND_COUNT)]
        ratio = median(with_indexes / without for without, with_indexes in rounds)
        plain_s = median(without for without, _ in rounds)
        print(f"a put: {plain_s * 1e6:.0f} µs of CPU, and {ratio:.2f} times that with two indexes")
        page = plain.where(plain.fields.id > "users/2").order_by(plain.fields.id).limit(3)
        times = [seconds(page.all) for _ in range(WARM_UP_RUNS + 100)][WARM_UP_RUNS:]
        print(f"a page by id among 30,000 documents: {median(times) * 1e6:.0f} µs")


def measure_collections(folder: Path, count: int) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))
    resource.setrlimit(resource.RLIMIT_AS, (4 << 30, 4 << 30))
    with pynori.open(folder) as db:
        file_counts = []
        for number in range(count):
            rows = db.collection(f"Upload{number}", unique=["email"])
            rows.put_many(users(20))
            for _ in range(WARM_UP_RUNS):
                rows.where(rows.fields.age > 3).first()
            file_counts.append(len(os.listdir("/dev/fd")))
        megabytes = directory_size_bytes(folder) / 1e6
    print(
        f"{count:,} collections: {megabytes:.0f} MB, and {file_counts[0]} to {max(file_counts)} open files", flush=True
    )


def beside_writer(build: Callable[[], object], write: Callable[[], object]) -> str:
    """Describe how long a build takes, and the slowest write meanwhile beside the slowest of as many at rest."""
    times: list[float] = []
    is_built = threading.Event()

    def keep_writing() -> None:
        while not is_built.is_set():
            times.append(seconds(write))

    writer = threading.Thread(target=keep_writing)
    writer.start()
    try:
        build_s = seconds(build)
    finally:
        is_built.set()
        writer.join()
    at_rest_s = max(seconds(write) for _ in times)
    return f"{build_s:.2f} s; slowest write {max(times) * 1e3:.0f} ms, and {at_rest_s * 1e3:.0f} ms at rest"


def measure_build(folder: Path, count: int) -> None:
    with pynori.open(folder) as db:
        db.collection("Users").put_many(users(count))
    with pynori.open(folder) as db:
        collection = db.collection("Users")

        def build() -> None:
            db.collection("Users", indexes=["email"])
            wait_until_built(db, 1)

        print(f"an index on {count:,} documents:", beside_writer(build, lambda: collection.put({"email": "new"})))


def measure_postgres_build(count: int) -> None:
    import psycopg

    sys.path.insert(0, str(ROOT))
    from bench.headline.with_postgres import Postgres

    with ExitStack() as stack:
        url = Postgres(stack, ef_search=40).url
        admin, writer = (stack.enter_context(psycopg.connect(url, autocommit=True)).cursor() for _ in range(2))
        admin.execute("create table users (id bigserial primary key, body jsonb)")
        with admin.copy("copy users (body) from stdin") as copy:
            for user in users(count):
                copy.write_row((json.dumps(user),))
        admin.execute("vacuum analyze users")
        admin.execute("checkpoint")
        outcome = beside_writer(
            lambda: admin.execute("""create index concurrently on users ((body ->> 'email') collate "C")"""),
            lambda: writer.execute("""insert into users (body) values ('{"email": "new"}')"""),
        )
        print("the same in PostgreSQL:", outcome)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--collections", type=int, default=1_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        measure_puts(folder)
        measure_build(folder / "large", arguments.documents)
        measure_postgres_build(arguments.documents)
        limited = multiprocessing.Process(target=measure_collections, args=(folder / "many", arguments.collections))
        limited.start()
        limited.join()
        sys.exit(limited.exitcode)


if __name__ == "__main__":
    main()
