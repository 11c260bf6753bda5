"""A drill's workload for the key-value service: clients over gRPC, and snapshots that are taken while they run."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from pynori.drill.key_calls import Caller
from pynori.drill.key_clients import Clients, Reply, Request
from pynori.drill.nodes import FAILURES, Nodes
from pynori.drill.service_clients import ServiceClients
from pynori.drill.workload import TIMEOUT_S, Check, Round, Workload
from pynori.errors import OperationFailed
from pynori.rpc import methods
from pynori.rpc.channel import Channel
from pynori.rpc.messages import DeleteRequest, GetRequest, PutRequest, Version
from pynori.rpc.schema import Method
from pynori.rpc.status import RpcError, Status

CLIENTS, KEYS = 4, 12


class Keys(Workload):
    _clients: ServiceClients

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self._channels = {node: Channel(nodes.address(node, 1)) for node in nodes.members}

    def clients(self, round: Round) -> list[Callable[[], None]]:
        random, channels = round.random_for("keys"), list(self._channels.values())
        keys = Clients(lambda request: send(random.choice(channels), request), time.monotonic, random, KEYS)
        caller = Caller(lambda *call: transport(random.choice(channels), *call), time.monotonic, random)
        clients = self._clients = ServiceClients(keys, caller)

        async def work() -> None:
            await asyncio.gather(*(keys.work(0.02) for _ in range(CLIENTS)), *clients.coroutines(0.05))

        def take_snapshots() -> None:
            pauses = round.random_for("snapshots")
            try:
                while not round.stop.wait(pauses.uniform(2, 15)):
                    with contextlib.suppress(*FAILURES):
                        self._snapshot(pauses.choice(self.nodes.members), round)
            finally:
                clients.stop()

        return [lambda: self.nodes.thread.run(work()), take_snapshots]

    def _snapshot(self, node: int, round: Round) -> None:
        """Take a snapshot of all shards through a node, and add its contents to the history as reads."""
        begin, body = time.monotonic(), {"LocalSettings": {"FolderPath": str(self.nodes.folder / "snapshots")}}
        ask = partial(self.nodes.ask, node, timeout_s=TIMEOUT_S)
        operation_id = ask("POST", "/admin/shards/snapshot", body)["OperationId"]
        path = f"/operations/state?id={operation_id}"
        while (state := ask("GET", path))["Status"] == "InProgress" and not round.stop.wait(0.1):
            pass
        if state["Status"] == "Completed":
            file = Path(state["Result"]["File"])
            self._clients.note_snapshot(begin, file)
            file.unlink()

    def checks(self, round: Round) -> Iterator[Check]:
        clients, nodes = self._clients.keys, self.nodes
        moving = nodes.settle(
            lambda: ["some have yet to move"] if nodes.ask(1, "GET", "/admin/shards")["ShardsToMove"] else []
        )
        yield Check("every shard is where it is planned", len(nodes.ask(1, "GET", "/admin/shards")["Shards"]), moving)
        unserved = [
            f"node {node} does not serve {key!r}"
            for node, channel in self._channels.items()
            for key in clients.keys
            if not nodes.thread.run(clients.perform(Request("get", key), partial(send, channel, timeout_s=20)))
        ]
        yield Check("every node serves every key", len(self._channels) * KEYS, unserved)
        yield nodes.thread.run(self._clients.catch_up())
        yield from self._clients.checks()

    def close(self) -> None:
        for channel in self._channels.values():
            self.nodes.thread.loop.call_soon_threadsafe(channel.close)


async def send(channel: Channel, request: Request, timeout_s: float = TIMEOUT_S) -> Reply | None:
    """Send a request once, to one node; return None if it fails. An internal server error raises OperationFailed."""
    key, if_match = request.key, None if request.if_match is None else Version(*request.if_match)
    try:
        if request.kind == "get":
            got = await channel.call(methods.GET, GetRequest(key), timeout_s)
            return Reply("done", got.value, _pair(got.version)) if got.version else Reply("done")
        if request.kind == "put":
            put = await channel.call(
                methods.PUT, PutRequest(key, request.value or b"", 0, request.token, if_match), timeout_s
            )
            return Reply("done", None, _pair(put.version))
        deleted = await channel.call(methods.DELETE, DeleteRequest(key, request.token, if_match), timeout_s)
        return Reply("done", None, _pair(deleted.version)) if deleted.tombstoned else Reply("missed")
    except RpcError as error:
        if error.status == Status.INTERNAL:
            raise OperationFailed(f"a {request.kind} failed within the server: {error}") from error
        return Reply("refused") if error.status == Status.FAILED_PRECONDITION else None


async def transport(
    channel: Channel, method: Method[Any, Any], request: Any, timeout_s: float, take: Callable[[Any], object]
) -> str:
    """Make one call at one node, as a `Transport` does. An internal server error raises OperationFailed."""
    try:
        with await channel.open(method, timeout_s) as stream:
            stream.send(request, is_last=True)
            while (response := await stream.receive()) is not None:
                take(response)
    except RpcError as error:
        if error.status == Status.INTERNAL:
            raise OperationFailed(f"{method.path.decode()} failed within the server: {error}") from error
        return error.code or error.status.name
    return ""


def _pair(version: Version | None) -> tuple[int, int]:
    assert version is not None
    return version.term, version.index
