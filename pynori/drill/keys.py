"""A drill's workload for the key-value service: clients over gRPC, and snapshots that are taken while they run."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from pynori.backup.destinations import Folder
from pynori.drill.key_clients import Clients, Reply, Request
from pynori.drill.key_history import violations
from pynori.drill.nodes import FAILURES, Nodes
from pynori.drill.workload import TIMEOUT_S, Check, Round, Workload
from pynori.errors import OperationFailed
from pynori.rpc import methods
from pynori.rpc.channel import Channel
from pynori.rpc.messages import DeleteRequest, GetRequest, PutRequest, Version
from pynori.rpc.status import RpcError, Status
from pynori.server.kv.snapshot_files import Reader
from pynori.shards.exports import items_of

CLIENTS, KEYS = 4, 12


class Keys(Workload):
    _clients: Clients

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self._channels = {node: Channel(nodes.address(node, 1)) for node in nodes.members}

    def clients(self, round: Round) -> list[Callable[[], None]]:
        random, channels = round.random_for("keys"), list(self._channels.values())
        clients = self._clients = Clients(
            lambda request: send(random.choice(channels), request), time.monotonic, random, KEYS
        )

        async def work() -> None:
            await asyncio.gather(*(clients.work(0.02) for _ in range(CLIENTS)))

        def take_snapshots() -> None:
            pauses = round.random_for("snapshots")
            try:
                while not round.stop.wait(pauses.uniform(2, 15)):
                    with contextlib.suppress(*FAILURES):
                        self._snapshot(pauses.choice(self.nodes.members), round)
            finally:
                clients.is_stopping = True

        return [lambda: self.nodes.thread.run(work()), take_snapshots]

    def _snapshot(self, node: int, round: Round) -> None:
        """Take a snapshot of all shards through a node, and add its contents to the history as reads."""
        begin, body = time.monotonic(), {"LocalSettings": {"FolderPath": str(self.nodes.folder / "snapshots")}}
        ask = partial(self.nodes.ask, node, timeout_s=TIMEOUT_S)
        path = f"/operations/state?id={ask('POST', '/admin/shards/snapshot', body)['OperationId']}"
        while (state := ask("GET", path))["Status"] == "InProgress" and not round.stop.wait(0.1):
            pass
        if state["Status"] == "Completed":
            self._clients.note_snapshot(begin, contents_of(file := Path(state["Result"]["File"])))
            file.unlink()

    def checks(self, round: Round) -> Iterator[Check]:
        clients, nodes = self._clients, self.nodes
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
        yield Check("operations and snapshots are linearizable", len(clients.history), violations(clients.history))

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


def _pair(version: Version | None) -> tuple[int, int]:
    assert version is not None
    return version.term, version.index


def contents_of(path: Path) -> dict[bytes, tuple[bytes, int]]:
    """The value and the index of its version in a snapshot file, by key."""
    with contextlib.closing(Reader(Folder(path.parent), path.name)) as reader:
        reader.begin(())
        return {key: (value, index) for _, part in reader.parts() for key, value, _, index, _ in items_of(part)}
