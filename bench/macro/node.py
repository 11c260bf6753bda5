"""One node under pressure: its memory during and after heavy writing and indexing, and many databases.

    python bench/macro/node.py memory [--documents 500000] [--databases 1] [SETTING...]
    python bench/macro/node.py databases [--databases 2000] [--active 100] [SETTING...]

Settings, such as --memory-budget-mb=512, go to the server, a process of its own. Memory is what no file backs: the part
for which a container's limit kills a process. It is read every 5 ms.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import random
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import Served, fetch
from queries import orders

from pynori.runtime.system.resources import private_bytes

BULK_DOCUMENTS = 10_000
QUIET_SECONDS = 12
MAPS = {
    "Companies": "from o in docs.Orders select new { o.Company, o.Employee, o.Total }",
    "Times": "from o in docs.Orders select new { o.OrderedAt, o.Freight, o.Status }",
    "Lines": "from o in docs.Orders from l in o.Lines select new { l.Product, l.PricePerUnit }",
}


class Node(Served):
    """A server's process, and the most memory that it has had."""

    def __init__(self, *settings: str) -> None:
        super().__init__("--log-level=warn", *settings)
        self.peak_bytes = 0
        threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        while self.process.returncode is None:
            self.peak_bytes = max(self.peak_bytes, private_bytes(self.process.pid))
            time.sleep(0.005)

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Over a connection of its own, for threads share the node."""
        return fetch(method, self.url + path, body)

    def define(self, name: str) -> None:
        indexes = [{"Name": index, "Maps": [text]} for index, text in MAPS.items()]
        self.call("PUT", f"/databases/{name}/admin/indexes", {"Indexes": indexes})

    def write(self, name: str, bodies: list[bytes]) -> None:
        """Insert documents, and wait for the indexes."""
        for body in bodies:
            self.call("POST", f"/databases/{name}/bulk_insert", body)
        while any(each["IsStale"] for each in self.call("GET", f"/databases/{name}/stats")["Indexes"]):
            time.sleep(0.05)

    @contextlib.contextmanager
    def step(self, title: str) -> Iterator[None]:
        self.peak_bytes, began = 0, time.monotonic()
        yield
        memory = f"peak {self.peak_bytes >> 20:5} MB, then {private_bytes(self.process.pid) >> 20:5} MB"
        print(f"{title:40} {time.monotonic() - began:6.1f} s   {memory}", flush=True)


@contextlib.contextmanager
def serving(words: list[str]) -> Iterator[Node]:
    began = time.monotonic()
    with Node(*words) as node:
        print(f"{'start':40} {time.monotonic() - began:6.2f} s", flush=True)
        yield node


def bulk_bodies(count: int) -> list[bytes]:
    """Orders in a random sequence, which spreads the writes over the pages."""
    metadata = {"@metadata": {"@collection": "Orders"}}
    commands = [json.dumps({"Type": "PUT", "Id": id, "Document": order | metadata}) for id, order in orders(count)]
    random.Random(3).shuffle(commands)
    return [f"[{','.join(commands[at : at + BULK_DOCUMENTS])}]".encode() for at in range(0, count, BULK_DOCUMENTS)]


def memory(words: list[str], names: list[str], documents: int) -> None:
    bodies = bulk_bodies(documents)
    print(f"{len(names)} x {sum(map(len, bodies)) >> 20} MB of JSON")
    with serving(words) as node, ThreadPoolExecutor(len(names)) as threads:
        for name in names:
            node.call("PUT", "/admin/databases", {"DatabaseName": name})
        with node.step("insert"):
            list(threads.map(lambda name: node.write(name, bodies), names))
        with node.step("build three indexes"):
            list(threads.map(node.define, names))
            list(threads.map(lambda name: node.write(name, []), names))
        with node.step("overwrite all, with the indexes"):
            list(threads.map(lambda name: node.write(name, bodies), names))
        with node.step("quiet"):
            time.sleep(QUIET_SECONDS)


def databases(words: list[str], names: list[str], active: int) -> None:
    bodies = bulk_bodies(1_000)
    with serving(words) as node, node.step(f"create {len(names)} databases"):
        for name in names:
            node.call("PUT", "/admin/databases", {"DatabaseName": name})
    with serving(words) as node, ThreadPoolExecutor(8) as threads:
        waits = []
        for name in names[:active]:
            began = time.monotonic()
            node.call("GET", f"/databases/{name}/stats")
            waits.append(time.monotonic() - began)
        print(f"{'first request, median':40} {statistics.median(waits) * 1_000:6.1f} ms")
        with node.step(f"{active} x 1,000 documents, three indexes"):
            list(threads.map(node.define, names[:active]))
            list(threads.map(lambda name: node.write(name, bodies), names[:active]))
        with node.step("quiet"):
            time.sleep(QUIET_SECONDS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("memory", "databases"))
    parser.add_argument("--documents", type=int, default=500_000)
    parser.add_argument("--databases", type=int)
    parser.add_argument("--active", type=int, default=100)
    parser.add_argument("--url", default="127.0.0.1:0")
    given, settings = parser.parse_known_args()
    names = [f"db{number}" for number in range(given.databases or (1 if given.what == "memory" else 2_000))]
    with tempfile.TemporaryDirectory() as folder:
        words = [f"--url={given.url}", f"--data-dir={folder}", *settings]
        if given.what == "memory":
            memory(words, names, given.documents)
        else:
            databases(words, names, given.active)


if __name__ == "__main__":
    main()
