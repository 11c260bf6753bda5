"""A host on real files: restarts, encryption, and the files of another node."""

import asyncio
import logging
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from pynori_core.base import Busy

from pynori.errors import CannotStart
from pynori.keyvalue.disk import LsmDisk
from pynori.keyvalue.host import Host
from pynori.keyvalue.reforming import end_old_groups
from pynori.keyvalue.replicas import Record
from pynori.keyvalue.types import HostOptions, Placement, Put
from pynori.runtime.system.rand import SystemRand
from pynori.security.keys import Key
from tests.waiting import until


class Alone:
    """A node without peers, as a context manager."""

    def __init__(self, directory: Path, key=None, node_id: int = 1, options=None) -> None:
        self.disk, self.node_id = LsmDisk.open(directory, key), node_id
        self.options = options

    def send(self, node_id: int, frame: bytes) -> None:
        raise AssertionError("nobody is there")

    async def __aenter__(self) -> Alone:
        replicas = [(self.node_id,)] * 4
        placement = Placement(replicas, replicas, frozenset({self.node_id}))
        try:
            self.host = Host(
                self.node_id,
                placement,
                self.disk,
                self,
                asyncio.get_running_loop(),
                SystemRand(),
                lambda: 0,
                self.options,
            )
        except CannotStart:
            await self.disk.close()
            raise
        self.keys = self.host.keys
        return self

    async def __aexit__(self, *exception) -> None:
        self.host.close()
        await self.disk.close()


async def call(method, *arguments, **options):
    future = asyncio.get_running_loop().create_future()
    method(*arguments, future.set_result, **options)
    return await future


@pytest.mark.parametrize("encrypted_from", ["never", "the first start", "the second start"])
def test_keys_survive_a_restart(tmp_path: Path, encrypted_from: str) -> None:
    """Also after a flush; with a key, no file shows them."""
    is_encrypted = encrypted_from != "never"
    key = Key.generate() if is_encrypted else None
    values = {b"key-%d" % each: b"a secret value %d" % each for each in range(300)}

    async def run() -> None:
        async with Alone(tmp_path / "kv", key if encrypted_from == "the first start" else None) as node:
            written = await call(node.keys.put_many, [Put(*each) for each in values.items()])
            node.disk.lsm.flush()
            await call(node.keys.delete, b"key-0")
            rounds = node.disk.round_number
        async with Alone(tmp_path / "kv", key) as node:
            assert node.disk.round_number == rounds > 0
            assert [each.is_open for each in node.host.status()] == [False] * 4
            read = await call(node.keys.get_many, list(values))
            assert [(each.value, each.index) for each in read] == [
                (b"", 0),
                *((value, each.index) for value, each in list(zip(values.values(), written, strict=True))[1:]),
            ]
            assert len((await call(node.keys.scan, b"key-1")).items) == 111
        with pytest.raises(CannotStart, match="another node"):
            async with Alone(tmp_path / "kv", key, node_id=2):
                pass

    asyncio.run(run())
    files = [each.read_bytes() for each in tmp_path.rglob("*") if each.is_file()]
    assert any(b"secret value" in each for each in files) != is_encrypted


def test_a_key_that_is_not_in_memory_is_read_in_a_thread(tmp_path: Path) -> None:
    async def run() -> None:
        async with Alone(tmp_path / "kv") as node:
            await call(node.keys.put, b"k", b"v", ttl_ms=60_000)
            asked = []

            def busy(store: int, key: bytes) -> None:
                asked.append(key)
                raise Busy("the block is on disk")

            node.disk.peek = busy
            assert (await call(node.keys.get, b"k")).value == b"v" and len(asked) == 1

    asyncio.run(run())


def test_a_snapshot_replaces_real_stores(tmp_path: Path) -> None:
    """A replica that has missed the truncated log gets the state, loses what was deleted, and keeps both."""

    async def run() -> None:
        loop, hosts, disks = asyncio.get_running_loop(), {}, {}
        placement = Placement([(1, 2, 3)], [(1, 2, 3)], frozenset({1, 2, 3}))

        def start(node_id: int) -> None:
            def arrive(target: int, frame: bytes) -> None:
                if target in hosts:
                    hosts[target].receive(node_id, frame)

            network = SimpleNamespace(send=lambda target, frame: loop.call_soon(arrive, target, frame))
            disks[node_id] = disk = LsmDisk.open(tmp_path / str(node_id))
            options = HostOptions(log_size_bytes=10_000)
            hosts[node_id] = Host(node_id, placement, disk, network, loop, SystemRand(), lambda: 0, options)

        async def stop(node_id: int) -> None:
            hosts.pop(node_id).close()
            await disks[node_id].close()

        for node_id in (1, 2, 3):
            start(node_id)
        await call(hosts[1].keys.put, b"deleted", b"v")
        await until(lambda: any(each.applied > 1 for each in hosts[3].status()))
        await stop(3)
        await call(hosts[1].keys.delete, b"deleted")
        await call(hosts[1].keys.put_many, [Put(b"k%04d" % each, bytes(1_000)) for each in range(1_000)])
        await until(lambda: all(host.engine.group(0).before > 900 for host in hosts.values()))
        start(3)
        await until(lambda: hosts[3].counters()["snapshots_received"])
        for node_id in (1, 2, 3):
            await stop(node_id)
        start(3)
        page = await call(hosts[3].keys.scan, b"", stale=True, limit=2_000)
        assert [key for key, _ in page.items] == [b"k%04d" % each for each in range(1_000)]
        await stop(3)

    asyncio.run(run())


def test_only_a_revived_shard_without_a_replica_is_logged_as_empty(caplog: pytest.LogCaptureFixture) -> None:
    """Both were moving to this node when their last voter was lost, and shard 0 had arrived."""
    disk = LsmDisk.open(None)
    disk.batch.put(0, b"r\0\0", msgspec.msgpack.encode(Record(3, 0, 0, 9, 3, [2], [1])))
    disk.write()
    with caplog.at_level(logging.WARNING, "pynori"):
        end_old_groups(disk, 1, {0: (1_000, [1]), 1: (1_000, [1])})
    asyncio.run(disk.close())
    assert [message.rpartition(": ")[2] for message in caplog.messages] == ["[1]"]
