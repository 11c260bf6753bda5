"""The size of nested documents on disk and the CPU time of their use, with and without compression, beside MongoDB.

    python bench/macro/compressed_documents.py [--documents 1000000] [--mongod PROGRAM]

Sizes are the allocated bytes of a closed database without its journals. MongoDB's is its collection, with its default
compression, and its index of ids. Times are the least of several rounds, which alternate between the two databases.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import random
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from harness import free_port, require_mongodb_release, spawned
from pynori_core.documents import DocumentReader, DocumentStore

import pynori

STEP_DOCUMENTS = 5_000
LOADS = 20_000
ROUNDS = 7


def make_order(rng: random.Random) -> dict[str, Any]:
    lines = [
        {
            "product": f"products/{rng.randrange(5_000)}",
            "quantity": rng.randint(1, 9),
            "price": rng.randrange(9_999) / 100,
        }
        for _ in range(rng.randint(1, 6))
    ]
    return {
        "customer": f"customers/{rng.randrange(50_000)}",
        "status": rng.choice(["new", "paid", "shipped", "returned"]),
        "ordered": time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(1_700_000_000 + rng.randrange(60_000_000))),
        "address": {"city": f"City {rng.randrange(500)}", "country": rng.choice(["DE", "FR", "GB", "US"])},
        "total": rng.randrange(99_999) / 100,
        "lines": lines,
    }


def make_orders(count: int) -> Iterator[dict[str, dict[str, Any]]]:
    """Yield the same orders at each call, in steps, by their ids."""
    rng = random.Random(1)
    for first in range(0, count, STEP_DOCUMENTS):
        yield {f"orders/{number}": make_order(rng) for number in range(first, min(first + STEP_DOCUMENTS, count))}


def cpu_seconds(work: Callable[[], object]) -> float:
    start = time.process_time()
    work()
    return time.process_time() - start


def fill(folder: Path, count: int, is_compressed: bool) -> float:
    """Store the orders, and return the CPU time of that in seconds."""
    seconds = 0.0
    with pynori.open(folder) as db:
        db.set_compression(is_compressed)
        for orders in make_orders(count):
            rows = [{"id": id, **order} for id, order in orders.items()]
            seconds += cpu_seconds(partial(db.collection("Orders").put_many, rows, id="id"))
    return seconds


def data_size(folder: Path) -> int:
    return sum(path.stat().st_blocks * 512 for path in folder.glob("data*"))


def mongodb_size(program: str, folder: Path, count: int) -> int:
    import pymongo

    folder.mkdir()
    port = free_port()
    command = [program, f"--dbpath={folder}", f"--port={port}", "--bind_ip=127.0.0.1", "--nounixsocket", "--quiet"]
    client: pymongo.MongoClient[dict[str, Any]]
    with spawned(command), pymongo.MongoClient(f"127.0.0.1:{port}") as client:
        print(f"MongoDB {require_mongodb_release(client)}")
        for orders in make_orders(count):
            client.shop.orders.insert_many({"_id": id, **order} for id, order in orders.items())
        client.admin.command("fsync")
        return int(client.shop.command("collStats", "orders")["totalSize"])


def report(title: str, plain: float, compressed: float) -> None:
    print(f"{title:44}{plain:10.2f}{compressed:12.2f}{compressed / plain:8.2f}")


def compare(title: str, works: list[Callable[[], object]], count: int) -> None:
    rounds = [[cpu_seconds(work) for work in works] for _ in range(ROUNDS)]
    report(f"{title}, µs", *(min(seconds) / count * 1e6 for seconds in zip(*rounds, strict=True)))


def load_all(get: Callable[[str], object], ids: list[str]) -> None:
    for id in ids:
        assert get(id) is not None


def scan(db: pynori.Database) -> None:
    assert not list(db.query("from Orders filter total < 0"))


def compare_reads(folders: list[Path], count: int) -> None:
    ids = [f"orders/{number}" for number in random.Random(2).choices(range(count), k=LOADS)]
    with contextlib.ExitStack() as stack:
        databases = [stack.enter_context(pynori.open(folder)) for folder in folders]
        compare(
            "load by id, Collection.get",
            [partial(load_all, db.collection("Orders").get, ids) for db in databases],
            LOADS,
        )
        compare("scan with a filter, per document", [partial(scan, db) for db in databases], count)
    with contextlib.ExitStack() as stack:
        stores = [stack.enter_context(contextlib.closing(DocumentStore.open(str(folder), "A"))) for folder in folders]
        compare(
            "load by id, only the engine's row",
            [partial(load_all, DocumentReader(store).get, ids) for store in stores],
            LOADS,
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--mongod", metavar="PROGRAM")
    options = parser.parse_args()
    count = options.documents
    sample = list(next(make_orders(count)).values())
    print(f"{count:,} documents of {len(json.dumps(sample, separators=(',', ':'))) // len(sample)} bytes as JSON")
    with tempfile.TemporaryDirectory() as name:
        plain = Path(name) / "plain"
        compressed = Path(name) / "compressed"
        print(f"{'':44}{'plain':>10}{'compressed':>12}{'ratio':>8}")
        report("put_many, µs", fill(plain, count, False) / count * 1e6, fill(compressed, count, True) / count * 1e6)
        report("data file, MB", data_size(plain) / 1e6, data_size(compressed) / 1e6)
        compare_reads([plain, compressed], count)
        if options.mongod:
            size = mongodb_size(options.mongod, Path(name) / "mongodb", count)
            print(f"MongoDB: {size / 1e6:.1f} MB. Compressed: {data_size(compressed) / size:.2f} times that.")


if __name__ == "__main__":
    main()
