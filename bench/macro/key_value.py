"""The key-value service on three local nodes beside three nodes of etcd, in one run.

    python bench/macro/key_value.py [--seconds 5] [--rounds 3] [--keys 100000] [--only puts gets ...] [--etcd etcd]
                                    [--value-bytes 100] [--cap-mb MEGABYTES]

Needs a C compiler and etcd 3.4 (Debian: etcd-server). Both sides sync every write to a majority, and get gRPC from one
generator, grpc_load.c: 64 callers on three connections, keys of 16 bytes and random values of 100. Each call goes to
the leader, of its shard or of etcd; the rows "any node" spread the callers over the nodes instead. The sides take
turns, and the median of the rounds is printed. CPU time is that of the three servers together.

Transactions, lists and locks use one namespace, so one Raft group, as etcd has. `--cap-mb` holds each node and its page
cache to that much memory.
"""

from __future__ import annotations

import argparse
import contextlib
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import lock_turns
import uvloop
from harness import HERE, PYNORI, ROOT, fetch, free_port, processor_seconds, wait_for
from memory_cap import capped

import pynori.kv
from pynori.errors import PynoriError

CALLERS = 64
NAMESPACE = "bench"  # as in grpc_load.c


class Load(NamedTuple):
    operation: str
    callers: int = CALLERS
    is_hot: bool = False
    is_routed: bool = True
    is_in_namespace: bool = False


LOADS = {
    "puts": Load("put"),
    "gets": Load("get"),
    "puts, hot key": Load("put", is_hot=True),
    "gets, hot key": Load("get", is_hot=True),
    "puts, any node": Load("put", is_routed=False),
    "gets, any node": Load("get", is_routed=False),
    "one caller's puts": Load("put", 1),
    "one caller's gets": Load("get", 1),
    "transactions": Load("transact", is_in_namespace=True),
    "lists": Load("list", is_in_namespace=True),
}
OTHERS = ("locks", "idle", "start", "kill")


class Figures(NamedTuple):
    per_second: float
    median_ms: float
    slow_ms: float  # the 99th percentile
    cpu_us: float  # of one call
    longest_ms: float


class Cluster:
    """Three processes. `ports` are those of gRPC."""

    name: str

    def __init__(self, folder: Path, cap_mb: int | None) -> None:
        self.folder = folder
        self.cap_mb = cap_mb
        self._caps = contextlib.ExitStack()
        self.ports = [free_port() for _ in range(3)]
        self.other_ports = [free_port() for _ in range(3)]
        self.processes: list[subprocess.Popen[bytes]] = []

    def command(self, node: int) -> list[str]: ...

    def serves(self) -> bool:
        """Whether all nodes are up, and a linearizable read succeeds."""

    def routes(self) -> str:
        """For each shard, the number of the node that leads it."""

    def start(self) -> None:
        with (self.folder / f"{self.name}.log").open("ab") as log:
            self.processes = [subprocess.Popen(self.command(n), cwd=ROOT, stdout=log, stderr=log) for n in range(3)]
        if self.cap_mb:
            for process in self.processes:
                self._caps.enter_context(capped(process, self.cap_mb))
        wait_for(f"three nodes of {self.name}", self.serves)

    def stop(self) -> None:
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            process.wait(60)
        self._caps.close()

    def namespace_leader(self) -> int:
        routes = self.routes()
        return int(routes[pynori.kv.shard_of(NAMESPACE, len(routes))])

    def cpu_seconds(self) -> list[float]:
        return [processor_seconds(each.pid) for each in self.processes]

    def generator(self, load: Load, seconds: float, keys: int, routes: str, ports: list[int]) -> subprocess.Popen[str]:
        words = [self.folder / "grpc_load", self.name, load.operation, load.callers, seconds, keys, routes, *ports]
        return subprocess.Popen([str(each) for each in words], stdout=subprocess.PIPE, text=True)

    def run(self, load: Load, seconds: float, keys: int) -> Figures:
        routes, ports = self.routes() if load.is_routed else "-", self.ports
        if load.is_in_namespace:
            routes = str(self.namespace_leader())
        if load.is_routed and len(routes) == 1:
            routes, ports = "-", [ports[int(routes)]] * 3
        before = sum(self.cpu_seconds())
        generator = self.generator(load, seconds, 1 if load.is_hot else keys, routes, ports)
        calls, failures, taken, median_ms, slow_ms, longest_ms = printed(generator)
        if failures:
            sys.exit(f"{failures:.0f} calls of {self.name} have failed")
        return Figures(calls / taken, median_ms, slow_ms, (sum(self.cpu_seconds()) - before) / calls * 1e6, longest_ms)


class Pynori(Cluster):
    name = "pynori"

    def command(self, node: int) -> list[str]:
        seeds = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        return [
            *PYNORI, "serve", f"--node-id={node}", f"--rpc-addr=127.0.0.1:{self.ports[node]}", f"--seed-nodes={seeds}",
            f"--http-addr=127.0.0.1:{self.other_ports[node]}", f"--data-dir={self.folder / f'pynori{node}'}",
        ]  # fmt: skip

    def serves(self) -> bool:
        with contextlib.suppress(PynoriError):
            for port in self.other_ports:
                fetch("GET", f"http://127.0.0.1:{port}/build/version")
            with pynori.kv.connect([f"127.0.0.1:{port}" for port in self.ports], timeout=2) as kv:
                return len(kv.cluster().nodes) == 3 and kv.get("a") is None
        return False

    def routes(self) -> str:
        with pynori.kv.connect(f"127.0.0.1:{self.ports[0]}") as kv:
            shards = kv.cluster().shards
        return "".join(max(shard.replicas, key=lambda each: each.leader).node_id for shard in shards)


class Etcd(Cluster):
    name = "etcd"
    program = "etcd"

    def command(self, node: int) -> list[str]:
        peers = [f"http://127.0.0.1:{port}" for port in self.other_ports]
        url = f"http://127.0.0.1:{self.ports[node]}"
        return [
            self.program, f"--name=n{node}", f"--data-dir={self.folder / f'etcd{node}'}", "--log-level=error",
            "--initial-cluster=" + ",".join(f"n{number}={peer}" for number, peer in enumerate(peers)),
            f"--initial-advertise-peer-urls={peers[node]}", f"--listen-peer-urls={peers[node]}",
            f"--advertise-client-urls={url}", f"--listen-client-urls={url}", f"--quota-backend-bytes={8 << 30}",
        ]  # fmt: skip

    def serves(self) -> bool:
        return all(fetch("POST", f"http://127.0.0.1:{port}/v3/kv/range", {"key": "YQ=="}) for port in self.ports)

    def routes(self) -> str:
        statuses = [fetch("POST", f"http://127.0.0.1:{port}/v3/maintenance/status", {}) for port in self.ports]
        return str([each["header"]["member_id"] for each in statuses].index(statuses[0]["leader"]))


def printed(generator: subprocess.Popen[str]) -> list[float]:
    output = generator.communicate()[0]
    if generator.returncode:
        sys.exit("the load generator has failed")
    return [float(each) for each in output.split()]


@contextlib.contextmanager
def filled(cluster: Cluster, given: argparse.Namespace) -> Iterator[Cluster]:
    try:
        cluster.start()
        fill = cluster.run(Load("fill", 256, is_routed=False), 0, given.keys)
        if given.cap_mb:
            figures = f"{fill.per_second:7,.0f}/s, p99 {fill.slow_ms:.1f} ms, longest put {fill.longest_ms:.0f} ms"
            print(f"{'fill':18} {cluster.name} {figures}", flush=True)
        if any(LOADS[row].is_in_namespace for row in given.only if row in LOADS):
            cluster.run(Load("fill-namespace", 256, is_in_namespace=True), 0, given.keys)
        yield cluster
    finally:
        cluster.stop()


def compare(name: str, sides: list[Cluster], given: argparse.Namespace) -> None:
    rounds = [[each.run(LOADS[name], given.seconds, given.keys) for each in sides] for _ in range(given.rounds)]
    medians = [Figures(*map(statistics.median, zip(*side, strict=True))) for side in zip(*rounds, strict=True)]
    cells = [
        f"{cluster.name} {each.per_second:7,.0f}/s, median {each.median_ms:5.2f} ms, p99 {each.slow_ms:6.2f} ms, "
        f"CPU {each.cpu_us:5.0f} µs"
        for cluster, each in zip(sides, medians, strict=True)
    ]
    ours, theirs = medians[0], medians[-1]
    ratios = f"throughput {ours.per_second / theirs.per_second:.2f}x, latency {ours.median_ms / theirs.median_ms:.2f}x"
    print(f"{name:18}", " | ".join([*cells, ratios]), flush=True)


def locks(cluster: Cluster, given: argparse.Namespace) -> str:
    """Contenders take one lock in turn. A hand-over lasts from the call of a release until the next one holds it."""
    contend = lock_turns.with_pynori if cluster.name == "pynori" else lock_turns.with_etcd
    port = cluster.ports[cluster.namespace_leader()]
    rounds = [uvloop.run(contend(port, NAMESPACE, given.seconds)) for _ in range(given.rounds)]
    rate = statistics.median(len(hand_overs_ms) / given.seconds for hand_overs_ms in rounds)
    return f"{rate:,.0f} hand-overs/s, median {statistics.median(map(statistics.median, rounds)):.2f} ms"


def idle(cluster: Cluster, given: argparse.Namespace) -> str:
    """Every shard has been used since the start."""
    cluster.run(Load("put"), 1, given.keys)
    time.sleep(3)
    before, seconds = cluster.cpu_seconds(), 2 * given.seconds
    time.sleep(seconds)
    busiest = max(after - earlier for earlier, after in zip(before, cluster.cpu_seconds(), strict=True))
    return f"{100 * busiest / seconds:.1f} % of a core on the busiest node"


def start(cluster: Cluster, given: argparse.Namespace) -> str:
    """One node, until it responds to a linearizable read. Its memory is measured then."""
    cluster.processes[0].terminate()
    cluster.processes[0].wait(60)
    began, quiet = time.perf_counter(), subprocess.DEVNULL
    cluster.processes[0] = subprocess.Popen(cluster.command(0), cwd=ROOT, stdout=quiet, stderr=quiet)
    wait_for("a read", lambda: reads(cluster))
    seconds, cpu_s = time.perf_counter() - began, cluster.cpu_seconds()[0]
    status = Path(f"/proc/{cluster.processes[0].pid}/status").read_text()
    megabytes = int(status.partition("VmRSS:")[2].split()[0]) >> 10
    wait_for("the cluster", cluster.serves)
    return f"{seconds:.2f} s until the first read, CPU {cpu_s:.2f} s, {megabytes} MB resident"


def reads(cluster: Cluster) -> bool:
    words = [cluster.folder / "grpc_load", cluster.name, "get", "1", "0.001", "1", "-", str(cluster.ports[0])]
    return subprocess.run(words, capture_output=True).returncode == 0


def kill(cluster: Cluster, given: argparse.Namespace) -> str:
    """The node that leads most is killed under load. The pause is the longest put, with its retries."""
    routes = cluster.routes()
    victim = int(max("012", key=routes.count))
    others = [port for node, port in enumerate(cluster.ports) if node != victim]
    generator = cluster.generator(Load("retry"), 1 + given.seconds, given.keys, "-", others)
    time.sleep(1)
    cluster.processes[victim].send_signal(signal.SIGKILL)
    return f"writes pause for {printed(generator)[-1] / 1000:.2f} s"


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--seconds", type=float, default=5, help="of each round")
    arguments.add_argument("--rounds", type=int, default=3)
    arguments.add_argument("--keys", type=int, default=100_000)
    arguments.add_argument("--only", nargs="+", choices=[*LOADS, *OTHERS], default=[*LOADS, *OTHERS], metavar="ROW")
    arguments.add_argument("--etcd", default="etcd", help="its program; '' leaves it out")
    arguments.add_argument("--value-bytes", type=int, default=100, choices=range(1, 8_001), metavar="1..8000")
    arguments.add_argument("--cap-mb", type=int, help="the memory of each node, with its page cache")
    given = arguments.parse_args()
    Etcd.program = given.etcd
    with tempfile.TemporaryDirectory(prefix="pynori-bench-") as name, contextlib.ExitStack() as running:
        folder, include = Path(name), ROOT / "ext" / "pynori_core" / "include"
        flags = ["-O2", f"-I{include}", f"-DVALUE_BYTES={given.value_bytes}"]
        subprocess.run(["cc", *flags, HERE / "grpc_load.c", "-o", folder / "grpc_load", "-ldl"], check=True)
        kinds = (Pynori, Etcd) if given.etcd else (Pynori,)
        sides = [running.enter_context(filled(kind(folder, given.cap_mb), given)) for kind in kinds]
        for row in LOADS:
            if row in given.only:
                compare(row, sides, given)
        for measure in (locks, idle, start, kill):
            if measure.__name__ in given.only:
                cells = [f"{each.name} {measure(each, given)}" for each in sides]
                print(f"{measure.__name__:18}", " | ".join(cells), flush=True)


if __name__ == "__main__":
    main()
