"""A replica that has lost its files counts for nothing: no key is given up until an operator says so."""

import asyncio
import shutil

import pytest

from pynori.cluster.consensus.vote_guard import UNCONFIRMED_TERMS
from pynori.errors import NoLeader, RequestTimeout
from tests.system.kv_service.in_process import KEYS, outcome_of, run, settled
from tests.system.recovery.test_together import command
from tests.system.scenarios.scenario import Refused
from tests.waiting import until


async def with_keys(cluster):
    """Start three nodes and store KEYS. Return the nodes once all have applied the same entries of all 16 shards."""
    nodes = await cluster.of(3)
    await nodes[0].put(KEYS)
    await settled(nodes[0])
    await until(lambda: all(len(node.replicas()) == 16 for node in nodes))
    await until(lambda: all(len(node.kv.table.started) == 16 for node in nodes))
    await until(lambda: len({tuple(status.applied for status in node.statuses()) for node in nodes}) == 1)
    return nodes


def move_shards_away(node):
    """Move a stopped node's shard files out of its data directory, and return their new path."""
    return shutil.move(node.directory / "Shards", node.directory.with_suffix(".shards"))


def test_a_replacement_beside_a_node_without_files_needs_force_and_then_serves(tmp_path):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        await cluster.stop(b)
        await c.put(later := dict.fromkeys(KEYS, b"later"))
        await cluster.stop(a)
        move_shards_away(b)
        await cluster.start(b)
        new = await cluster.add()
        await until(lambda: "shards-old-copy" in b.problems() and c.state.leader_tag and c.state.away() == ["A"])
        path = f"/admin/cluster/node/replace?nodeTag=A&url={new.server.url}"
        with pytest.raises(Refused, match=r"majority of 16 shards.*Node n2 has lost"):
            await c.ask("POST", path)
        (loss,) = (await c.ask("POST", f"{path}&force=true"))["Losses"]
        assert f"shards {' '.join(map(str, range(16)))} that" in loss
        assert await c.get(KEYS) == later

    run(tmp_path, steps)


@pytest.mark.parametrize("is_loss_accepted", (False, True))
def test_a_majority_without_files_waits_for_them_or_for_an_operator(tmp_path, is_loss_accepted):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        await cluster.stop(c)
        await a.put(later := {key + b"+": value for key, value in KEYS.items()})
        await asyncio.gather(cluster.stop(a), cluster.stop(b))
        folders = {node: move_shards_away(node) for node in (a, b)}
        await cluster.start(a, b, c)
        await until(lambda: all("shards-lost-files" in node.problems() for node in (a, b)) and c.kv.is_ready())
        with pytest.raises((NoLeader, RequestTimeout)):
            await outcome_of(lambda done: c.kv.store.get(b"key-1+", done, 1_000))
        assert "16 replicas are old or lost" in await command(c, "shard", "status")
        for method, path in (("GET", "/admin/cluster/node/remove/preview"), ("DELETE", "/admin/cluster/node")):
            with pytest.raises(Refused, match="node n1, n2 has lost or old files"):
                await c.ask(method, f"{path}?nodeTag=C")

        if is_loss_accepted:
            assert await a.ask("POST", "/admin/cluster/resume-voting") == {"WasAbstaining": True}
            await b.ask("POST", "/admin/cluster/resume-voting")
            assert await a.get(KEYS) == KEYS
            await until(lambda: all(status.term > UNCONFIRMED_TERMS for status in c.statuses()))
            await c.put(later)
        else:
            for node, folder in folders.items():
                await cluster.stop(node)
                shutil.rmtree(node.directory / "Shards")
                shutil.move(folder, node.directory / "Shards")
            await cluster.start(a, b)
        assert await c.get(later) == later
        await until(lambda: not any(node.kv.shards_in_doubt() for node in (a, b)))

    run(tmp_path, steps)


def test_a_replica_that_returns_after_an_accepted_loss_halts(tmp_path):
    async def steps(cluster):
        a, b, c = await with_keys(cluster)
        await until(lambda: all(status.applied > 1 for status in c.statuses()))
        for node in (c, a, b):
            await cluster.stop(node)
        for node in (a, b):
            move_shards_away(node)
        await cluster.start(a, b)
        await until(lambda: all("shards-lost-files" in node.problems() for node in (a, b)))
        for node in (a, b):
            await node.ask("POST", "/admin/cluster/resume-voting")
        await a.put(later := {key + b"+": value for key, value in KEYS.items()})
        assert all(status.term > UNCONFIRMED_TERMS for status in a.statuses())
        await cluster.start(c)
        await until(lambda: "shards-lost-writes" in c.problems())
        assert await a.get(later) == later

    run(tmp_path, steps)
