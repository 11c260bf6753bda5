"""A strong database of three nodes, beside a multi-master one and a replica set of MongoDB.

    python bench/macro/strong.py [calls] [shards] [pauses] [idle] [--mongod PATH] [--seconds 2] [--rounds 5]

`calls` runs 16 threads through `pynori.open` and through pymongo, with majority writes and linearizable reads. Every
write is synced. The stores take turns, and the table shows medians. `shards` compares a put on three shards with one
copy each between this version and a release, which is built below build/. `pauses` takes the leader away under a steady
writer, and needs a C compiler, as `shards` does. `idle` measures the CPU time of a cluster whose databases are not
used.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import signal
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import sharding
from harness import (
    PYNORI,
    Served,
    build_release,
    fetch,
    free_port,
    processor_seconds,
    require_mongodb_release,
    spawned,
    wait_for,
)

import pynori
from pynori.drill.mishaps import prepare_hanging_disk
from pynori.errors import PynoriError

CALLER_COUNT = 16
USER_COUNT = 1_000  # that the loads choose from
USER = {"name": "Ada Lovelace", "email": "ada@example.com", "age": 36, "text": "a user's profile " * 30}
REPLICATION_S = 0.3  # within which the other nodes get the last writes
OUTAGE_S = 7
IDLE_S = 60  # the period of the housekeeping of indexes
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
        self._environments = {tag: dict(os.environ) for tag in self.urls}

    def prepare_hanging_disks(self) -> None:
        """Make the syncs of each node wait while its `hang_file` exists. Call it before `form`."""
        for tag, environment in self._environments.items():
            environment.update(prepare_hanging_disk(self.hang_file(tag)))

    def hang_file(self, tag: str) -> Path:
        return self._folder / f"hang-{tag}"

    def form(self) -> None:
        for tag in self.urls:
            self.start(tag)
        first = self.urls["A"]
        for tag in "BC":
            fetch("PUT", f"{first}/admin/cluster/node?url={self.urls[tag]}")
        wait_for("a cluster", lambda: len(fetch("GET", f"{first}/cluster/topology")["Topology"]["Members"]) == 3)

    def start(self, tag: str) -> None:
        self.nodes[tag] = Served(
            f"--url={self.urls[tag]}", f"--data-dir={self._folder / tag}", env=self._environments[tag]
        )

    def close(self) -> None:
        for node in self.nodes.values():
            node.kill()

    @property
    def pids(self) -> list[int]:
        return [node.process.pid for node in self.nodes.values()]

    def create(self, name: str, is_multi_master: bool = False) -> str:
        """Create a database on all nodes, and return its address for `pynori.open`. With no option, it is strong."""
        path = f"/admin/databases?name={name}"
        record: dict[str, object] = {"DatabaseName": name}
        if is_multi_master:
            path += "&replicationFactor=3"
            record["Settings"] = {"Replication.Consistency": "Eventual"}
        fetch("PUT", self.urls["A"] + path, record)
        return f"{self.urls['A']}/{name}"

    def leader_of(self, name: str) -> str:
        return str(fetch("GET", f"{self.urls['A']}/admin/databases/consistency?name={name}")["Leader"])


@contextmanager
def running_cluster(may_hang: bool = False) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder, closing(Cluster(Path(folder))) as cluster:
        if may_hang:
            cluster.prepare_hanging_disks()
        cluster.form()
        yield cluster


@contextmanager
def open_pynori(cluster: Cluster, mode: str) -> Iterator[Store]:
    with pynori.open(cluster.create(mode, is_multi_master=mode == "multi-master")) as db:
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
        stores = {mode: stack.enter_context(open_pynori(cluster, mode)) for mode in ("strong", "multi-master")}
        if arguments.mongod:
            stores["MongoDB"] = stack.enter_context(open_mongodb(arguments.mongod))
        with ThreadPoolExecutor(CALLER_COUNT) as callers:
            for store in stores.values():
                list(callers.map(store.save, range(USER_COUNT)))
        for _, kind, name in itertools.product(range(arguments.rounds), ("save", "load"), stores):
            costs[kind, name].append(measure(stores[name], kind, arguments.seconds))
    print("| call | store | calls a second | CPU time of the servers | of the client |\n" + "| --- " * 5 + "|")
    medians = {row: Cost(*map(median, zip(*rounds, strict=True))) for row, rounds in costs.items()}
    for (kind, name), cost in medians.items():
        print(f"| {kind} | {name} | {cost.calls_per_s:,.0f} | {cost.servers_us:,.0f} µs | {cost.client_us:,.0f} µs |")
    for kind in ("save", "load"):
        ratio = medians[kind, "strong"].servers_us / medians[kind, "multi-master"].servers_us
        print(f"A strong {kind} takes {ratio:.2f} times the servers' CPU time of a multi-master one.")


def compare_shards(arguments: argparse.Namespace) -> None:
    commands = {"now": [*PYNORI, "serve"], "release": build_release(arguments.release)}
    with tempfile.TemporaryDirectory() as arguments.folder, ExitStack() as stack:
        measures = []
        for name, command in commands.items():
            servers = stack.enter_context(sharding.started(command, Path(arguments.folder) / name))
            (url,) = servers
            sharding.create(url, "sharded", "AAA")
            sharding.fill(url, "sharded")
            measures.append(sharding.replayed(servers, "sharded", sharding.save_request, sharding.IDS, arguments))
        label = f"put on shards with one copy: now, {arguments.release}, ratio"
        sharding.print_ratios(label, measures, arguments.rounds)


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


def end_node(cluster: Cluster, tag: str, ending: signal.Signals) -> None:
    process = cluster.nodes[tag].process
    process.send_signal(ending)
    time.sleep(OUTAGE_S)
    process.wait()
    cluster.start(tag)


def freeze_node(cluster: Cluster, tag: str) -> None:
    process = cluster.nodes[tag].process
    process.send_signal(signal.SIGSTOP)
    time.sleep(OUTAGE_S)
    process.send_signal(signal.SIGCONT)


def hang_disk(cluster: Cluster, tag: str) -> None:
    cluster.hang_file(tag).touch()
    time.sleep(OUTAGE_S)
    cluster.hang_file(tag).unlink()


FAULTS: dict[str, Callable[[Cluster, str], None]] = {
    "is killed": partial(end_node, ending=signal.SIGKILL),
    "has a disk that hangs": hang_disk,
    "is frozen": freeze_node,
    "is restarted": partial(end_node, ending=signal.SIGTERM),
}


def measure_pauses(arguments: argparse.Namespace) -> None:
    print("| the leader | longest pause | failed writes |\n| --- | --- | --- |")
    with (
        running_cluster(may_hang=True) as cluster,
        open_pynori(cluster, "strong") as store,
        ThreadPoolExecutor(1) as writer,
    ):
        store.save(0)
        for title, fault in FAULTS.items():
            is_done = threading.Event()
            writing = writer.submit(write_steadily, store, is_done)
            try:
                for _ in range(arguments.tries):
                    fault(cluster, cluster.leader_of("strong"))
                    time.sleep(OUTAGE_S / 2)
            finally:
                is_done.set()
            pause_s, failure_count = writing.result()
            print(f"| {title} | {pause_s:.2f} s | {failure_count} |")


def measure_idle(arguments: argparse.Namespace) -> None:
    with running_cluster() as cluster:

        def create_and_write(number: int) -> None:
            cluster.create(f"idle{number}")
            fetch("PUT", f"{cluster.urls['A']}/databases/idle{number}/docs?id=users/1", USER)

        with ThreadPoolExecutor(4) as creators:
            list(creators.map(create_and_write, range(arguments.databases)))
        time.sleep(arguments.settle_seconds)
        before_s = {pid: processor_seconds(pid) for pid in cluster.pids}
        time.sleep(IDLE_S)
        shares = ", ".join(f"{(processor_seconds(pid) - before_s[pid]) / IDLE_S:.1%}" for pid in cluster.pids)
        print(f"With {arguments.databases:,} idle strong databases, the nodes use {shares} of a core.")


PARTS = {"calls": compare_calls, "shards": compare_shards, "pauses": measure_pauses, "idle": measure_idle}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(PARTS))
    parser.add_argument("--mongod", help="MongoDB's server program; this needs the package pymongo")
    parser.add_argument("--seconds", type=float, default=2, help="of one round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--release", default="f0c75fc1", help="a version, a tag or a commit")
    parser.add_argument("--tries", type=int, default=3, help="of each fault")
    parser.add_argument("--databases", type=int, default=1_000)
    parser.add_argument("--settle-seconds", type=float, default=45, help="between the last write and the idle time")
    arguments = parser.parse_args()
    for part in arguments.parts:
        PARTS[part](arguments)


if __name__ == "__main__":
    main()
