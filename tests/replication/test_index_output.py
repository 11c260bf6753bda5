"""Documents that an index makes stay on their instance."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from pynori_core.documents import Batch

from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.core.instance import Instance
from tests.replication.test_links import content, database, has, pair, put
from tests.waiting import until

TOWNS = {
    "Name": "Users/Towns",
    "Maps": ["from u in docs.Users select new { u.town, users = 1 }"],
    "Reduce": "from r in results group r by r.town into g select new { town = g.Key, users = g.Sum(x => x.users) }",
    "OutputReduceToCollection": "Towns",
}


def towns(node: Node) -> list[Any]:
    return [json.loads(each) for each in database(node).stream(collection="Towns")]


async def write_as_index(node: Node, id: str, body: bytes | None) -> None:
    batch = database(node).batch()
    batch.from_index = True
    if body is None:
        batch.delete(id)
    else:
        batch.put(id, body)
    await database(node).submit(batch)


def test_each_instance_writes_its_own_results(tmp_path: Path) -> None:
    """Two instances that take turns in writing have the same results, each marked as its index's."""

    async def steps(cluster: Cluster) -> None:
        nodes = await pair(cluster)
        await nodes[0].server.databases.find("db").indexes.put(TOWNS)
        for number in range(10):
            await put(nodes[number % 2], f"users/{number}", town="Oslo", **{"@metadata": {"@collection": "Users"}})
        await until(lambda: all([each["users"] for each in towns(node)] == [10] for node in nodes))
        assert [towns(node)[0]["@metadata"]["@flags"] for node in nodes] == ["Artificial, FromIndex"] * 2

    run(tmp_path, steps)


def test_results_and_their_deletions_do_not_travel(tmp_path: Path) -> None:
    """What is written behind them arrives, and they do not."""

    async def steps(cluster: Cluster) -> None:
        one, other = await pair(cluster)
        await put(one, "towns/old")
        await until(lambda: has(other, "towns/old"))
        await write_as_index(one, "towns/old", None)
        await write_as_index(one, "towns/new", b"{}")
        await put(one, "users/1")
        await until(lambda: has(other, "users/1"))
        assert has(other, "towns/old") and content(other.server, "towns/new") is None

    run(tmp_path, steps)


def test_a_result_gets_into_no_conflict() -> None:
    """An instance of an earlier release sends its results as plain documents; the own result stays."""
    one, earlier = Instance("A"), Instance("B")
    batch = Batch()
    batch.from_index = True
    batch.put("towns/1", b'{"users": 2}')
    one.writer.execute(batch)
    earlier.put("towns/1", users=1)
    one.pull(earlier)
    assert (one.get("towns/1") or {})["users"] == 2
    assert earlier.pull(one) == 0
    one.close()
    earlier.close()
