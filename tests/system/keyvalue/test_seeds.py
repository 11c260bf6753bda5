"""Nodes find their cluster through seed nodes, and nodes that start together form exactly one cluster."""

import shutil
from itertools import combinations, product
from pathlib import Path

import pytest

from pynori import limits
from pynori.cluster.model import topology
from pynori.errors import Unavailable
from pynori.server.services.seeds import is_founder
from tests.system.keyvalue.in_process import KEYS, Cluster, Node, run, settled
from tests.system.scenarios.scenario import Refused
from tests.waiting import until


def test_nodes_that_know_of_each_other_have_one_founder() -> None:
    """Try all seed lists that three nodes can have.

    By following seeds, every node must reach a founder, and a founder must reach no other founder.
    """
    seed_lists = [set(some) for size in (1, 2, 3) for some in combinations("abc", size)]
    for chosen in product(seed_lists, repeat=3):
        seeds_of, reached = dict(zip("abc", chosen, strict=True)), {}
        for node in seeds_of:
            reached[node] = set(seeds_of[node])
            for _ in seeds_of:  # enough rounds to reach the seeds of seeds, however far
                reached[node] |= {seed for each in reached[node] for seed in seeds_of[each]}
        founders = {node for node in seeds_of if is_founder(node, {each: seeds_of[each] for each in reached[node]})}
        assert all(reached[node] & founders for node in seeds_of), seeds_of
        assert all(reached[node] & founders == {node} for node in founders), seeds_of


def are_one_cluster(nodes: list[Node]) -> bool:
    is_whole = all(len(node.kv.table.nodes) == len(nodes) and node.kv.is_ready() for node in nodes)
    return is_whole and len({node.state.topology_id for node in nodes}) == 1


def test_nodes_wait_for_all_seeds_and_then_form_a_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The seeds are gRPC addresses. A node that has joined needs them no more."""
    monkeypatch.setattr(limits, "SEED_PATIENCE_MS", 500)

    async def steps(cluster: Cluster) -> None:
        a, b, c = nodes = [cluster.new() for _ in range(3)]
        for node in nodes:
            node.settings["seed_nodes"] = tuple(f"127.0.0.1:{each.rpc_port}" for each in nodes if each is not node)
        await cluster.start(a, b)
        await until(lambda: f"seed node 127.0.0.1:{c.rpc_port} does not respond" in a.problems()["seeds"])
        with pytest.raises(Refused, match="503: UNAVAILABLE"):
            await a.ask("GET", "/health/quick")
        assert await a.ask("GET", "/livez") == "OK" and a.state.is_passive and b.state.is_passive
        await cluster.start(c)
        await until(lambda: are_one_cluster(nodes))
        await a.put(KEYS)
        assert {len(shard.replicas) for shard in a.kv.view().shards} == {3}
        await cluster.stop(c)
        c.settings["seed_nodes"] = (f"127.0.0.1:{c.rpc_port}",)
        await cluster.start(c)
        assert await c.get(KEYS) == KEYS

    run(tmp_path, steps)


def test_nodes_that_join_at_once_get_their_own_tags(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They join through different members. Nodes beyond the limit of voters become watchers, but still hold shards."""
    monkeypatch.setattr(limits, "SEED_VOTERS_MAX", 3)

    async def steps(cluster: Cluster) -> None:
        first = await cluster.of(2)
        late = [cluster.new(seed_nodes=(f"127.0.0.1:{seed.rpc_port}",)) for seed in (*first, first[1])]
        await cluster.start(*late)
        await until(lambda: are_one_cluster(first + late))
        assert len(topology.urls(first[0].state.topology, topology.WATCHER)) == 2
        await late[0].put(KEYS)
        await until(lambda: all(node.replicas() for node in late))

    run(tmp_path, steps)


def test_a_name_is_given_once(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        first = await cluster.add()
        twin = await cluster.add(node_id="n1", seed_nodes=(f"127.0.0.1:{first.rpc_port}",))
        await until(lambda: "has the name 'n1'" in twin.problems().get("shards-name", ""))
        assert not twin.kv.is_ready() and len(first.kv.view().nodes) == 1

    run(tmp_path, steps)


def test_a_cluster_works_with_only_its_grpc_addresses(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        nodes = [cluster.new(), cluster.new()]
        for node in nodes:
            node.settings["public_url"] = f"http://127.0.0.1:{node.rpc_port}"
            node.settings["seed_nodes"] = (f"127.0.0.1:{nodes[0].rpc_port}",)
        await cluster.start(*nodes)
        for node in nodes:
            node.listener.close()
        await until(lambda: are_one_cluster(nodes))
        await nodes[0].put(KEYS)
        assert await nodes[1].get(KEYS) == KEYS

    run(tmp_path, steps)


def test_a_member_that_has_lost_its_disk_serves_no_empty_store(tmp_path: Path) -> None:
    """Without seeds it starts as a cluster of one, until the others call."""

    async def steps(cluster: Cluster) -> None:
        first, second = await cluster.of(2)
        await second.put(KEYS)
        await cluster.stop(first)
        shutil.rmtree(first.directory)
        await cluster.start(first)
        await until(lambda: not first.kv.is_ready())
        with pytest.raises(Unavailable, match="may have lost its data directory"):
            await first.get(KEYS)

    run(tmp_path, steps)


def test_a_copy_from_before_the_others_joined_stops_serving(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        first = await cluster.add()
        await first.put(KEYS)
        await cluster.stop(first)
        shutil.copytree(first.directory, tmp_path / "copy")
        await cluster.start(first)
        second, _ = await cluster.join(first), await cluster.join(first)
        await settled(second)
        await cluster.stop(first)
        await second.put(later := dict.fromkeys(KEYS, b"later"))
        shutil.rmtree(first.directory)
        (tmp_path / "copy").rename(first.directory)
        await cluster.start(first)
        await until(lambda: not first.kv.is_ready())
        with pytest.raises(Unavailable, match="before the other nodes joined"):
            await first.get(KEYS)
        assert await second.get(KEYS) == later

    run(tmp_path, steps)
