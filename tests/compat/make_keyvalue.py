"""Makes the golden files of the current format of shards: python -m tests.compat.make_keyvalue. Once for each format.

One node with four shards, as a crash leaves it: a truncated log, a restored shard, deleted and expiring keys,
idempotency keys, and a namespace with a lease and a lock that has a waiter. Beside it are the frames of a short
exchange between three nodes, and parts of exports. Do not make the files of a released version again: nothing else
shows what that version wrote.
"""

import asyncio
import json
import shutil
import tarfile
import tempfile
from pathlib import Path

from pynori_core.keyvalue import shard_of

from pynori.keyvalue.commands import AcquireLock, Transaction, Write
from pynori.keyvalue.parts import OF_NAMESPACES
from pynori.keyvalue.types import ABSENT, HostOptions, Put
from pynori.upgrade.keyvalue import FORMAT
from tests.keyvalue.simulation import Simulation
from tests.keyvalue.test_files import Alone, call

HERE = Path(__file__).resolve().parent / "shards"


async def fill(folder: Path, crashed: Path) -> dict:
    async with Alone(folder, options=HostOptions(log_size_bytes=2_000, log_entries_min=4)) as node:
        keys = node.keys
        await call(keys.put_many, [Put(b"key-%d" % each, b"value %d" % each) for each in range(100)])
        part = asyncio.get_running_loop().create_future()
        export = keys.export(0, part.set_result)
        export.next()
        parts = [await part, None]
        export.cancel()
        while not node.host.counters()["truncations"]:
            await asyncio.sleep(0.05)
        await call(keys.restore, 0, lambda give: give(parts.pop(0)))
        node.disk.lsm.flush()
        await call(keys.delete, b"key-1")
        await call(keys.put, b"expires", b"late", ttl_ms=10**12)
        once = await call(keys.put, b"once", b"first", idempotency_key=b"name")
        await call(keys.put, b"once", b"refused", if_match=ABSENT)
        namespace = await fill_namespace(node)
        page = await call(keys.scan, b"")
        await call(keys.put, b"last", b"its entry is durable, and its effect may not be")
        shutil.copytree(folder, crashed)
    values = {key.decode(): [each.value.decode(), each.term, each.index] for key, each in page.items}
    facts = {"values": values, "once": once.index, "token": page.resume.hex(), "part": part.result().hex()}
    return facts | {"namespace": namespace}


async def fill_namespace(node: Alone) -> dict:
    calls = node.host.namespaces
    lease = (await call(calls.grant_lease, b"shop", 10**12)).number
    puts = [Write(b"leased", b"1", 0, lease), Write(b"timed", b"2", 10**12), Write(b"old/1", b"3")]
    first = await call(calls.transact, Transaction(b"shop", b"name", puts=puts))
    await call(calls.transact, Transaction(b"shop", b"", prefixes=[b"old/"]))
    claims = [AcquireLock(b"shop", b"", b"lock", holder, b"%d" % holder, 10**12, True, False) for holder in (1, 2)]
    token, _ = [(await call(calls.acquire, claim)).number for claim in claims]
    parts = asyncio.Queue()
    export = node.keys.export(shard_of(b"shop", 4), parts.put_nowait)
    part = b""
    while not part.startswith(OF_NAMESPACES):
        export.next()
        part = await parts.get()
    export.cancel()
    return {"lease": lease, "first": first.index, "token": token, "part": part.hex()}


def frames() -> list[list]:
    """What node 3 gets while a shard is created and written."""
    cluster, found = Simulation(1, shards=1), []
    carry = cluster.carry

    def note(source: int, target: int, frame: bytes) -> None:
        found.extend([[source, frame.hex()]] if target == 3 else [])
        carry(source, target, frame)

    cluster.carry = note
    cluster.call(cluster.hosts[2].keys.put, b"key", b"value", ttl_ms=60_000, if_match=ABSENT, idempotency_key=b"name")
    cluster.run(1)
    return found


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uname = member.gname = ""
    member.mtime = 0
    return member


def main() -> None:
    target = HERE / str(FORMAT)
    target.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as folder:
        facts = asyncio.run(fill(Path(folder) / "running", Path(folder) / "kv"))
        with tarfile.open(target / "files.tar.xz", "w:xz") as archive:
            archive.add(Path(folder) / "kv", "kv", filter=anonymous)
    (target / "facts.json").write_text(json.dumps({**facts, "frames": frames()}) + "\n")


if __name__ == "__main__":
    main()
