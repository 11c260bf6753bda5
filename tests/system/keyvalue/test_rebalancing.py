"""Shards follow the nodes of the cluster by themselves, and no call fails meanwhile."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from itertools import count
from pathlib import Path

import pytest
from pynori_core.rpc import shard_of

from pynori import limits
from pynori.errors import OperationFailed, Unavailable
from tests.system.keyvalue.in_process import KEYS, Cluster, Node, run, settled
from tests.system.scenarios.scenario import Refused
from tests.waiting import until


@contextlib.asynccontextmanager
async def writing(node: Node, keys: list[bytes]) -> AsyncIterator[None]:
    """Keep putting and reading back these keys during the block. A failed call fails the test."""

    async def write() -> None:
        for number in count():
            values = {keys[number % len(keys)]: b"%d" % number}
            await node.put(values)
            assert await node.get(values) == values
            await asyncio.sleep(0.01)

    task = asyncio.create_task(write())
    yield
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


def held_by(node: Node, name: str) -> set[int]:
    """Return the shards that the placement, as `node` sees it, assigns to the node called `name`."""
    return {shard["Id"] for shard in node.kv.placement()["Shards"] if name in shard["Replicas"]}


def test_one_node_grows_to_four_and_the_first_one_leaves(tmp_path: Path) -> None:
    """Shards that were never used are created by none of this. The node that has left serves nothing."""

    async def steps(cluster: Cluster) -> None:
        first = await cluster.add()
        used = {key: value for key, value in KEYS.items() if shard_of(key, 16) < 12}
        busy = [key for key in (b"busy-%d" % number for number in range(30)) if shard_of(key, 16) < 12]
        await first.put(used)
        others = [await cluster.join(first)]
        async with writing(others[0], busy):
            others += [await cluster.join(first), await cluster.join(first)]
            await settled(first)
            await until(
                lambda: all(node.replicas() == held_by(first, node.settings["node_id"]) for node in cluster.nodes)
            )
            assert sum(len(node.replicas()) for node in cluster.nodes) == 3 * 12 and others[2].replicas()
            assert await others[1].ask("DELETE", "/admin/cluster/node?nodeTag=A") == ""
        await until(lambda: first.state.is_passive and all(node.replicas() == set(range(12)) for node in others))
        with pytest.raises(Unavailable, match="removed from its cluster"):
            await first.get(used)
        await cluster.stop(first)
        await cluster.start(first)
        assert not first.kv.is_ready() and "shards-left" in first.problems()
        await others[2].put({key: KEYS[key] for key in KEYS.keys() - used.keys()})
        assert await others[2].get(KEYS) == KEYS
        await others[0].server.nodes.add(first.server.url)
        await until(lambda: first.kv.is_ready() and first.replicas())
        assert await first.get(KEYS) == KEYS

    run(tmp_path, steps)


def test_a_node_that_stays_dead_is_replaced(tmp_path: Path) -> None:
    """Its replicas are rebuilt on the others, and it gets a share again when it comes back after all."""

    async def steps(cluster: Cluster) -> None:
        *live, dead = await cluster.of(4)
        await dead.put(KEYS)
        await cluster.stop(dead)
        await until(lambda: all(len(node.replicas()) == 16 for node in live))
        await settled(live[0])
        assert not held_by(live[0], "n4") and live[0].kv.view().nodes[3].role == "failed"
        await cluster.start(dead)
        await until(lambda: len(held_by(live[0], "n4")) == 12)
        await cluster.stop(live[1])
        assert await dead.get(KEYS) == KEYS

    run(tmp_path, steps, replace_after_seconds=2)


def test_moves_keep_to_their_rate_and_a_removal_can_be_cancelled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SHARD_DRAIN_WAIT_MS", 1_500)

    async def steps(cluster: Cluster) -> None:
        a, b = await cluster.of(2)
        await a.put(KEYS)
        began = asyncio.get_running_loop().time()
        left = (await a.ask("DELETE", "/admin/cluster/node?nodeTag=B"))["ShardsLeft"]
        assert 16 - left <= 2 + asyncio.get_running_loop().time() - began
        assert "shards-leaving/B" in a.problems() and a.kv.view().nodes[1].role == "leaving"
        with pytest.raises(OperationFailed, match="no other node runs the key-value service"):
            await a.server.nodes.remove("A")
        await a.ask("POST", "/admin/cluster/node/keep?nodeTag=B")
        with pytest.raises(Refused, match="was cancelled"):
            await a.ask("DELETE", "/admin/cluster/node?nodeTag=B&wait=true")
        await settled(a)
        assert len(held_by(a, "n2")) == 16 and await b.get(KEYS) == KEYS

    run(tmp_path, steps, rebalance_shards_per_second=1)


def test_zones_and_transfers(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        first = await cluster.add(zone="a")
        for zone in "ab":
            await cluster.join(first, zone=zone)
        await first.put(KEYS)
        assert "1 zones too few" in first.problems()["shards-zones"]
        last = await cluster.join(first, zone="c")
        await settled(first)
        assert "shards-zones" not in first.problems()
        assert [len(held_by(first, name)) for name in ("n1", "n2", "n3", "n4")] == [8, 8, 16, 16]
        moved = await last.operate("transfer", Shard=5, Replicas=["n1", "n2", "n3"], Leader="n2")
        assert (sorted(moved["Replicas"]), moved["Leader"]) == (["n1", "n2", "n3"], "n2")
        assert (await last.operate("transfer", Shard=5, Leader="A"))["Leader"] == "n1"
        await until(lambda: 5 not in last.replicas())
        for body, reason in (
            ({"Shard": 16, "Leader": "n1"}, "from 0 to 15"),
            ({"Shard": 5, "Leader": "n9"}, "must be one of n1, n2, n3, n4"),
            ({"Shard": 5, "Leader": "n4"}, "must name 3 replicas"),
            ({"Shard": 5, "Replicas": ["n1", "n1", "n2"]}, "different nodes"),
        ):
            with pytest.raises(Refused, match=reason):
                await last.operate("transfer", **body)
        assert await last.get(KEYS) == KEYS

    run(tmp_path, steps)


def test_the_first_use_fixes_the_layout_and_a_leader_without_the_service_coordinates(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        leader = await cluster.add(rpc_addr=None)
        a = await cluster.join(leader, total_shards=8, replication_factor=1)
        b = await cluster.join(leader)
        await a.put(KEYS)
        await until(lambda: b.kv.is_ready() and b.kv.hosting().shard_count == 8)
        assert await b.get(KEYS) == KEYS and "was fixed at 8" in b.problems()["shards-setting/TotalShards"]
        c = await cluster.join(leader)
        await settled(c)
        await until(lambda: sorted(len(node.replicas()) for node in (a, b, c)) == [2, 3, 3])
        assert [node.id for node in c.kv.view().nodes] == ["n2", "n3", "n4"]
        assert leader.server.kv is None and not (leader.directory / "Shards").exists()
        stranger = await cluster.add()
        await stranger.put({b"own": b""})
        with pytest.raises(OperationFailed, match="must not have used the key-value service"):
            await leader.server.nodes.add(stranger.server.url)
        await cluster.stop(c)
        c.settings["rpc_addr"], c.rpc = None, None
        await cluster.start(c)
        await until(lambda: a.kv.view().nodes[2].role == "failed")
        assert "does not run the key-value service" in c.problems()["shards-stopped"]

    run(tmp_path, steps)


def test_a_secured_cluster_joins_by_seeds_and_moves_shards(tmp_path: Path, certificates) -> None:
    async def steps(cluster: Cluster) -> None:
        first = await cluster.add()
        await first.put(KEYS)
        second = await cluster.add(seed_nodes=(f"127.0.0.1:{first.rpc_port}",))
        await until(lambda: second.kv.is_ready() and len(second.replicas()) == 16)
        assert await second.get(KEYS) == KEYS

    run(tmp_path, steps, **certificates.settings)
