"""A database that is created right after its nodes have joined gets all of its copies."""

import asyncio
from pathlib import Path

import pytest

import pynori
from tests.backup.test_commands import run as command
from tests.cluster.cluster_of_nodes import Cluster, roles, run


@pytest.mark.parametrize("consistency", ["strong", "eventual"])
def test_nodes_that_are_not_promoted_yet_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, consistency: str
) -> None:
    async def promote_nobody(nodes: object) -> None:
        pass

    monkeypatch.setattr("pynori.cluster.state.nodes.Nodes._promote_who_has_caught_up", promote_nobody)

    def create(url: str) -> None:
        command("database", "create", "made", "--consistency", consistency, "--url", url)
        for name in ("made", "opened"):
            with pynori.open(f"{url}/{name}") as db:
                db.put("orders/1", {"n": 1})
                assert db.get("orders/1")["n"] == 1

    async def steps(cluster: Cluster) -> None:
        first, *others = [await cluster.add() for _ in "ABC"]
        for node in others:
            await first.server.nodes.add(node.server.url)
        await asyncio.to_thread(create, first.server.url)
        assert len(roles(first, "Promotables")) == 2
        assert [len(first.state.records.instances(name)) for name in ("made", "opened")] == [3, 3]

    run(tmp_path, steps)
