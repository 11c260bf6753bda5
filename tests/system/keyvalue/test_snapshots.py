"""Snapshots of shards restore to the same cluster or another one, and schedules keep taking them."""

import hashlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from pynori_core.rpc import shard_of

from pynori import limits
from pynori.errors import LeaseLost, ShardDoesNotExist
from pynori.keyvalue.commands import Transaction, Write
from pynori.security.keys import Key
from tests.encrypted import KEY, files_with
from tests.system.keyvalue.in_process import KEYS, Cluster, Node, outcome_of, run
from tests.system.scenarios.scenario import Refused
from tests.waiting import until

GOLDEN = Path(__file__).parents[2] / "compat" / "shard_snapshots"  # made by `take_golden`
LARGE = {b"large-%d" % number: hashlib.shake_128(b"%d" % number).digest(2**20) for number in range(24)}
NAMESPACES = (b"shop", b"mail")
TTL_MS = 10**12


def at(folder: Path) -> dict[str, Any]:
    """Return the fields of a request that name a folder for snapshots."""
    return {"LocalSettings": {"FolderPath": str(folder)}}


def with_key(key: Key) -> dict[str, Any]:
    return {"BackupEncryptionSettings": {"Key": key.text()}}


async def call(function: Callable[..., object], *arguments: Any) -> Any:
    return await outcome_of(lambda done: function(*arguments, done))


async def fill_namespaces(node: Node) -> None:
    """Give each namespace a plain key, one with a TTL, and two of a lease whose id is their value."""
    calls = (await node.kv.wait_for_host(30_000)).namespaces
    for name in NAMESPACES:
        lease = (await call(calls.grant_lease, name, TTL_MS)).number
        leased = [Write(key, b"%d" % lease, lease=lease) for key in (b"leased/1", b"leased/2")]
        puts = [Write(b"plain", name), Write(b"timed", name, TTL_MS), *leased]
        await call(calls.transact, Transaction(name, b"", puts=puts))


async def check_namespaces(node: Node) -> None:
    """Check that a node has what `fill_namespaces` wrote, and that each lease still holds its keys."""
    calls = (await node.kv.wait_for_host(30_000)).namespaces
    assert [name for name, _ in (await call(calls.names)).items] == sorted(NAMESPACES)
    for name in NAMESPACES:
        results = dict((await call(calls.scan, name, b"")).items)
        assert list(results) == [b"leased/1", b"leased/2", b"plain", b"timed"]
        assert [TTL_MS / 2 < result.ttl_ms <= TTL_MS for result in results.values()] == [True, True, False, True]
        lease = int(results[b"leased/1"].value)
        assert (await call(calls.renew_lease, name, lease)).number == TTL_MS
        await call(calls.revoke_lease, name, lease)
        page = await call(calls.scan, name, b"")
        assert {key: result.value for key, result in page.items} == {b"plain": name, b"timed": name}
        with pytest.raises(LeaseLost):
            await call(calls.renew_lease, name, lease)


def test_namespaces_and_leases_restore_on_a_new_cluster(tmp_path: Path) -> None:
    """The new cluster has not used namespaces before, and each of its nodes must be able to apply them."""

    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        await node.put(KEYS)
        await fill_namespaces(node)
        await node.operate("snapshot", **at(tmp_path / "all"))
        a, b = await cluster.of(2)
        await a.operate("restore", **at(tmp_path / "all"))
        assert await b.get(KEYS) == KEYS
        await check_namespaces(b)

    run(tmp_path, steps)


def test_a_restore_brings_back_the_keys_of_the_snapshot_and_no_others(tmp_path: Path) -> None:
    """On the same cluster, and on a new one with other nodes. Shards of several parts and TTLs come along."""

    async def steps(cluster: Cluster) -> None:
        a, b = await cluster.of(2)
        kept = {key: value for key, value in (KEYS | LARGE).items() if shard_of(key, 16) != 3}
        await a.put(kept)
        await a.put({b"lease": b""}, ttl_ms=3_600_000)
        snapshot = await b.operate("snapshot", **at(tmp_path / "all"))
        listed = await a.ask("POST", "/admin/shards/snapshots", at(tmp_path / "all"))
        assert [(entry["Name"], entry["SizeBytes"]) for entry in listed["Snapshots"]] == [
            (Path(snapshot["File"]).name, snapshot["SizeBytes"])
        ]
        await a.put(dict.fromkeys(KEYS, b"later"))
        with pytest.raises(Refused, match=r"409: shard 0 has keys.*--replace"):
            await a.operate("restore", **at(tmp_path / "all"))
        await a.operate("restore", Shard=7, Replace=True, **at(tmp_path / "all"))
        assert await b.get(KEYS) == {key: KEYS[key] if shard_of(key, 16) == 7 else b"later" for key in KEYS}
        await a.operate("restore", Replace=True, **at(tmp_path / "all"))
        fresh = await cluster.add()
        await fresh.operate("restore", Name=Path(snapshot["File"]).name, **at(tmp_path / "all"))
        for node in (b, fresh):
            assert await node.get(KEYS | LARGE) == kept
            lease = await outcome_of(lambda done, node=node: node.kv.store.get(b"lease", done))
            assert 3_000_000 < lease.ttl_ms <= 3_600_000

    run(tmp_path, steps)


def test_a_restore_that_cannot_succeed_changes_nothing(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        node, folder = await cluster.add(), tmp_path / "snapshots"
        await node.put(KEYS)
        file = Path((await node.operate("snapshot", **at(folder)))["File"])
        one = Path((await node.operate("snapshot", Shard=1, **at(folder), **with_key(KEY)))["File"])
        other = await cluster.add(total_shards=8)
        with pytest.raises(Refused, match=r"KeyValue\.TotalShards=16"):
            await other.operate("restore", **at(folder))
        await node.put(later := dict.fromkeys(KEYS, b"later"))
        whole = file.read_bytes()
        late = len(whole) * 2 // 3
        (folder / "flipped").write_bytes(whole[:late] + bytes([whole[late] ^ 1]) + whole[late + 1 :])
        (folder / "short").write_bytes(whole[:-20])
        for body, reason in (
            ({"Name": "flipped"}, "is damaged"),
            ({"Name": "short"}, "is truncated"),
            ({"Name": "../snapshots/short"}, "there is no"),
            ({"Name": one.name}, "a key that was not given"),
            ({"Name": one.name, **with_key(Key.generate())}, "another key"),
            ({"Name": one.name, "Shard": 2, **with_key(KEY)}, "does not hold shard 2"),
            (at(tmp_path / "empty"), "there is no snapshot of all shards"),
            (at(node.directory / "System"), "in the data directory"),
        ):
            with pytest.raises(Refused, match=reason):
                await node.operate("restore", Replace=True, **{**at(folder), **body})
        assert await node.get(KEYS) == later

    run(tmp_path, steps)


def test_the_admin_calls_use_the_default_folder(tmp_path: Path, certificates) -> None:
    """It keeps the last few snapshots of a shard. With a master key, neither shards nor snapshots are readable."""
    (tmp_path / "master.key").write_text(KEY.text())

    async def steps(cluster: Cluster) -> None:
        node = await cluster.add(master_key_path=tmp_path / "master.key", **certificates.settings)
        key, secret = b"secret", hashlib.sha256().digest()
        await node.put({key: secret})
        paths = [(await node.kv.snapshot_shard(shard_of(key, 16), "")).snapshot for _ in range(5)]
        assert (
            sorted(map(str, (node.directory / "KeyValueSnapshots").iterdir())) == paths[-limits.SHARD_SNAPSHOTS_KEPT :]
        )
        for source in ("", paths[-2], Path(paths[-2]).name):
            await node.put({key: b"later"})
            assert (await node.kv.restore_shard(shard_of(key, 16), source)).snapshot in paths[-2:]
            assert await node.get([key]) == {key: secret}
        with pytest.raises(ShardDoesNotExist):
            await node.kv.snapshot_shard(16, "")
        await cluster.stop(node)
        assert files_with(node.directory, secret) == []
        await cluster.start(node)
        assert await node.get([key]) == {key: secret}

    run(tmp_path, steps)


def test_a_bucket_holds_an_encrypted_snapshot(tmp_path: Path, s3_settings: dict[str, Any]) -> None:
    async def steps(cluster: Cluster) -> None:
        node, fresh = await cluster.add(), await cluster.add()
        await node.put(KEYS)
        await node.operate("snapshot", S3Settings=s3_settings, **with_key(KEY))
        await fresh.operate("restore", S3Settings=s3_settings, **with_key(KEY))
        assert await fresh.get(KEYS) == KEYS

    run(tmp_path, steps)


def test_a_server_wide_backup_covers_the_keys(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        [node] = await cluster.of(1)
        task = {"Name": "all", "FullBackupFrequency": "* * * * * *", **at(tmp_path / "backups")}
        await node.ask("PUT", "/admin/configuration/server-wide/backup", task)
        await node.put(KEYS)
        await until(lambda: any(shape.get("LastFiles") for shape in node.kv.schedules.shapes()))
        [file] = map(Path, node.kv.schedules.shapes()[0]["LastFiles"])
        assert file.parent == tmp_path / "backups" / "@key-value" and file.stat().st_size
        await node.ask("PUT", "/admin/configuration/server-wide/backup", task | {"ExcludedDatabases": ["@key-value"]})
        assert node.kv.schedules.shapes() == []

    run(tmp_path, steps)


def test_a_schedule_moves_on_when_its_node_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a failed run, and when the node is down. Retention leaves other files alone."""
    monkeypatch.setattr(limits, "SHARD_SNAPSHOT_RETRY_MS", 100)

    async def steps(cluster: Cluster) -> None:
        a, b, c = await cluster.of(3)
        folder = tmp_path / "snapshots"
        await a.put(KEYS)
        by_hand = Path((await a.operate("snapshot", **at(folder)))["File"])
        task = {"FullBackupFrequency": "* * * * * *", "RetentionPolicy": {"MinimumBackupCountToKeep": 2}}
        (tmp_path / "file").touch()
        await a.ask("PUT", "/admin/shards/schedules", {**task, **at(tmp_path / "file"), "MentorNode": "n2"})

        def status() -> dict[str, Any]:
            return a.kv.schedules.shapes()[0]

        for name in ("n2", "n3"):
            await until(lambda name=name: f"on node {name}: " in a.problems().get("snapshots/Snapshot", ""))
        await a.ask("PUT", "/admin/shards/schedules", {**task, **at(folder), **with_key(KEY), "MentorNode": "n3"})
        await until(lambda: status().get("LastNode") == "n3")
        assert KEY.text() not in str(await b.ask("GET", "/admin/shards/schedules")) and status()["IsEncrypted"]
        first = Path(status()["LastFiles"][0])
        await cluster.stop(c)
        await until(lambda: status()["LastNode"] != "n3" and not first.exists() and len(list(folder.iterdir())) == 3)
        assert by_hand.exists() and "snapshots/Snapshot" not in a.problems()
        await b.ask("DELETE", "/admin/shards/schedules?name=Snapshot")
        for body, reason in (
            (task, "must have a destination"),
            ({**task, **at(folder), "FullBackupFrequency": "often"}, "not a valid cron expression"),
            ({**task, **at(folder), "MentorNode": "n9"}, "'MentorNode' must be a node"),
        ):
            with pytest.raises(Refused, match=reason):
                await b.ask("PUT", "/admin/shards/schedules", body)
        assert b.kv.schedules.shapes() == []

    run(tmp_path, steps)


@pytest.mark.parametrize("name", ["plain", "encrypted"])
def test_a_snapshot_of_format_1_restores(tmp_path: Path, name: str) -> None:
    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        await node.operate("restore", **at(GOLDEN / "1" / name), **with_key(KEY))
        assert await node.get(KEYS) == KEYS

    run(tmp_path, steps)


@pytest.mark.parametrize("name", ["plain", "encrypted"])
def test_a_snapshot_of_format_2_restores(tmp_path: Path, name: str) -> None:
    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        await node.operate("restore", **at(GOLDEN / "2" / name), **with_key(KEY))
        assert await node.get(KEYS) == KEYS
        await check_namespaces(node)

    run(tmp_path, steps)


async def take_golden(cluster: Cluster, folder: Path) -> None:
    """Write the golden snapshots of the current format into a folder. No test calls this."""
    node = await cluster.add()
    await node.put(KEYS)
    await fill_namespaces(node)
    await node.operate("snapshot", **at(folder / "plain"))
    await node.operate("snapshot", **at(folder / "encrypted"), **with_key(KEY))
