"""Clients, versions and resume tokens of one cluster are not taken for those of another."""

import asyncio
import shutil
import sys
from pathlib import Path

import pytest

from pynori.backup.destinations import Folder
from pynori.errors import HistoryGone, NodesNotReachable, Unavailable, VersionMismatch
from pynori.keyvalue.tokens import Tokens
from pynori.kv import aconnect, shard_of
from pynori.rpc.names import fencing_token
from tests.system.keyvalue.in_process import KEYS, Cluster, Node, outcome_of, run, settled
from tests.system.scenarios.scenario import Refused
from tests.waiting import until


async def put(node: Node, value: bytes, **options) -> tuple[int, int]:
    """Store a value under the key `cfg`, and return its version as (term, index)."""
    result = await outcome_of(lambda done: node.kv.store.put(b"cfg", value, done, 30_000, **options))
    return result.term, result.index


def test_versions_and_tokens_do_not_carry_over_to_a_restored_cluster(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        original, folder = await cluster.add(), Folder(tmp_path / "snapshots")
        await put(original, b"first")
        await original.kv.snapshots.take(folder, None, None)
        versions = [await put(original, b"later") for _ in range(10)]
        token = (await outcome_of(lambda done: original.kv.store.scan(b"", done, 30_000))).resume
        assert await outcome_of(lambda done: original.kv.store.watch(b"cfg", done, resume=token)) == []

        restored, *_ = await cluster.of(3)
        await restored.kv.snapshots.restore(folder, "", None, None, may_replace=False)
        assert await restored.get([b"cfg"]) == {b"cfg": b"first"}
        for _ in range(10):
            assert await put(restored, b"new") > max(versions)
        with pytest.raises(VersionMismatch):
            await put(restored, b"blind", if_match=versions[-1])
        with pytest.raises(HistoryGone, match="of another cluster"):
            await outcome_of(lambda done: restored.kv.store.watch(b"cfg", done, resume=token))

    run(tmp_path, steps)


@pytest.mark.parametrize("least_term", [1, 5 * 10**9], ids=["first term", "ahead of the clock"])
def test_fencing_tokens_rise_from_a_cluster_to_the_one_that_is_restored_from_it(
    tmp_path: Path, least_term: int
) -> None:
    async def token_at(node: Node) -> int:
        async with aconnect(f"127.0.0.1:{node.rpc_port}", timeout=30) as client, client.lock("lock") as lock:
            return lock.token

    async def steps(cluster: Cluster) -> None:
        original, folder = await cluster.add(), Folder(tmp_path / "snapshots")
        await original.put(KEYS)
        host = original.kv.hosting().host
        await outcome_of(lambda done: host.raise_term(shard_of("lock", 16), least_term, done, 30_000))
        await original.kv.snapshots.take(folder, None, None)
        tokens = [await token_at(original) for _ in range(10)]
        restored = await cluster.add()
        await restored.kv.snapshots.restore(folder, "", None, None, may_replace=False)
        tokens += [await token_at(restored) for _ in range(2)]
        assert tokens == sorted(set(tokens)) and tokens[-1] < 2**53

    run(tmp_path, steps)


def test_shards_that_the_snapshot_lacks_do_not_repeat_the_versions_of_the_original(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        original, folder = await cluster.add(), Folder(tmp_path / "snapshots")
        await original.put({b"other": b""})
        await original.kv.snapshots.take(folder, None, None)
        versions = [await put(original, b"later") for _ in range(3)]
        assert len(original.kv.table.started) == 2
        restored, *others = await cluster.of(3)
        await restored.kv.snapshots.restore(folder, "", None, None, may_replace=False)
        assert len(restored.kv.table.started) == 1
        assert fencing_token(*await put(others[0], b"new")) > fencing_token(*versions[-1])

    run(tmp_path, steps)


def test_a_write_that_a_restore_has_undone_can_be_repeated(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        node, folder = await cluster.add(), Folder(tmp_path / "snapshots")
        await node.kv.snapshots.take(folder, None, None)
        undone = await put(node, b"paid", idempotency_key=b"message")
        await node.kv.snapshots.restore(folder, "", None, None, may_replace=True)
        repeated = await put(node, b"paid", idempotency_key=b"message")
        assert repeated > undone and await node.get([b"cfg"]) == {b"cfg": b"paid"}
        assert await put(node, b"paid", idempotency_key=b"message") == repeated

    run(tmp_path, steps)


def test_a_shard_that_starts_empty_refuses_old_positions_and_gives_higher_tokens(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        first, _, lost = await cluster.of(3)
        await put(first, b"")
        await first.operate("transfer", Shard=0, Replicas=["n3"])
        versions = [await put(first, b"old") for _ in range(3)]
        token = (await outcome_of(lambda done: first.kv.store.scan(b"", done, 30_000))).resume
        hosting = first.kv.hosting()
        await cluster.stop(lost)
        await first.ask("DELETE", "/admin/cluster/node?nodeTag=n3&force=true")
        await until(lambda: first.kv.ready_host() not in (None, hosting.host))
        later = [await put(first, b"new") for _ in range(versions[-1][1])]
        assert fencing_token(*later[0]) > fencing_token(*versions[-1])
        term, index = versions[-1]
        for start in ({"resume": token}, {"after_index": index, "after_term": term}):
            with pytest.raises(HistoryGone):
                await outcome_of(lambda done, start=start: first.kv.store.watch(b"cfg", done, **start))

    run(tmp_path, steps, total_shards=1, replication_factor=1)


def test_a_stored_token_that_names_no_cluster_is_read() -> None:
    tokens = Tokens()
    tokens.identify("a cluster")
    assert tokens.decode(bytes.fromhex("9301029107"), range(2, 3), 4) == {2: 7}


def test_a_client_does_not_follow_its_address_into_another_cluster(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        await node.put(KEYS)
        async with aconnect(f"127.0.0.1:{node.rpc_port}", timeout=30) as client:
            await client.put("balance", "100")
            watches = [await client.watch("balance"), await client.namespace("accounts").watch(prefix="")]
            await cluster.stop(node)
            await cluster.start(node)
            assert (await client.get("balance")).value == b"100"
            await cluster.stop(node)
            shutil.rmtree(node.directory)
            await cluster.start(node)
            next_events = [lambda key, watch=watch: watch.next(30) for watch in watches]
            for call in (*next_events, client.get, lambda key: client.put(key, "7")):
                with pytest.raises(NodesNotReachable, match="does not belong to the cluster that this client has used"):
                    await call("balance")
        assert node.kv.table.layout is None
        async with aconnect(f"127.0.0.1:{node.rpc_port}", timeout=30) as client:
            assert await client.get("balance") is None

    run(tmp_path, steps)


@pytest.mark.parametrize("is_second_used", [False, True])
@pytest.mark.parametrize("writes", [False, True])
def test_a_client_of_a_new_server_does_not_fail_over_to_a_stranger(tmp_path, monkeypatch, writes, is_second_used):
    monkeypatch.setattr("pynori.limits.RPC_VIEW_STEP_MS", 600_000)  # the server dies before its next view

    async def steps(cluster: Cluster) -> None:
        first, second = await cluster.add(), await cluster.add()
        if is_second_used:
            await second.put(KEYS)
        async with aconnect([f"127.0.0.1:{node.rpc_port}" for node in (first, second)], timeout=30) as client:
            await (client.put("balance", "100") if writes else client.get("balance"))
            await cluster.stop(first)
            client._router.timeout_s = 1
            for call in (client.get, lambda key: client.put(key, "7")):
                with pytest.raises(NodesNotReachable):
                    await call("balance")
            client._router.timeout_s = 30
            await cluster.start(first)
            await client.put("later", "1")
        assert await first.get([b"later"]) and not await second.get([b"balance", b"later"])

    run(tmp_path, steps)


FORKING_PROGRAM = """
import os, sys, pynori.errors, pynori.kv
kv = pynori.kv.connect(sys.argv[1], timeout=3)
kv.put("balance", "100") if sys.argv[2] == "True" else kv.get("balance")
print("connected", flush=True)
for _ in sys.stdin:
    if os.fork() == 0:
        try:
            kv.put("child", "7", if_absent=True)
            print("stored", flush=True)
        except pynori.errors.PynoriError as error:
            print(type(error).__name__, flush=True)
        os._exit(0)
    os.wait()
"""


@pytest.mark.parametrize(("writes", "is_emptied"), [(False, False), (True, False), (True, True)])
def test_a_forked_child_does_not_fail_over_to_a_stranger(tmp_path: Path, writes: bool, is_emptied: bool) -> None:
    async def steps(cluster: Cluster) -> None:
        own, stranger = await cluster.add(), await cluster.add()
        addresses = ",".join(f"127.0.0.1:{node.rpc_port}" for node in (own, stranger))
        pipes = {"stdin": asyncio.subprocess.PIPE, "stdout": asyncio.subprocess.PIPE}
        program = await asyncio.create_subprocess_exec(
            sys.executable, "-c", FORKING_PROGRAM, addresses, str(writes), **pipes
        )
        try:
            assert await program.stdout.readline() == b"connected\n"
            await cluster.stop(own)
            if is_emptied:
                shutil.rmtree(own.directory)
                await cluster.start(own)
            program.stdin.write(b"fork\n")
            assert await program.stdout.readline() == b"NodesNotReachable\n"
            if not is_emptied:
                await cluster.start(own)
                program.stdin.write(b"fork\n")
                assert await program.stdout.readline() == b"stored\n"
                assert await own.get([b"child"])
        finally:
            program.stdin.close()
            await program.wait()
        assert not await stranger.get([b"child"])

    run(tmp_path, steps)


def test_an_emptied_member_refuses_keys_until_an_operator_decides(tmp_path: Path) -> None:
    """Neither the silence of its peers nor a restart makes it a second cluster."""

    async def steps(cluster: Cluster) -> None:
        first, *others = await cluster.of(3)
        await first.put(KEYS)
        await settled(first)
        await cluster.stop(first)
        shutil.rmtree(first.directory)
        await cluster.start(first)
        marker = first.directory / "Shards" / "claimed"
        await until(marker.exists)
        await asyncio.gather(*(cluster.stop(node) for node in others))
        for _ in range(2):
            assert "shards-claimed" in first.problems() and not first.kv.is_ready()
            with pytest.raises(Unavailable, match="may have lost its data directory"):
                await first.get(KEYS)
            await cluster.stop(first)
            await cluster.start(first)
        await first.ask("POST", "/admin/cluster/resume-voting")
        await until(first.kv.is_ready)
        assert not marker.exists()
        assert await first.get(KEYS) == {}

    run(tmp_path, steps)


def test_an_emptied_member_that_no_peer_reaches_acknowledges_nothing(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        emptied, *_ = nodes = await cluster.of(3)
        await emptied.put(KEYS)
        await asyncio.gather(*map(cluster.stop, nodes))
        shutil.rmtree(emptied.directory)
        for _ in range(2):
            await cluster.start(emptied)
            assert {"lost-state", "shards-claimed"} <= set(emptied.problems())
            with pytest.raises(Unavailable, match="may have lost its data directory"):
                await emptied.put(KEYS)
            with pytest.raises(Unavailable, match="resume-voting"):
                await emptied.server.databases.create({"DatabaseName": "db"}, 1)
            await cluster.stop(emptied)
        await cluster.start(emptied)
        assert await emptied.ask("POST", "/admin/cluster/resume-voting") == {"WasAbstaining": True}
        await until(emptied.kv.is_ready)
        assert await emptied.get(KEYS) == {}

    run(tmp_path, steps)


def test_a_node_that_has_not_found_its_seeds_creates_no_database(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        seed = await cluster.add()
        seed_url = seed.listener.address.host_and_port
        await cluster.stop(seed)
        node = await cluster.add(seed_nodes=(seed_url,))
        with pytest.raises(Unavailable, match="has not joined the cluster of its seed nodes"):
            await node.server.databases.create({"DatabaseName": "db"}, 1)
        await cluster.start(seed)
        await until(lambda: node.state.topology_id and node.state.topology_id == seed.state.topology_id)

    run(tmp_path, steps)


@pytest.mark.parametrize("is_replaced", (False, True))
def test_an_emptied_member_without_keys_founds_no_cluster(tmp_path: Path, is_replaced: bool) -> None:
    async def steps(cluster: Cluster) -> None:
        first, *others = [await cluster.add(node_id=None, rpc_addr=None) for _ in range(3)]
        for node in others:
            await first.server.nodes.add(node.server.url)
        await until(lambda: all(len(node.state.driver.membership.voters) == 3 for node in others))
        await cluster.stop(first)
        shutil.rmtree(first.directory)
        await cluster.start(first)
        marker = first.directory / "Shards" / "claimed"
        await until(marker.exists)
        await asyncio.gather(*(cluster.stop(node) for node in (first, *others)))
        await cluster.start(first)
        assert "lost-state" in first.problems()
        with pytest.raises(Unavailable, match="lost its data directory"):
            await first.server.databases.create({"DatabaseName": "db"}, 1)
        with pytest.raises(Refused, match="lost its data directory"):
            await first.ask("PUT", f"/admin/cluster/node?url={others[0].server.url}")
        if is_replaced:
            await cluster.start(*others)
            await until(lambda: others[0].state.leader_tag and others[0].state.away() == ["A"])
            await others[0].ask("POST", f"/admin/cluster/node/replace?nodeTag=A&url={first.server.url}")
            await until(lambda: not marker.exists() and len(first.state.driver.membership.voters) == 3)
        else:
            await first.ask("POST", "/admin/cluster/resume-voting")
        await first.server.databases.create({"DatabaseName": "db"}, 1)
        assert "lost-state" not in first.problems()

    run(tmp_path, steps)
