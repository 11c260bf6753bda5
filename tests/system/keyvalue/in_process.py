"""Nodes of the key-value service in the test's own event loop, over real sockets and files."""

from __future__ import annotations

import asyncio
import json
import urllib.error
import urllib.request
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path
from typing import Any

import uvloop

from pynori.http.keyvalue.listener import listen_for_rpc
from pynori.keyvalue.types import ShardStatus
from pynori.runtime.net.address import Address
from pynori.server.keyvalue.waiting import Outcome
from tests.cluster import cluster_of_nodes
from tests.ports import free_port
from tests.system.scenarios.scenario import Refused
from tests.waiting import until

SETTINGS = {
    "rpc_addr": "tcp://127.0.0.1:0", "total_shards": 16, "probe_period_ms": 200, "rebalance_shards_per_second": 100,
    "disk_free_warn_percent": 0, "disk_free_refuse_percent": 0,
}  # fmt: skip
KEYS = {b"key-%d" % number: b"value-%d" % number for number in range(100)}


async def outcome_of(begin: Callable[[Outcome[Any]], object]) -> Any:
    """Call `begin` with a callback, and return the result that the callback receives."""
    begin(done := Outcome())
    return await done.next()


class Node(cluster_of_nodes.Node):
    """A server in this process that also listens for gRPC, on the same port after each restart."""

    rpc_port = 0
    rpc = None

    async def start(self) -> Node:
        await super().start()
        if self.server.kv is not None:
            self.rpc = await listen_for_rpc(self.listener, Address("tcp", "127.0.0.1", self.rpc_port))
            self.rpc_port = self.rpc.address.port
            await self.server.kv.announce(self.rpc.address.host_and_port)
        return self

    async def stop(self) -> None:
        if self.rpc is not None:
            self.rpc.close()
            cluster_of_nodes.reserve(self.rpc.address.port)
        await super().stop()

    @property
    def kv(self) -> Any:
        return self.server.kv

    async def put(self, values: dict[bytes, bytes], ttl_ms: int = 0) -> None:
        await self.state.recovery.doubt.ask_cluster()
        store = self.kv.store
        puts = (outcome_of(lambda done, item=item: store.put(*item, done, 30_000, ttl_ms)) for item in values.items())
        await asyncio.gather(*puts)

    async def get(self, keys: Collection[bytes]) -> dict[bytes, bytes]:
        """Return the values of those keys that exist."""
        await self.state.recovery.doubt.ask_cluster()
        store = self.kv.store
        results = await asyncio.gather(
            *(outcome_of(lambda done, key=key: store.get(key, done, 30_000)) for key in keys)
        )
        return {key: result.value for key, result in zip(keys, results, strict=True) if result.found}

    def replicas(self) -> set[int]:
        """Return the shards of which this node has a replica."""
        return {status.shard for status in self.kv.hosting().host.status()}

    def statuses(self) -> list[ShardStatus]:
        return self.kv.hosting().host.status()

    def problems(self) -> dict[str, str]:
        return {problem.key: str(problem) for problem in self.server.problems()}

    async def ask(self, method: str, path: str, body: Any = None) -> Any:
        """Send an HTTP request, and return the JSON or the text of the response. An error status raises Refused."""
        request = urllib.request.Request(self.server.url + path, body and json.dumps(body).encode(), method=method)

        def send() -> Any:
            try:
                with urllib.request.urlopen(request, timeout=60) as response:
                    text = response.read().decode()
            except urllib.error.HTTPError as error:
                text = error.read().decode()
                raise Refused(error.code, json.loads(text) if text[:1] == "{" else {"Message": text}) from None
            return json.loads(text) if text[:1] == "{" else text

        return await asyncio.to_thread(send)

    async def operate(self, action: str, **body: Any) -> dict[str, Any]:
        """Start an operation on shards, wait for it, and return its result. A failed one raises Refused."""
        id = (await self.ask("POST", f"/admin/shards/{action}", {"LocalSettings": None, **body}))["OperationId"]
        await until(lambda: self.server.operations.state(id)["Status"] != "InProgress")
        state = self.server.operations.state(id)
        if state["Status"] != "Completed":
            raise Refused(state["Result"]["StatusCode"], state["Result"])
        return state["Result"]


class Cluster(cluster_of_nodes.Cluster):
    count = 0

    def new(self, **settings: Any) -> Node:
        """A node called n1, n2 and so on, which has not started."""
        self.count += 1
        node = Node(self.directory / f"n{self.count}", {"node_id": f"n{self.count}", **self.settings, **settings})
        node.rpc_port = cluster_of_nodes.reserve(free_port())
        return node

    async def start(self, *nodes: Node) -> None:
        """Start nodes. If that gives their cluster a majority, wait for their confirmation, as a request would."""
        self.nodes += await asyncio.gather(*(node.start() for node in nodes))
        states = [node.state for node in self.nodes if not node.is_stopped]
        voting_ids = {state.driver.node_id for state in states if state.can_vote}
        for state in states:
            voters = state.driver.membership.voters
            if state.can_vote and 2 * len(voters & voting_ids) > len(voters):
                await state.recovery.doubt.ask_cluster()

    async def add(self, **settings: Any) -> Node:
        await self.start(node := self.new(**settings))
        return node

    async def join(self, seed: Node, **settings: Any) -> Node:
        """Start a node with `seed` as its seed, and wait until it is ready and votes."""
        node = await self.add(seed_nodes=(seed.listener.address.host_and_port,), **settings)
        await until(lambda: all(service.is_ready() for service in node.server.services))
        await until(lambda: node.state.driver.node_id in seed.state.driver.membership.voters)
        return node

    async def of(self, count: int) -> list[Node]:
        """Start a cluster of `count` nodes, and return them."""
        first = await self.add()
        return [first, *[await self.join(first) for _ in range(count - 1)]]


async def settled(node: Node) -> None:
    """Wait until the placement plan covers exactly the nodes that stay, and every shard is where the plan says."""
    table = node.kv.table

    def is_settled() -> bool:
        staying = {id for id, entry in table.nodes.items() if entry["state"] != "lost" and not entry["leaving"]}
        return {id for id, _ in table.plan["nodes"]} == staying and not table.misplaced()

    await node.state.driver.read_barrier()
    await until(is_settled)


def run(directory: Path, steps: Callable[[Cluster], Awaitable[None]], **settings: Any) -> None:
    """Run the coroutine function `steps` with an empty cluster, and stop all of its nodes afterwards."""

    async def main() -> None:
        cluster = Cluster(directory, SETTINGS | settings)
        try:
            await asyncio.wait_for(steps(cluster), 180)
        finally:
            await asyncio.gather(*(node.stop() for node in cluster.nodes))

    uvloop.run(main())
