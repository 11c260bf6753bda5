"""A worker that ends when nothing is left also gets what was just written on another member."""

import asyncio
from pathlib import Path

import pytest

import pynori
from pynori import errors, limits
from pynori.client.http import HttpClient
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.waiting import until


def call(url: str, method: str, path: str, body: object = None) -> None:
    with HttpClient(url) as client:
        client.call(method, path, body)


def consume(url: str, timeout: float) -> list[int]:
    with pynori.open(f"{url}/db", timeout=timeout) as db:
        return [order["n"] for batch in db.subscribe("s", timeout=0) for order in batch]


def test_a_worker_does_not_end_before_a_write_on_another_member_has_arrived(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def steps(cluster: Cluster) -> None:
        writing, serving = nodes = await cluster.of(2)
        url = writing.server.url

        async def send(method: str, path: str, body: object = None) -> None:
            await asyncio.to_thread(call, url, method, path, body)

        await send("PUT", "/admin/databases?replicationFactor=2", {"DatabaseName": "db", "Consistency": "Eventual"})
        await until(lambda: all(len(node.state.records.topology("db").members) == 2 for node in nodes))
        subscription = {"Name": "s", "Query": "from Orders", "MentorNode": serving.state.node_tag}
        await send("PUT", "/databases/db/subscriptions", subscription)
        await send("POST", "/databases/db/admin/replication/pause?value=true")
        await send("PUT", "/databases/db/docs?id=orders/1", {"n": 1, "@metadata": {"@collection": "Orders"}})

        with monkeypatch.context() as patch:
            patch.setattr(limits, "COMPARISON_CATCH_UP_MS", 50)
            with pytest.raises(errors.NodesNotReachable, match="has not yet received all writes of node A"):
                await asyncio.to_thread(consume, url, 5)

        await send("POST", "/databases/db/admin/replication/pause?value=false")
        assert await asyncio.to_thread(consume, url, 30) == [1]

    run(tmp_path, steps, run_in_memory=True)
