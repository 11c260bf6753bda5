"""The CPU time of an embedded database beside sqlite3 and LanceDB: typed queries, unique fields, and loading vectors.

    python bench/macro/embedded.py [query] [unique] [vectors] [plain]

The time is that of the whole process, so it includes indexing in other threads. Both sides of a row take turns, and the
row shows the medians.
"""

import argparse
import itertools
import json
import sqlite3
import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy
from harness import WARM_UP_RUNS

import pynori

DOCUMENTS = 20_000
CALLS = 1_000
ROUNDS = 5
VECTORS, DIMENSIONS = 20_000, 384


@dataclass
class User:
    email: str
    name: str
    age: int
    tags: list[str]


@dataclass
class Photo:
    year: int
    embedding: pynori.Vector[DIMENSIONS]


def user(number: int) -> User:
    return User(f"user{number}@example.org", f"User {number}", number % 80, ["new", "mobile"])


def compare(title: str, operations: int, ours: Callable[[], object], peer: str, theirs: Callable[[], object]) -> None:
    times: tuple[list[float], list[float]] = [], []
    for _ in range(ROUNDS + 1):
        for call, spent in zip((ours, theirs), times, strict=True):
            began = time.process_time()
            call()
            spent.append((time.process_time() - began) / operations * 1e6)
    own, other = (statistics.median(spent[1:]) for spent in times)
    print(f"| {title} | {own:.1f} µs | {peer} | {other:.1f} µs | {own / other:.1f} |")


def query(folder: Path) -> None:
    """One object by an indexed field. SQLite holds the JSON beside that field, and the same object is built."""
    sqlite = sqlite3.connect(folder / "users.sqlite")
    sqlite.executescript("create table users (email text, body text); create index by_email on users (email)")
    sqlite.executemany(
        "insert into users values (?, ?)", ((u.email, json.dumps(asdict(u))) for u in map(user, range(DOCUMENTS)))
    )
    sqlite.commit()
    emails = [user(number * 7919 % DOCUMENTS).email for number in range(CALLS)]

    def in_sqlite(email: str) -> User:
        return User(**json.loads(sqlite.execute("select body from users where email = ?", (email,)).fetchone()[0]))

    with pynori.open(folder / "query") as db:
        users = db.collection(User)
        users.put_many(map(user, range(DOCUMENTS)))
        P = users.fields
        for email in emails[:WARM_UP_RUNS]:
            assert users.where(P.email == email).first() == in_sqlite(email)
        assert db.indexes()
        compare(
            "typed query for one document",
            CALLS,
            lambda: [users.where(P.email == email).first() for email in emails],
            "sqlite3",
            lambda: [in_sqlite(email) for email in emails],
        )
    sqlite.close()


def unique(folder: Path) -> None:
    for place, addresses in (("a folder", (folder / "unique", folder / "plain")), ("memory", ("mem://", "mem://"))):
        with pynori.open(addresses[0]) as first, pynori.open(addresses[1]) as second:
            checked, unchecked = first.collection(User, unique=["email"]), second.collection(User)
            numbers = itertools.count()

            def put_into(users: pynori.Collection[User], numbers: itertools.count[int] = numbers) -> None:
                for number in itertools.islice(numbers, CALLS):
                    users.put(user(number))

            compare(
                f"put with a unique field, in {place}",
                CALLS,
                lambda u=checked: put_into(u),
                "plain put",
                lambda u=unchecked: put_into(u),
            )


def plain(folder: Path) -> None:
    """For comparing two versions: `get` and `put` beside a fixed piece of work."""
    text = json.dumps(asdict(user(0)))
    with pynori.open("mem://") as db:
        users = db.collection(User)
        ids, value = users.put_many(map(user, range(CALLS))), user(0)
        for title, call in (("get", users.get), ("put", lambda id: users.put(value, id=id))):
            compare(
                title, CALLS, lambda c=call: list(map(c, ids)), "json.loads", lambda: [json.loads(text) for _ in ids]
            )


def vectors(folder: Path) -> None:
    """From a NumPy array to durable files, by the way that each manual shows. Neither builds a vector index."""
    import lancedb
    import pyarrow

    matrix = numpy.random.default_rng(1).standard_normal((VECTORS, DIMENSIONS), numpy.float32)
    years, names = numpy.arange(VECTORS) % 30, (f"photos{number}" for number in itertools.count())
    lance = lancedb.connect(folder / "lance")

    def table() -> pyarrow.Table:
        return pyarrow.table(
            {"year": years, "embedding": pyarrow.FixedSizeListArray.from_arrays(matrix.ravel(), DIMENSIONS)}
        )

    def load(rows: Callable[[], object]) -> None:
        with pynori.open(folder / next(names)) as db:
            assert len(db.collection(Photo).put_many(rows())) == VECTORS

    def objects() -> object:
        return map(Photo, years.tolist(), matrix)

    for title, rows in (("load vectors as objects", objects), ("load vectors as a table", table)):
        compare(
            title, VECTORS, lambda r=rows: load(r), "LanceDB, a table", lambda: lance.create_table(next(names), table())
        )

    def lance_rows() -> object:
        rows = [{"year": year, "vector": vector} for year, vector in zip(years.tolist(), matrix, strict=True)]
        return lance.create_table(next(names), rows)

    compare("load vectors as objects", VECTORS, lambda: load(objects), "LanceDB, dicts", lance_rows)


def main() -> None:
    workloads = {workload.__name__: workload for workload in (query, unique, plain, vectors)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("workloads", nargs="*", help="default: all")
    arguments = parser.parse_args()
    print("| workload | Pynori | beside | its time | ratio |\n| --- | --- | --- | --- | --- |")
    for name in arguments.workloads or workloads:
        with tempfile.TemporaryDirectory() as folder:
            workloads[name](Path(folder))


if __name__ == "__main__":
    main()
