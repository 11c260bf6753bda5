"""Measures what grows with the number of shards, on a simulated cluster of real servers.

    python -m tests.robustness.simulation.shard_scale [--nodes N] [SHARDS...]

CPU time is that of the nodes' event loops, without the simulation around them and without the engine's writes.
"""

from __future__ import annotations

import argparse
import json
import random
import tempfile
import time
from collections import Counter
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec

from pynori.cluster.model.sharding import ShardMap
from pynori.server.server import Server
from pynori.server.sharding.balancer import Balancer
from pynori.server.sharding.network import ShardNetwork
from tests.robustness.simulation.loop import NodeLoop, Time
from tests.robustness.simulation.network import Network
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.storage import simulated_engine
from tests.robustness.simulation.stories import Exchange

IDLE_S = 2.0
WAIT_S = 120.0
DEFINITION = {"Script": "x" * 1_000}  # stands for an index or any other definition


class Cluster:
    """Nodes without faults, and the counts of what they do."""

    def __init__(self, directory: Path, node_count: int) -> None:
        chance = random.Random(1)
        self.time = Time(chance)
        self.call_count = 0
        self.cpu_s = Counter[str]()  # by node
        self.network = Network(self.time, chance, lambda text: None)
        self.network.late_share = 0.0
        self.nodes = [
            Node(
                f"node{number}",
                directory,
                self.time,
                self.network,
                chance,
                lambda *note: None,
                lambda node: None,
                watches_space=True,
            )
            for number in range(node_count)
        ]

    @property
    def leader(self) -> Server:
        assert self.nodes[0].server is not None
        return self.nodes[0].server

    @contextmanager
    def counting(self) -> Iterator[None]:
        plain_turn, plain_send = NodeLoop.turn, ShardNetwork.send

        def turn(loop: NodeLoop) -> None:
            began = time.thread_time()
            plain_turn(loop)
            self.cpu_s[loop.name] += time.thread_time() - began

        def send(*arguments: Any) -> Any:
            self.call_count += 1
            return plain_send(*arguments)

        with mock.patch.object(NodeLoop, "turn", turn), mock.patch.object(ShardNetwork, "send", send):
            yield

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Run something on the first node. Afterwards the counts are those of this time."""
        self.call_count = 0
        self.cpu_s.clear()
        task = self.nodes[0].run("measurement", work)
        self.time.run(self.time.now + WAIT_S, task.done)
        return task.result()

    def wait(self, seconds: float) -> None:
        self.time.run(self.time.now + seconds)

    def form(self, idle_s: float = IDLE_S) -> None:
        for node in self.nodes:
            node.start()
        self.time.run(WAIT_S, lambda: all(node.is_up for node in self.nodes))
        for node in self.nodes[1:]:
            self.run(self.leader.nodes.add(node.url))
        self.wait(idle_s)

    async def request(self, method: str, path: str, body: Any = None) -> None:
        data = b"" if body is None else json.dumps(body).encode()
        node = self.nodes[0]
        transport, exchange = await node.loop.create_connection(Exchange, node.name, 8080)
        assert isinstance(exchange, Exchange)
        transport.write(
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(data)}\r\n\r\n".encode() + data
        )
        response = await exchange.ended
        transport.abort()
        assert response is not None and response.status < 300, response

    def cpu_ms(self, per_s: float = 1.0) -> str:
        """Describe the CPU time since the counts were cleared: of the leader, and the mean of the others."""
        leader, *others = (1_000 * self.cpu_s[node.name] / per_s for node in self.nodes)
        return f"{leader:.1f} ms on the leader, {sum(others) / len(others):.1f} ms on another node"

    def idle_cpu_ms(self) -> str:
        self.wait(IDLE_S)
        self.cpu_s.clear()
        self.wait(IDLE_S)
        return self.cpu_ms(IDLE_S)


def _save(*ids: str) -> dict[str, Any]:
    return {"Commands": [{"Type": "PUT", "Id": id, "Document": {"@metadata": {"@collection": "Things"}}} for id in ids]}


def measure(cluster: Cluster, shard_count: int) -> Iterator[tuple[str, object]]:
    """Create a database, yield the name and the value of each figure, and delete it."""
    name = f"db{shard_count}"
    path, server = f"/databases/{name}", cluster.leader
    record = {"DatabaseName": name, "Sharding": {"Shards": dict.fromkeys(map(str, range(shard_count)))}}
    cluster.run(server.sharding.changes.create(record, 1))
    yield "creation", cluster.cpu_ms()
    yield "an idle second", cluster.idle_cpu_ms()
    for what, method, target, body in (
        ("save within a shard", "POST", "/bulk_docs", _save("things/1")),
        ("save over two shards", "POST", "/bulk_docs", _save("things/1", "things/2")),
        ("load", "GET", "/docs?id=things/1", None),
        ("query", "POST", "/queries", {"Query": "from Things limit 10"}),
    ):
        cluster.run(cluster.request(method, path + target, body))  # it opens the connections
        cluster.run(cluster.request(method, path + target, body))
        yield what, f"{cluster.call_count} calls, {cluster.cpu_ms()}"
    records = server.state.tables["records"]
    yield "records", f"{len(msgspec.msgpack.encode(records)):,} bytes"
    began = time.thread_time()
    ShardMap(list(records.values()))
    yield "building the map", f"{1_000 * (time.thread_time() - began):.1f} ms"
    cluster.run(server.sharding._balancer._balance(name, []))
    yield "a round of the balancer", f"{cluster.call_count} calls, {cluster.cpu_ms()}"
    yield from _measure_changes(cluster, name)
    cluster.run(cluster.request("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True}))
    cluster.wait(IDLE_S)


def _measure_changes(cluster: Cluster, name: str) -> Iterator[tuple[str, object]]:
    server = cluster.leader
    records = server.state.tables["records"]
    shard_map = server.state.sharded.find(name)
    index = server.state.raft_index
    cluster.run(server.state.records.update(shard_map.record_name, lambda record: record.update(Studio=DEFINITION)))
    cluster.wait(0.1)
    written = [record for record in records.values() if record["Etag"] > index]
    yield "a definition of 1 KB", f"{len(msgspec.msgpack.encode(written)):,} bytes rewritten, {cluster.cpu_ms()}"
    changes = server.sharding.changes
    change = cluster.run(changes.split(name, 0, 2, "a measurement"))
    cluster.run(changes.begin(cluster.run(changes.plan(change)), 0))
    began = cluster.time.now
    cluster.time.run(began + WAIT_S, lambda: server.state.sharded.find(name).resharding is None)
    yield "a split", f"{cluster.time.now - began:.1f} s, {cluster.cpu_ms()}"


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--nodes", type=int, default=50)
    arguments.add_argument("shards", type=int, nargs="*", default=[50, 200])
    options = arguments.parse_args()
    # The balancer's rounds are measured apart from all else.
    no_rounds = mock.patch.object(Balancer, "run", mock.AsyncMock())
    with tempfile.TemporaryDirectory(prefix="pynori-nodes-") as directory, simulated_engine(), no_rounds:
        cluster = Cluster(Path(directory), options.nodes)
        try:
            with cluster.counting():
                cluster.form()
                print(f"{options.nodes} nodes, an idle second without shards: {cluster.idle_cpu_ms()}", flush=True)
                for shard_count in options.shards:
                    for what, value in measure(cluster, shard_count):
                        print(f"{shard_count} shards, {what}: {value}", flush=True)
        finally:
            for node in cluster.nodes:
                node.close()


if __name__ == "__main__":
    main()
