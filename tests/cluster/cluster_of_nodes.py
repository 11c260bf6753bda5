"""Several nodes in one process, over real sockets and files, for tests of what they do together.

Most of those are about replication, so the nodes make multi-master databases unless they get another `consistency`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import uvloop

from pynori.config import Settings
from pynori.http.connection.listener import Listener, listen
from pynori.runtime.net.address import Address
from pynori.server.server import Server
from tests.ports import reserve
from tests.waiting import until


class Node:
    """A server with its listener; can be stopped and started again on the same files and port."""

    def __init__(self, directory: Path, settings: dict[str, Any]) -> None:
        self.directory = directory
        self.settings = settings
        self.port = 0
        self.is_stopped = False
        self.server: Server
        self.listener: Listener

    async def start(self) -> Node:
        settings = {"disk_free_warn_percent": 0, "disk_free_refuse_percent": 0} | self.settings  # on any disk
        settings.setdefault("consistency", "Eventual")
        self.server = await Server.start(Settings(data_dir=self.directory, **settings), on_demand=True)
        scheme = "https" if self.server.secured else "http"
        self.listener = await listen(self.server, Address(scheme, "127.0.0.1", self.port))
        self.port = self.listener.address.port
        self.is_stopped = False
        self.server.announce(str(self.listener.address), "")
        return self

    async def stop(self) -> None:
        self.is_stopped = True
        self.listener.close()
        reserve(self.listener.address.port)  # the other nodes keep calling it, and this one may start again
        await self.server.stop()

    @property
    def state(self) -> Any:
        return self.server.state

    def topology(self, name: str = "db") -> dict[str, Any]:
        found: dict[str, Any] = self.state.records.get(name)["Topology"]
        return found


class Cluster:
    """Nodes of one test; those that still run are stopped at its end."""

    def __init__(self, directory: Path, settings: dict[str, Any]) -> None:
        self.directory = directory
        self.settings = settings
        self.nodes: list[Node] = []

    async def add(self, **settings: Any) -> Node:
        """A new node, not yet of the cluster."""
        node = await Node(self.directory / str(len(self.nodes)), self.settings | settings).start()
        self.nodes.append(node)
        return node

    async def of(self, count: int) -> list[Node]:
        """A cluster of so many voting members."""
        nodes = [await self.add() for _ in range(count)]
        for node in nodes[1:]:
            await nodes[0].server.nodes.add(node.server.url)
        await until(lambda: all(len(roles(node, "Members")) == count for node in nodes))
        return nodes

    async def stop(self, node: Node) -> None:
        self.nodes.remove(node)
        await node.stop()

    async def close(self) -> None:
        for node in self.nodes:
            if not node.is_stopped:
                await node.stop()


def roles(node: Node, kind: str) -> dict[str, str]:
    found: dict[str, str] = node.state.shapes.cluster_topology(node.server.url)["Topology"][kind]
    return found


async def make_leader(node: Node, others: list[Node]) -> None:
    """Have whichever of the others leads hand over to a node."""

    def leads() -> bool:
        for other in others:
            other.state.driver.step_down({node.state.driver.node_id})
        return bool(node.state.driver.is_leader)

    await until(leads)


def run(directory: Path, steps: Callable[[Cluster], Awaitable[None]], **settings: Any) -> None:
    """Run the steps with a cluster whose nodes have these settings, and stop what is left of it."""

    async def main() -> None:
        cluster = Cluster(directory, settings)
        try:
            await asyncio.wait_for(steps(cluster), 180)
        finally:
            await cluster.close()

    uvloop.run(main())
