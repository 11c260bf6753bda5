"""What monitoring costs: the time of a scrape on a large node, and requests with and without the monitor.

    python bench/macro/monitoring.py [--databases 100] [--nodes 1] [--seconds 5] [--rounds 5] [--only scrape requests]

scrape: each database has an index and is on every node, and all 1,024 shards are in use. It also prints the CPU time of
such a node while it is idle, and so what its looks and a scrape every 5 seconds take of one core.

requests: needs `wrk`. One server has no monitor; the other one has it, is scraped every 5 seconds, and is polled as by
`pynori top`. They take turns, and the median of the rounds is printed. The last row has the live watch switched on.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from harness import Served, document, fetch, free_port, processor_seconds, running, seconds, wait_for

import pynori.kv
from pynori.kv.values import shard_of

SCRAPE_SECONDS = 5
WITHOUT_MONITOR = """
import asyncio
from pynori.cli.main import main
from pynori.server.monitor.queries import SlowQueries
from pynori.server.monitor.service import Monitor
Monitor.watch, SlowQueries.follow = lambda self: asyncio.sleep(0), lambda self, opened: None
main()
"""
READS = {
    "GET": "/databases/bench/docs?id=orders/1",
    "query": "/databases/bench/queries?query=from%20Orders%20where%20Company%20%3D%20%27companies/1%27",
}


def read(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=60) as response:
        return bytes(response.read())


def fill(url: str, name: str, copies: int) -> None:
    fetch("PUT", f"{url}/admin/databases?name={name}&replicationFactor={copies}", {"DatabaseName": name})
    fetch("PUT", f"{url}/databases/{name}/docs?id=orders/1", document(1_000).encode())
    read(url + READS["query"].replace("bench", name))


def scrape(folder: Path, databases: int, count: int) -> None:
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(count)]
    with contextlib.ExitStack() as stack:
        nodes = [
            stack.enter_context(Served(
                f"--data-dir={folder / str(number)}", f"--rpc-addr={each}", f"--seed-nodes={','.join(addresses)}",
                "--log-level=error",
            ))
            for number, each in enumerate(addresses)
        ]  # fmt: skip
        first = nodes[0]
        wait_for("the cluster", lambda: len(fetch("GET", first.url + "/admin/shards")["Nodes"]) == count)
        for number in range(databases):
            fill(first.url, f"shop{number}", count)
        with pynori.kv.connect(addresses[0]) as keys:
            for key in {shard_of(each): each for each in map(str, range(20_000))}.values():
                keys.put(key, b"1")
        shards = len(first.call("GET", "/admin/shards")["Shards"])
        time.sleep(SCRAPE_SECONDS)  # the last indexes and checkpoints end
        url, times_ms = first.url + "/metrics", []
        series = sum(not line.startswith(b"#") for line in read(url).splitlines())
        before = processor_seconds(first.process.pid)
        for _ in range(10):
            time.sleep(1.1)  # nothing is left of the scrape before
            times_ms.append(1_000 * seconds(read, url))
        busy = processor_seconds(first.process.pid) - before
        print(f"a scrape with {databases} databases, {shards} shards and {count} nodes: {series} series")
        print(f"  median {statistics.median(times_ms):.1f} ms, best {min(times_ms):.1f}, worst {max(times_ms):.1f}")
        before = processor_seconds(first.process.pid)
        time.sleep(11)
        idle = processor_seconds(first.process.pid) - before
        share = idle / 11 + (busy - idle) / 10 / SCRAPE_SECONDS
        print(f"  CPU time of a scrape: {100 * (busy - idle):.0f} ms")
        print(f"  CPU of the idle node: {idle / 11:.2%} of a core; with a scrape every {SCRAPE_SECONDS} s: {share:.2%}")


@contextlib.contextmanager
def watching(url: str, paths: dict[str, int]) -> Iterator[None]:
    """Ask for each path, every so many seconds. Braces in a path stand for its cursor."""
    done = threading.Event()

    def poll() -> None:
        second = cursor = 0
        while True:
            for path, period in paths.items():
                if second % period == 0 and (content := read(url + path.format(cursor))) and "{}" in path:
                    cursor = json.loads(content)["Cursor"]
            second += 1
            if done.wait(1):
                return

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def load(url: str, pid: int, duration: int) -> tuple[float, float]:
    """Requests per second, and the server's CPU time for each."""
    before = processor_seconds(pid)
    output = subprocess.run(["wrk", "-t1", "-c32", f"-d{duration}s", url], capture_output=True, text=True, check=True)
    count = int(re.findall(r"(\d+) requests in", output.stdout)[0])
    assert "Non-2xx" not in output.stdout, output.stdout
    return count / duration, (processor_seconds(pid) - before) / count


def requests(folder: Path, duration: int, rounds: int) -> None:
    usual = {"/metrics": SCRAPE_SECONDS, "/alerts": 2, "/admin/monitoring/history?seconds=0": 2}
    rows = [(name, path, usual) for name, path in READS.items()]
    rows.append(("GET, live watch", READS["GET"], usual | {"/admin/monitoring/requests?after={}": 1}))
    bare_url = f"http://127.0.0.1:{free_port()}"
    command = [sys.executable, "-c", WITHOUT_MONITOR, "serve", f"--url={bare_url}", f"--data-dir={folder / 'bare'}"]
    quiet = "--log-level=warn"
    with running([*command, quiet], bare_url) as bare, Served(f"--data-dir={folder / 'watched'}", quiet) as watched:
        for url in (bare_url, watched.url):
            fill(url, "bench", 1)
        print(f"{'':18}{'without, /s':>12}{'with, /s':>12}{'throughput':>12}{'CPU each':>12}")
        for name, path, polled in rows:
            pairs = []
            for _ in range(rounds):
                without = load(bare_url + path, bare.pid, duration)
                with watching(watched.url, polled):
                    pairs.append((*without, *load(watched.url + path, watched.process.pid, duration)))
            rates = [statistics.median(each[at] for each in pairs) for at in (0, 2)]
            ratios = [statistics.median(each[at + 2] / each[at] for each in pairs) - 1 for at in (0, 1)]
            print(f"{name:18}{rates[0]:12,.0f}{rates[1]:12,.0f}{ratios[0]:+12.1%}{ratios[1]:+12.1%}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in (("databases", 100), ("nodes", 1), ("seconds", 5), ("rounds", 5)):
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--only", nargs="+", choices=("scrape", "requests"), default=("scrape", "requests"))
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="pynori-monitoring-") as folder:
        if "scrape" in arguments.only:
            scrape(Path(folder), arguments.databases, arguments.nodes)
        if "requests" in arguments.only:
            requests(Path(folder), arguments.seconds, arguments.rounds)


if __name__ == "__main__":
    main()
