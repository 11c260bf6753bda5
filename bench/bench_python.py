"""What the calls of `pynori.open` cost: in the holder, in a process that has joined it, and as a table beside a scan.

python bench/bench_python.py [DOCUMENTS]
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import timeit
from collections import deque
from collections.abc import Callable

import pyarrow

import pynori


def seconds(call: Callable[[], object], number: int = 1) -> float:
    return min(timeit.repeat(call, "gc.enable()", number=number, repeat=3)) / number


def order(n: int) -> dict[str, object]:
    return {
        "n": n, "customer": f"customers/{n % 997}", "total": n / 7, "paid": n % 2 == 0, "at": "2026-05-01T10:00:00Z",
        "to": {"city": f"City {n % 100}", "zip": n % 99_999}, "tags": ["new", "gift"],
    }  # fmt: skip


def calls(title: str, db: pynori.Database) -> None:
    orders = db.collection("Orders")
    id, value = orders.put_many(map(order, range(1_000)))[0], order(0)
    named = {
        "put": lambda: db.put(id, value), "get": lambda: db.get(id), "query": lambda: orders.query("n = $n", n=7)[0],
    }  # fmt: skip
    print(f"{title:8}", *(f"{name} {seconds(call, 500) * 1e6:6.1f} us " for name, call in named.items()))


def own_database() -> None:
    with pynori.open("mem://") as db:
        db.put("orders/1", order(1))
        assert db.query("from Orders where n = 1")


def main() -> None:
    count = int(sys.argv[1]) if sys.argv[1:] else 100_000
    print(f"a test's own database: open, put, query, close {seconds(own_database, 20) * 1e3:.1f} ms")
    with tempfile.TemporaryDirectory() as folder:
        with pynori.open(f"{folder}/held") as db:
            calls("holder", db)
        holder = [sys.executable, "-uc", "import pynori, sys; db = pynori.open(sys.argv[1]); print(); sys.stdin.read()"]
        with subprocess.Popen([*holder, f"{folder}/joined"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            process.stdout.readline()
            with pynori.open(f"{folder}/joined") as db:
                calls("joined", db)
        with pynori.open(f"{folder}/large") as db:
            filled = timeit.timeit(lambda: db.collection("Orders").put_many(map(order, range(count))), number=1)
            scan = seconds(lambda: deque(db.scan(collection="Orders"), 0))
            table = seconds(lambda: pyarrow.table(db.query("from Orders")))
    print(f"{count:,} documents: put_many {filled:.2f} s, scan {scan:.2f} s, table {table:.2f} s: {table / scan:.2f} x")


if __name__ == "__main__":
    main()
