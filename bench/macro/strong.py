"""A strong database of three nodes, beside an eventually consistent one and a replica set of MongoDB.

    python bench/macro/strong.py [calls] [pauses] [idle] [--mongod PATH] [--seconds 3] [--rounds 3]

`calls` runs 16 threads through `pynori.open` and through pymongo, with majority writes and linearizable reads. Every
write is synced. The stores take turns, and the table shows medians. `pauses` takes the leader away under a steady
writer. `idle` measures the CPU time of a cluster whose databases are not used.
"""

from __future__ import annotations

import argparse
import itertools
import random
import signal
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

from harness import Served, fetch, free_port, processor_seconds, require_mongodb_release, spawned, wait_for

import pynori
from pynori.errors import PynoriError

CALLER_COUNT = 16
USER_COUNT = 1_000  # that the loads choose from
USER = {"name": "Ada Lovelace", "email": "ada@example.com", "age": 36, "text": "a user's profile " * 30}
REPLICATION_S = 0.3  # within which the other nodes get the last writes
OUTAGE_S = 7
serials = itertools.count(USER_COUNT)


class Store(NamedTuple):
    pids: list[int]
    save: Callable[[int], object]
    load: Callable[[int], object]


class Cost(NamedTuple):
    calls_per_s: float
    servers_us: float
    client_us: float


class Cluster:
    """Three nodes with default settings."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.urls = {tag: f"http://127.0.0.1:{free_port()}" for tag in "ABC"}
        self.nodes: dict[str, Served] = {}

    def form(self) -> None:
        for tag in self.urls:
            self.start(tag)
        first = self.urls["A"]
        for tag in "BC":
            fetch("PUT", f"{first}/admin/cluster/node?url={self.urls[tag]}")
        wait_for("a cluster", lambda: len(fetch("GET", f"{first}/cluster/topology")["Topology"]["Members"]) == 3)

    def start(self, tag: str) -> None:
        self.nodes[tag] = Served(f"--url={self.urls[tag]}", f"--data-dir={self._folder / tag}")

    def close(self) -> None:
        for node in self.nodes.values():
            node.kill()

    @property
    def pids(self) -> list[int]:
        return [node.process.pid for node in self.nodes.values()]

    def create(self, name: str, mode: str) -> str:
        """Create a database on all nodes, and return its address for `pynori.open`."""
        record = {"DatabaseName": name, "Settings": {"Replication.Consistency": mode}}
        fetch("PUT", f"{self.urls['A']}/admin/databases?name={name}&replicationFactor=3", record)
        return f"{self.urls['A']}/{name}"

    def leader_of(self, name: str) -> str:
        return str(fetch("GET", f"{self.urls['A']}/admin/databases/consistency?name={name}")["Leader"])


@contextmanager
def running_cluster() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder, closing(Cluster(Path(folder))) as cluster:
        cluster.form()
        yield cluster


@contextmanager
def open_pynori(cluster: Cluster, mode: str) -> Iterator[Store]:
    with pynori.open(cluster.create(mode, mode)) as db:
        users = db.collection("Users")
        yield Store(
            cluster.pids,
            save=lambda number: users.put(dict(USER), id=f"users/{number}"),
            load=lambda number: users.get(f"users/{number}")["name"],
        )


@contextmanager
def open_mongodb(program: str) -> Iterator[Store]:
    import pymongo

    with ExitStack() as stack:
        ports = [free_port() for _ in range(3)]
        hosts = [f"127.0.0.1:{port}" for port in ports]
        pids = []
        for port in ports:
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            server = stack.enter_context(spawned([program, "--replSet=bench", f"--port={port}", f"--dbpath={folder}"]))
            stack.callback(server.kill)
            pids.append(server.pid)
        for host in hosts:
            with pymongo.MongoClient(host, directConnection=True) as member:
                require_mongodb_release(member)
        with pymongo.MongoClient(hosts[0], directConnection=True) as member:
            members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
            member.admin.command("replSetInitiate", {"_id": "bench", "members": members})
        client = pymongo.MongoClient(hosts, w="majority", journal=True, readConcernLevel="linearizable")
        users = stack.enter_context(client).shop.users
        yield Store(
            pids,
            save=lambda number: users.insert_one({"_id": f"users/{number}", **USER}),
            load=lambda number: users.find_one({"_id": f"users/{number}"})["name"],
        )


def measure(store: Store, kind: str, duration_s: float) -> Cost:
    def call_until(deadline: float) -> int:
        count = 0
        while time.monotonic() < deadline:
            if kind == "save":
                store.save(next(serials))
            else:
                store.load(random.randrange(USER_COUNT))
            count += 1
        return count

    servers_before_s = sum(map(processor_seconds, store.pids))
    client_before_s = time.process_time()
    began = time.monotonic()
    with ThreadPoolExecutor(CALLER_COUNT) as callers:
        call_count = sum(callers.map(call_until, [began + duration_s] * CALLER_COUNT))
    elapsed_s = time.monotonic() - began
    time.sleep(REPLICATION_S)
    servers_s = sum(map(processor_seconds, store.pids)) - servers_before_s
    client_s = time.process_time() - client_before_s
    return Cost(call_count / elapsed_s, servers_s / call_count * 1e6, client_s / call_count * 1e6)


def compare_calls(arguments: argparse.Namespace) -> None:
    costs: dict[tuple[str, str], list[Cost]] = defaultdict(list)
    with running_cluster() as cluster, ExitStack() as stack:
        stores = {mode: stack.enter_context(open_pynori(cluster, mode)) for mode in ("Strong", "Eventual")}
        if arguments.mongod:
            stores["MongoDB"] = stack.enter_context(open_mongodb(arguments.mongod))
        with ThreadPoolExecutor(CALLER_COUNT) as callers:
            for store in stores.values():
                list(callers.map(store.save, range(USER_COUNT)))
        for _, kind, name in itertools.product(range(arguments.rounds), ("save", "load"), stores):
            costs[kind, name].append(measure(stores[name], kind, arguments.seconds))
    print("| call | store | calls a second | CPU time of the servers | of the client |\n" + "| --- " * 5 + "|")
    for (kind, name), rounds in costs.items():
        cost = Cost(*map(median, zip(*rounds, strict=True)))
        print(f"| {kind} | {name} | {cost.calls_per_s:,.0f} | {cost.servers_us:,.0f} µs | {cost.client_us:,.0f} µs |")


def write_steadily(store: Store, is_done: threading.Event) -> tuple[float, int]:
    """Return the longest time between two acknowledged writes, and the number of writes that have failed."""
    times = [time.monotonic()]
    failure_count = 0
    while not is_done.wait(0.005):
        try:
            store.save(next(serials))
            times.append(time.monotonic())
        except PynoriError:
            failure_count += 1
    times.append(time.monotonic())
    return max(later - earlier for earlier, later in itertools.pairwise(times)), failure_count


def interrupt_leader(cluster: Cluster, fault: signal.Signals) -> None:
    tag = cluster.leader_of("Strong")
    process = cluster.nodes[tag].process
    process.send_signal(fault)
    time.sleep(OUTAGE_S)
    if fault == signal.SIGSTOP:
        process.send_signal(signal.SIGCONT)
    else:
        process.wait()
        cluster.start(tag)
    time.sleep(OUTAGE_S / 2)


def measure_pauses(arguments: argparse.Namespace) -> None:
    faults = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP, "restarted": signal.SIGTERM}
    print("| the leader is | longest pause | failed writes |\n| --- | --- | --- |")
    with running_cluster() as cluster, open_pynori(cluster, "Strong") as store, ThreadPoolExecutor(1) as writer:
        store.save(0)
        for title, fault in faults.items():
            is_done = threading.Event()
            writing = writer.submit(write_steadily, store, is_done)
            try:
                for _ in range(arguments.rounds):
                    interrupt_leader(cluster, fault)
            finally:
                is_done.set()
            pause_s, failure_count = writing.result()
            print(f"| {title} | {pause_s:.2f} s | {failure_count} |")


def measure_idle(arguments: argparse.Namespace) -> None:
    with running_cluster() as cluster:

        def create_and_write(number: int) -> None:
            cluster.create(f"idle{number}", "Strong")
            fetch("PUT", f"{cluster.urls['A']}/databases/idle{number}/docs?id=users/1", USER)

        with ThreadPoolExecutor(4) as creators:
            list(creators.map(create_and_write, range(arguments.databases)))
        time.sleep(arguments.settle_seconds)
        duration_s = arguments.seconds * arguments.rounds
        before_s = sum(map(processor_seconds, cluster.pids))
        time.sleep(duration_s)
        share = (sum(map(processor_seconds, cluster.pids)) - before_s) / duration_s / len(cluster.pids)
        print(f"With {arguments.databases:,} idle strong databases, a node uses {share:.1%} of a core.")


PARTS = {"calls": compare_calls, "pauses": measure_pauses, "idle": measure_idle}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(PARTS))
    parser.add_argument("--mongod", help="MongoDB's server program; this needs the package pymongo")
    parser.add_argument("--seconds", type=float, default=3, help="of one round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--databases", type=int, default=1_000)
    parser.add_argument("--settle-seconds", type=float, default=45, help="between the last write and the idle time")
    arguments = parser.parse_args()
    for part in arguments.parts:
        PARTS[part](arguments)


if __name__ == "__main__":
    main()
