"""A whole node of `tests/robustness/simulation` with the key-value service, whose shards are on a disk in memory."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

from pynori.drill.key_clients import Reply, Request
from pynori.errors import PreconditionFailed, PynoriError
from pynori.keyvalue.memory_disk import MemoryDisk
from pynori.keyvalue.types import HostOptions
from pynori.runtime.system.rand import SeededRand
from tests.robustness.simulation import storage
from tests.robustness.simulation.node import Node

ALL_BATCHES = 2**31


class _Disk(MemoryDisk):
    """It numbers its syncs, as LsmDisk does."""

    round_number = 0

    def listen(self, synced: Any) -> None:
        def count(error: Any) -> None:
            self.round_number += 1
            self.on_durable(self.round_number)
            synced(error)

        super().listen(count)

    def sync(self) -> None:
        self.batch.put(0, b"sync", b"%d" % (self.round_number + 1))
        self.write()
        super().sync()

    async def close(self) -> None:
        pass


class _Storage(storage.Storage):
    """Crashes and copies also hit the disks of the shards."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.shard_disks: dict[str, MemoryDisk] = {}  # by the name of the folder
        self._copied: dict[Path, dict[str, MemoryDisk]] = {}

    def open(self, folder: Path) -> MemoryDisk:
        """Return the disk for a folder of shards, with the content that an earlier process has left there."""
        disk, earlier = _Disk(self.threads.loop, self.delay), self.shard_disks.get(folder.name)
        if earlier is not None and folder.exists():
            left = earlier.crash(ALL_BATCHES)
            disk.stores, disk._durable = left.stores, left._durable
            disk.round_number = int(disk.get(0, b"sync") or 0)
        folder.mkdir(exist_ok=True)
        self.shard_disks[folder.name] = disk
        return disk

    def _images(self) -> dict[str, MemoryDisk]:
        """Return each shard disk as a crash leaves it, with up to three of its unsynced batches."""
        return {name: disk.crash(self._chance.choice((0, 0, 1, 3))) for name, disk in self.shard_disks.items()}

    def crash(self, under_way: Any, lost_power: bool) -> None:
        super().crash(under_way, lost_power)
        self.shard_disks = self._images()

    def copy(self) -> storage.Copy:
        files_copy = super().copy()
        self._copied[files_copy.folder] = self._images()
        return files_copy

    def put_back(self, copy: storage.Copy, kind: str) -> None:
        self.shard_disks = self._copied.pop(copy.folder)
        super().put_back(copy, kind)


class KeyValueNode(Node):
    """A simulated node with the key-value service turned on. Clients call it through `take`, without gRPC."""

    def __init__(self, name: str, *arguments: Any, **settings: Any) -> None:
        with mock.patch("tests.robustness.simulation.node.Storage", _Storage):
            super().__init__(name, *arguments)
        self._settings = replace(self._settings, node_id=name, rpc_addr=f"tcp://{name}:6000", **settings)

    async def _start(self, rand: SeededRand) -> None:
        await super()._start(rand)
        if self.server is not None:
            await self.server.kv.announce(f"{self.name}:6000")

    @property
    def serves(self) -> bool:
        return self.server is not None and self.server.kv._serves.is_set()

    @property
    def host(self) -> Any:
        return self.server.kv.hosting().host

    def take(self, request: Request, timeout_ms: float, reply: Any, stale: bool = False) -> None:
        """Perform a client's request as the gRPC handlers would.

        `reply` gets a Reply, or None if the outcome is unknown.
        """
        if not self.serves:
            reply(None)
            return
        store, token = self.server.kv.store, request.token.encode()

        def done(result: Any) -> None:
            if isinstance(result, PynoriError):
                reply(Reply("refused") if isinstance(result, PreconditionFailed) else None)
            elif result.found:
                reply(Reply("done", result.value if request.kind == "get" else None, (result.term, result.index)))
            else:
                reply(Reply("done" if request.kind == "get" else "missed"))

        if request.kind == "get":
            store.get(request.key, done, timeout_ms, stale)
        elif request.kind == "put":
            store.put(request.key, request.value, done, timeout_ms, 0, request.if_match, token)
        else:
            store.delete(request.key, done, timeout_ms, request.if_match, token)


class _Disks:
    """In place of LsmDisk."""

    @staticmethod
    def open(folder: Path, key: object, **options: int) -> MemoryDisk:
        return storage._place(str(folder))[0].open(folder)


@contextmanager
def simulated_shards(chance: random.Random) -> Iterator[None]:
    """Put the shards on simulated disks during the block.

    In half of the runs the Raft logs are short, so that replicas which were away need snapshots.
    """
    options = {"log_size_bytes": 2_000, "log_entries_min": 4} if chance.random() < 0.5 else {}
    with (
        storage.simulated_engine(),
        mock.patch("pynori.server.keyvalue.files.LsmDisk", _Disks),
        mock.patch("pynori.server.keyvalue.recovery.HighWater", storage._HighWater),
        mock.patch("pynori.server.keyvalue.hosting.HostOptions", lambda **given: HostOptions(**given | options)),
    ):
        yield
