"""Subscriptions with a bare socket as the worker: server CPU time per document, latency, and the cost of idle ones.

    python bench/macro/subscriptions.py [--ravendb COMMAND] [--documents 50000] [--rounds 3] [cpu|latency|idle ...]

COMMAND starts RavenDB without TLS, and takes --ServerUrl and --DataDir. It takes part in `cpu`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import re
import resource
import shlex
import socket
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from harness import PYNORI, encoded, free_port, processor_seconds, running

QUERIES = {
    "plain": "from Users",
    "filter": "from Users where Age >= 50",
    "projection": "from Users as u select { Name: u.Name, Next: u.Age + 1 }",
}
END = b'"EndOfBatch"}'
WRITES_PER_S, IDLE_COUNT = 5_000, 1_000


def fetch(method: str, url: str, body: Any = None) -> Any:
    """Without a content type: RavenDB would take that of urllib for a form."""
    _, _, address, path = url.split("/", 3)
    with contextlib.closing(HTTPConnection(address, timeout=300)) as connection:
        connection.request(method, f"/{path}", encoded(body))
        response = connection.getresponse()
        data = response.read()
    assert response.status < 300, (url, data[:500])
    return json.loads(data or b"{}")


class Server:
    def __init__(self, command: list[str], folder: Path, stack: contextlib.ExitStack) -> None:
        self.url = f"http://127.0.0.1:{free_port()}"
        self.process = stack.enter_context(
            running([*command, f"--ServerUrl={self.url}", f"--DataDir={folder}"], self.url)
        )
        self.db = f"{self.url}/databases/bench"
        fetch("PUT", f"{self.url}/admin/databases?name=bench", {"DatabaseName": "bench"})

    def cpu_s(self) -> float:
        """With the processes that run scripts."""
        listings = Path(f"/proc/{self.process.pid}/task").glob("*/children")
        children = []
        for listing in listings:
            with contextlib.suppress(OSError):
                children += listing.read_text().split()
        return sum(processor_seconds(int(each)) for each in (self.process.pid, *children))

    def worker(self, name: str, query: str, start: str | None = None, ends: bool = False) -> socket.socket:
        fetch("PUT", f"{self.db}/subscriptions", {"Name": name, "Query": query, "ChangeVector": start})
        host, port = fetch("GET", f"{self.db}/info/tcp")["Url"].removeprefix("tcp://").split(":")
        worker = socket.create_connection((host, int(port)), 120)
        worker.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        worker.sendall(b'{"DatabaseName":"bench","Operation":"Subscription","OperationVersion":51000}')
        worker.recv(4_096)
        worker.sendall(
            json.dumps({"SubscriptionName": name, "MaxDocsPerBatch": 4_096, "CloseWhenNoDocsLeft": ends}).encode()
        )
        return worker


def batches(worker: socket.socket) -> Iterator[bytes]:
    """Each is acknowledged when the next is asked for."""
    pieces, tail = [], b""
    while data := worker.recv(1 << 20):
        pieces.append(data)
        tail = (tail + data[-2_000:])[-2_000:]
        if tail.rstrip().endswith(END):
            yield b"".join(pieces)
            vector = re.findall(rb'"@change-vector":("[^"]+")', tail)[-1]
            worker.sendall(b'{"Type":"Acknowledge","ChangeVector":%b}' % vector)
            pieces, tail = [], b""
        elif b'"Status":"Closed"' in tail:
            return


def puts(first: int, count: int, **more: float) -> bytes:
    def user(number: int) -> dict[str, object]:
        fields = {"Name": f"User {number}", "Age": number % 100, "City": "Oslo", "Email": f"user{number}@example.com"}
        return {**fields, **more, "@metadata": {"@collection": "Users"}}

    commands = [{"Type": "PUT", "Id": f"users/{n}", "Document": user(n)} for n in range(first, first + count)]
    return json.dumps({"Commands": commands}).encode()


def cpu(servers: list[Server], documents: int, rounds: int) -> None:
    for server in servers:
        for first in range(0, documents, 1_000):
            fetch("POST", f"{server.db}/bulk_docs", puts(first, 1_000))
    print("µs of server CPU time per stored document: Pynori, RavenDB, ratio")
    for name, query in QUERIES.items():
        costs = []
        for server in servers:
            for number in range(rounds + 1):  # the first one warms up
                if number == 1:
                    began_s = server.cpu_s()
                with server.worker(f"{name}{number}", query, ends=True) as worker:
                    count = sum(each.count(b'"Type":"Data"') for each in batches(worker))
                assert count == (documents // 2 if name == "filter" else documents), count
                fetch("DELETE", f"{server.db}/subscriptions?taskName={name}{number}")
            costs.append((server.cpu_s() - began_s) / rounds / documents * 1e6)
        print(f"{name:12}", *(f"{each:8.2f}" for each in costs), *(f"{costs[0] / each:8.3f}" for each in costs[1:]))


def write(server: Server, seconds: float, per_request: int = 10) -> None:
    """WRITES_PER_S documents a second, each with the time at which it was sent."""
    with contextlib.closing(HTTPConnection(server.url.removeprefix("http://"))) as connection:
        began = time.monotonic()
        for number in range(0, int(seconds * WRITES_PER_S), per_request):
            time.sleep(max(0, began + number / WRITES_PER_S - time.monotonic()))
            connection.request("POST", "/databases/bench/bulk_docs", puts(number, per_request, At=time.monotonic()))
            connection.getresponse().read()


def latency(server: Server, seconds: float = 3) -> None:
    delays_ms: list[float] = []
    with server.worker("latency", "from Users", "LastDocument") as worker:
        writer, began = threading.Thread(target=write, args=(server, seconds)), time.monotonic()
        writer.start()
        for batch in batches(worker):
            now = time.monotonic()
            delays_ms += [(now - float(each)) * 1_000 for each in re.findall(rb'"At":([\d.]+)', batch)]
            if len(delays_ms) >= seconds * WRITES_PER_S:
                break
        writer.join()
    cuts, rate = statistics.quantiles(delays_ms, n=100), len(delays_ms) / (time.monotonic() - began)
    print(
        f"from sending a write to its worker, at {rate:,.0f} writes/s: median {cuts[49]:.1f} ms, p99 {cuts[98]:.1f} ms"
    )


def idle(server: Server, seconds: float = 4) -> None:
    def cost_us() -> float:
        began_s = server.cpu_s()
        write(server, seconds)
        return (server.cpu_s() - began_s) / seconds / WRITES_PER_S * 1e6

    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    before = cost_us()
    with contextlib.ExitStack() as workers:
        for number in range(IDLE_COUNT):
            workers.enter_context(server.worker(f"idle{number}", f"from Others where Kind = {number}")).recv(100)
        beside = cost_us()
    print(f"µs of server CPU time per write: {before:.1f} alone, {beside:.1f} beside {IDLE_COUNT:,} waiting workers")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ravendb", type=shlex.split, metavar="COMMAND")
    parser.add_argument("--documents", type=int, default=50_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("parts", nargs="*", default=["cpu", "latency", "idle"])
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        own = Server([*PYNORI, "serve"], Path(folder, "own"), stack)
        if "cpu" in options.parts:
            with contextlib.ExitStack() as peer:
                peers = [Server(options.ravendb, Path(folder, "peer"), peer)] if options.ravendb else []
                cpu([own, *peers], options.documents, options.rounds)
        if "latency" in options.parts:
            latency(own)
        if "idle" in options.parts:
            idle(own)


if __name__ == "__main__":
    main()
