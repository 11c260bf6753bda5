"""The calls of `pynori.open`: in the holder of a folder, in a process that has joined it, and as an Arrow table."""

import subprocess
import sys
from collections import deque
from dataclasses import dataclass

import numpy
import pyarrow
import pytest

import pynori
from pynori.testing.server import LocalServer

DOCUMENTS = 50_000
HOLDER = "import pynori, sys; db = pynori.open(sys.argv[1]); print(); sys.stdin.read()"


def order(n: int) -> dict[str, object]:
    return {
        "n": n, "customer": f"customers/{n % 997}", "total": n / 7, "paid": n % 2 == 0, "at": "2026-05-01T10:00:00Z",
        "to": {"city": f"City {n % 100}", "zip": n % 99_999}, "tags": ["new", "gift"],
    }  # fmt: skip


@pytest.fixture(params=["holder", "joined"])
def db(request, tmp_path):
    folder = str(tmp_path / "db")
    if request.param == "holder":
        with pynori.open(folder) as opened:
            yield opened
        return
    command = [sys.executable, "-uc", HOLDER, folder]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        with pynori.open(folder) as opened:
            yield opened


@pytest.mark.parametrize("call", ["put", "get", "query"])
def test_call(measure, db, call: str) -> None:
    orders = db.collection("Orders")
    id, value = orders.put_many(map(order, range(1_000)))[0], order(0)
    calls = {
        "put": lambda: db.put(id, value),
        "get": lambda: db.get(id),
        "query": lambda: orders.query("n = $n", n=7)[0],
    }
    while call == "query" and not db.indexes():
        calls[call]()
    measure(calls[call])


@dataclass
class Product:
    name: str
    price: float
    tags: list[str]


@pytest.mark.parametrize("id", [None, "products/tea", "tea", 7])
def test_typed_put(measure, id) -> None:
    """Beside the put that checks nothing."""
    with pynori.open("mem://") as db:
        products, tea = db.collection(Product), Product("Tea", 1.5, ["hot", "green"])
        measure(lambda: products.put(tea, id=id), 1, ("db.put", lambda: db.put("products/plain", tea)))


@pytest.mark.parametrize("call", ["append", "get"])
def test_series_on_a_server(measure, call: str) -> None:
    times, values = numpy.datetime64("2026-01-01", "s") + numpy.arange(DOCUMENTS), numpy.arange(DOCUMENTS) / 8
    with LocalServer() as server, server.database() as name, pynori.open(f"{server.url}/{name}") as db:
        rooms = db.collection("Rooms")
        series = rooms.series(rooms.put({}), "Climate")
        series.append(times, values)
        measure(series.get if call == "get" else lambda: series.append(times, values), DOCUMENTS)


def test_a_database_for_one_test(measure) -> None:
    """Its only query scans, and builds no index."""

    def open_put_query_close() -> None:
        with pynori.open("mem://") as db:
            db.put("orders/1", order(1))
            assert db.query("from Orders where n = 1")

    measure(open_put_query_close)


def test_table(measure, tmp_path) -> None:
    with pynori.open(tmp_path / "db") as db:
        db.collection("Orders").put_many(map(order, range(DOCUMENTS)))
        scan = "scan", lambda: deque(db.scan(collection="Orders"), 0)
        measure(lambda: pyarrow.table(db.query("from Orders")), DOCUMENTS, scan)
