"""Server processes with the key-value service, which find each other by their seeds.

Nodes reach each other through relays in this process, so a cut needs no rights: a relay holds the bytes of one
direction back, as a network does that drops packets. Clients reach the nodes directly.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import threading
import urllib.request
from collections.abc import Collection, Coroutine
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from pynori.rpc import methods
from pynori.rpc.channel import Channel
from pynori.rpc.messages import ClusterView, DeleteRequest, GetRequest, PutRequest, Version
from pynori.rpc.schema import Method
from pynori.rpc.status import RpcError, Status
from pynori.runtime.net.address import Address
from tests.kv_service.clients import Reply, Request
from tests.walk.stage import Stage, free_port

CALLERS = 32
_CALLER = re.compile(rb'Pynori-Hello: .*"url": "http://127\.0\.0\.(\d+):')


class KeyValueStage(Stage):
    """Node n is called `node<n>`, and has the first nodes, so many `founders`, as its seeds."""

    def __init__(self, name: str, quiet: bool = False, founders: int = 3, has_relays: bool = False) -> None:
        super().__init__(name, quiet)
        self.words: dict[int, tuple[str, ...]] = {}  # further settings by node; 0: for all
        self.cuts: set[tuple[int, int]] = set()  # from which node nothing comes to which
        self._founders = range(1, founders + 1)
        self._rpc_port, self._relay_port = free_port(), free_port() if has_relays else 0
        self._relays: dict[int, asyncio.Server] = {}
        self._channels: dict[int, Channel] = {}
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self.loop.run_forever, name="clients", daemon=True)
        self._thread.start()

    def rpc_address(self, node: int) -> str:
        return f"127.0.0.{node}:{self._rpc_port}"

    def line(self, node: int) -> list[str]:
        words = ("--replace-after", "900", "--node-id", f"node{node}", "--rpc-addr", self.rpc_address(node))
        if len(self._founders) > 1 or node > 1:
            words += ("--seed-nodes", ",".join(map(self.rpc_address, self._founders)))
        if self._relay_port:
            words += ("--public-url", f"http://127.0.0.{node}:{self._relay_port}")
            if node not in self._relays:
                self._relays[node] = self.run(self._listen(node))
        return [*super().line(node), *words, *self.words.get(0, ()), *self.words.get(node, ())]

    def form(self, *nodes: int) -> bool:
        """Start nodes, and wait until all that run have joined and know of each other."""
        self.start(*nodes)

        def is_formed() -> bool:
            found = [self.shards(node)["Nodes"] for node in self.running]
            known = all(sum(each["State"] == "alive" for each in some) == len(found) for some in found)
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
        for each in (*self._channels.values(), *self._relays.values()):
            each.close()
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
        """Raises: RpcError."""
        return self.run(self.channel(node).call(method, request, timeout_s))

    def call_all(self, nodes: Collection[int], method: Method[Any, Any], requests: list[Any]) -> list[Any]:
        """The responses, from these nodes in turn. Raises: RpcError."""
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
        """The keys that exist."""
        found = self.call_all(nodes, methods.GET, list(map(GetRequest, keys)))
        return {key: each.value for key, each in zip(keys, found, strict=True) if each.version is not None}

    def watch_cluster(self, node: int) -> list[ClusterView]:
        """A list that grows by each view which the node sends."""
        views: list[ClusterView] = []

        async def follow() -> None:
            with contextlib.suppress(RpcError), await self.channel(node).open(methods.WATCH_CLUSTER) as stream:
                stream.send(ClusterView(), is_last=True)
                while (view := await stream.receive()) is not None:
                    views.append(view)

        asyncio.run_coroutine_threadsafe(follow(), self.loop)
        return views

    async def send(self, node: int, request: Request, timeout_s: float) -> Reply | None:
        """One try of the clients whose histories are checked."""
        call, key = self.channel(node).call, request.key
        if_match = request.if_match and Version(*request.if_match)
        try:
            if request.kind == "get":
                got = await call(methods.GET, GetRequest(key), timeout_s)
                return Reply("done", got.value, _pair(got.version)) if got.version else Reply("done")
            if request.kind == "put":
                put = await call(methods.PUT, PutRequest(key, request.value, 0, request.token, if_match), timeout_s)
                return Reply("done", None, _pair(put.version))
            deleted = await call(methods.DELETE, DeleteRequest(key, request.token, if_match), timeout_s)
            return Reply("done", None, _pair(deleted.version)) if deleted.tombstoned else Reply("missed")
        except RpcError as error:
            assert error.status != Status.INTERNAL, error
            return Reply("refused") if error.status == Status.FAILED_PRECONDITION else None

    # ---- the relays

    def isolate(self, node: int) -> None:
        self.cuts |= {way for other in range(1, 10) for way in ((node, other), (other, node))}

    async def _listen(self, node: int) -> asyncio.Server:
        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError, EOFError, asyncio.CancelledError), contextlib.closing(writer):
                head = await reader.readuntil(b"\r\n\r\n")
                caller = int(found[1]) if (found := _CALLER.search(head)) else 0
                await self._passes(caller, node)
                address = Address.parse(self.url(node))
                far_reader, far_writer = await asyncio.open_connection(address.host, address.port)
                far_writer.write(head)
                await asyncio.gather(
                    self._pump(reader, far_writer, caller, node), self._pump(far_reader, writer, node, caller)
                )

        return await asyncio.start_server(relay, f"127.0.0.{node}", self._relay_port)

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, target: int) -> None:
        with contextlib.closing(writer):
            with contextlib.suppress(OSError):
                while data := await reader.read(2**18):
                    await self._passes(source, target)
                    writer.write(data)
                    await writer.drain()
            await self._passes(source, target)

    async def _passes(self, source: int, target: int) -> None:
        while (source, target) in self.cuts:
            await asyncio.sleep(0.05)


def _pair(version: Version) -> tuple[int, int]:
    return version.term, version.index
