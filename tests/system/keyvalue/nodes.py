"""Runs server processes with the key-value service, which find each other through their seed nodes.

Nodes reach each other through relays in this process, so a cut needs no rights. Clients reach the nodes directly.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import threading
import time
import urllib.request
from collections.abc import Collection, Coroutine, Iterator
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from pynori.drill.key_clients import Clients, Reply, Request
from pynori.drill.keys import send
from pynori.drill.relays import Relays
from pynori.rpc import methods
from pynori.rpc.channel import Channel
from pynori.rpc.messages import ClusterView, GetRequest, PutRequest
from pynori.rpc.schema import Method
from pynori.rpc.status import RpcError
from pynori.runtime.net.address import Address
from tests.ports import free_port
from tests.system.scenarios.scenario import Scenario

CALLERS = 32


class KeyValueScenario(Scenario):
    """A scenario in which node n is called `node<n>`, and the first `founders` nodes are everybody's seeds.

    With `has_relays`, adding a pair of node numbers to `cuts` cuts that direction between them.
    """

    def __init__(self, name: str, quiet: bool = False, founders: int = 3, has_relays: bool = False) -> None:
        super().__init__(name, quiet)
        self.words: dict[int, tuple[str, ...]] = {}  # further options by node; those of the key 0 go to all nodes
        self._relays = Relays()
        self.cuts = self._relays.cuts  # to be changed in place
        self._founders = range(1, founders + 1)
        self._rpc_port, self._relay_port = free_port(), free_port() if has_relays else 0
        self._channels: dict[int, Channel] = {}
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self.loop.run_forever, name="clients", daemon=True)
        self._thread.start()

    def rpc_address(self, node: int) -> str:
        return f"127.0.0.{node}:{self._rpc_port}"

    def serve_command(self, node: int) -> list[str]:
        words = ("--replace-after", "900", "--node-id", f"node{node}", "--rpc-addr", self.rpc_address(node))
        if len(self._founders) > 1 or node > 1:
            words += ("--seed-nodes", ",".join(map(self.rpc_address, self._founders)))
        if self._relay_port:
            words += ("--public-url", f"http://127.0.0.{node}:{self._relay_port}")
            public = Address("http", f"127.0.0.{node}", self._relay_port)
            self.run(self._relays.open(node, public, Address.parse(self.url(node))))
        return [*super().serve_command(node), *words, *self.words.get(0, ()), *self.words.get(node, ())]

    def form(self, *nodes: int) -> bool:
        """Start nodes, and wait until all that run have joined and know of each other."""
        self.start(*nodes)

        def is_formed() -> bool:
            node_lists = [self.shards(node)["Nodes"] for node in self.running]
            known = all(
                sum(entry["State"] == "alive" for entry in entries) == len(node_lists) for entries in node_lists
            )
            return known and all(self.status(node, "/health/quick") == 200 for node in self.running)

        return self.wait(f"nodes {self.running} form a cluster", is_formed, 60)

    def end(self) -> None:
        self.cuts.clear()
        super().end()
        self.run(self._close())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()

    async def _close(self) -> None:
        for connection in (*self._channels.values(), self._relays):
            connection.close()
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    # ---- over HTTP

    def shards(self, node: int) -> dict[str, Any]:
        return self.ask(node, "GET", "/admin/shards")

    def health(self, node: int) -> dict[str, Any]:
        return self.ask(node, "GET", "/health")

    def status(self, node: int, path: str) -> int:
        try:
            with urllib.request.urlopen(self.url(node) + path, timeout=20) as answer:
                return answer.status
        except urllib.error.HTTPError as error:
            return error.code

    def text(self, node: int, path: str) -> str:
        with urllib.request.urlopen(self.url(node) + path, timeout=20) as answer:
            return answer.read().decode()

    def metric(self, node: int, name: str, **labels: str) -> float:
        """The sum of the samples with this name and these labels."""
        families = text_string_to_metric_families(self.text(node, "/metrics"))
        samples = [sample for family in families for sample in family.samples if sample.name == name]
        assert samples, f"there is no metric {name}"
        return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())

    # ---- over gRPC, without routing and retries

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result()

    def channel(self, node: int) -> Channel:
        return self._channels.setdefault(node, Channel(Address("http", f"127.0.0.{node}", self._rpc_port)))

    def call(self, node: int, method: Method[Any, Any], request: Any, timeout_s: float = 30) -> Any:
        """Make one gRPC call to a node and return its response, or raise RpcError."""
        return self.run(self.channel(node).call(method, request, timeout_s))

    def call_all(self, nodes: Collection[int], method: Method[Any, Any], requests: list[Any]) -> list[Any]:
        """Send the requests concurrently, to these nodes in turn. Return the responses in order, or raise RpcError."""
        responses, waiting, order = [None] * len(requests), iter(enumerate(requests)), list(nodes)

        async def caller() -> None:
            for position, request in waiting:
                responses[position] = await self.channel(order[position % len(order)]).call(method, request, 30)

        async def all_callers() -> None:
            await asyncio.gather(*(caller() for _ in range(CALLERS)))

        self.run(all_callers())
        return responses

    def put_all(self, nodes: Collection[int], values: dict[bytes, bytes]) -> None:
        self.call_all(nodes, methods.PUT, [PutRequest(key, value) for key, value in values.items()])

    def get_all(self, nodes: Collection[int], keys: Collection[bytes]) -> dict[bytes, bytes]:
        """Return the values of those keys that exist."""
        responses = self.call_all(nodes, methods.GET, list(map(GetRequest, keys)))
        return {
            key: response.value for key, response in zip(keys, responses, strict=True) if response.version is not None
        }

    def watch_cluster(self, node: int) -> list[ClusterView]:
        """Watch the cluster through a node, and return a list to which each view that it sends is appended."""
        views: list[ClusterView] = []

        async def follow() -> None:
            with contextlib.suppress(RpcError), await self.channel(node).open(methods.WATCH_CLUSTER) as stream:
                stream.send(ClusterView(), is_last=True)
                while (view := await stream.receive()) is not None:
                    views.append(view)

        asyncio.run_coroutine_threadsafe(follow(), self.loop)
        return views

    async def send(self, node: int, request: Request, timeout_s: float) -> Reply | None:
        """Send one attempt of a request for the clients whose histories are checked."""
        return await send(self.channel(node), request, timeout_s)

    # ---- the relays

    def isolate(self, node: int) -> None:
        self.cuts |= {way for other in range(1, 10) for way in ((node, other), (other, node))}


@contextlib.contextmanager
def working(scenario: KeyValueScenario, nodes: Collection[int], seed: int, pause_s: float = 0.01) -> Iterator[Clients]:
    """Run six clients against these nodes during the block, and yield the object that has their history."""
    chance = random.Random(seed)
    clients = Clients(
        lambda request: scenario.send(chance.choice(list(nodes)), request, 1.5), time.monotonic, chance, 12
    )
    running = [asyncio.run_coroutine_threadsafe(clients.work(pause_s), scenario.loop) for _ in range(6)]
    try:
        yield clients
    finally:
        clients.is_stopping = True
        for future in running:
            future.result()
