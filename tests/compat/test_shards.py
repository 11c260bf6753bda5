"""The files, frames, exports and resume tokens that earlier versions of the shards wrote are still understood."""

import asyncio
import json
import tarfile
from pathlib import Path

import pytest

from pynori.shards.exports import items_of
from pynori.shards.replicas import FORMAT
from tests.compat.make_shards import HERE
from tests.shards.simulation import Simulation
from tests.shards.test_files import Alone, call

FORMATS = range(1, FORMAT + 1)


@pytest.mark.parametrize("form", FORMATS)
def test_files(form: int, tmp_path: Path) -> None:
    facts = json.loads((HERE / str(form) / "facts.json").read_text())
    with tarfile.open(HERE / str(form) / "files.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")

    async def run() -> None:
        async with Alone(tmp_path / "kv") as node:
            page = await call(node.keys.scan, b"")
            values = {key.decode(): [each.value.decode(), each.term, each.index] for key, each in page.items}
            assert values.pop("last") and values == facts["values"]
            assert 0 < dict(page.items)[b"expires"].ttl_ms <= 10**12
            assert (await call(node.keys.put, b"once", b"second", idempotency_key=b"name")).index == facts["once"]
            deliveries = asyncio.Queue()
            node.keys.watch(b"", deliveries.put_nowait, is_prefix=True, resume=bytes.fromhex(facts["token"]))
            assert await deliveries.get() == [] and [each.key for each in await deliveries.get()] == [b"last"]

    asyncio.run(run())
    assert all(value == b"value " + key[4:] for key, value, *_ in items_of(bytes.fromhex(facts["part"])))


@pytest.mark.parametrize("form", FORMATS)
def test_frames(form: int) -> None:
    cluster = Simulation(2, shards=1)
    cluster.kill(1, is_noticed=False)
    cluster.kill(2, is_noticed=False)
    for source, frame in json.loads((HERE / str(form) / "facts.json").read_text())["frames"]:
        cluster.hosts[3].receive(source, bytes.fromhex(frame))
        cluster.run(0.01)
    result = cluster.call(cluster.hosts[3].keys.get, b"key", stale=True)
    assert (result.value, result.term, result.index) == (b"value", 1, 2) and 59_000 < result.ttl_ms <= 60_000
