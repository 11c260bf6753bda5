"""The files, frames, exports and resume tokens that earlier versions of the shards wrote are still understood."""

import asyncio
import json
import tarfile
from pathlib import Path

import pytest

from pynori.errors import InvalidArgument
from pynori.keyvalue.commands import Condition, Transaction, Write
from pynori.keyvalue.exports import items_of
from pynori.keyvalue.parts import namespace_items_of
from pynori.keyvalue.tokens import Tokens
from pynori.upgrade.keyvalue import FORMAT
from tests.compat.make_keyvalue import HERE
from tests.keyvalue.simulation import Simulation
from tests.keyvalue.test_files import Alone, call

FORMATS = range(1, FORMAT + 1)


@pytest.mark.parametrize("form", FORMATS)
def test_files(form: int, tmp_path: Path) -> None:
    facts = json.loads((HERE / str(form) / "facts.json").read_text())
    with tarfile.open(HERE / str(form) / "files.tar.xz") as archive:
        archive.extractall(tmp_path)

    async def run() -> None:
        async with Alone(tmp_path / "kv") as node:
            page = await call(node.keys.scan, b"")
            values = {key.decode(): [each.value.decode(), each.term, each.index] for key, each in page.items}
            assert values.pop("last") and values == facts["values"]
            assert 0 < dict(page.items)[b"expires"].ttl_ms <= 10**12
            assert (await call(node.keys.put, b"once", b"first", idempotency_key=b"name")).index == facts["once"]
            if form >= 3:
                reused = await call(node.keys.put, b"once", b"second", idempotency_key=b"name")
                assert isinstance(reused, InvalidArgument)
            deliveries = asyncio.Queue()
            node.keys.watch(b"", deliveries.put_nowait, is_prefix=True, resume=bytes.fromhex(facts["token"]))
            assert await deliveries.get() == [] and [each.key for each in await deliveries.get()] == [b"last"]

    asyncio.run(run())
    assert all(value == b"value " + key[4:] for key, value, *_ in items_of(bytes.fromhex(facts["part"])))


def test_the_namespaces_of_format_2(tmp_path: Path) -> None:
    facts = json.loads((HERE / "2" / "facts.json").read_text())["namespace"]
    with tarfile.open(HERE / "2" / "files.tar.xz") as archive:
        archive.extractall(tmp_path)

    async def run() -> None:
        async with Alone(tmp_path / "kv") as node:
            calls, deliveries = node.host.namespaces, asyncio.Queue()
            calls.watch(b"shop", b"", deliveries.put_nowait, is_prefix=True, after_index=facts["first"] - 1)
            assert await deliveries.get() == []
            events = [(event.key, event.value) for event in await deliveries.get()]
            assert events == [(b"leased", b"1"), (b"timed", b"2"), (b"old/1", b"3"), (b"old/1", None), (b"lock", b"1")]
            repeated = Transaction(b"shop", b"name", puts=[Write(key, b"") for key in (b"leased", b"timed", b"old/1")])
            assert (await call(calls.transact, repeated)).index == facts["first"]
            guard = Condition(b"lock", lock_token=facts["token"])
            assert (await call(calls.transact, Transaction(b"shop", b"", [guard], deletes=[b"lock"]))).number == 1
            await call(calls.revoke_lease, b"shop", facts["lease"])
            page = await call(calls.scan, b"shop", b"")
            assert {key: result.value for key, result in page.items} == {b"lock": b"2", b"timed": b"2"}

    asyncio.run(run())
    lease, *keys = namespace_items_of(bytes.fromhex(facts["part"]))
    assert (lease.lease, lease.ttl_ms) == (facts["lease"], 10**12)
    assert [(item.key, item.lease) for item in keys] == [(b"leased", lease.lease), (b"lock", 0), (b"timed", 0)]


def test_a_token_of_format_3() -> None:
    tokens, golden = Tokens(), bytes.fromhex((HERE / "token-3.hex").read_text())
    tokens.identify("5d0c1f4e-8a53-4c6b-9d27-3b1e7f0a6c92")
    positions = {3: 7, 900: 300}
    assert tokens.encode_for(range(1_024), positions) == golden
    assert tokens.decode(golden, range(1_024), 1_024) == positions


def test_a_token_of_format_2() -> None:
    tokens, golden = Tokens(), bytes.fromhex((HERE / "token-2.hex").read_text())
    tokens.identify("5d0c1f4e-8a53-4c6b-9d27-3b1e7f0a6c92")
    assert tokens.encode(3, [7, 300]) == golden and tokens.decode(golden, range(3, 5), 8) == {3: 7, 4: 300}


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
