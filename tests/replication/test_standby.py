"""What the instances that do not do an external replication keep for it."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from pynori import limits
from pynori.server.tasks.statuses import TaskKey, publish_status
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.waiting import until

WAIT_S = 60


@pytest.mark.parametrize("obstacle", [{"Disabled": True}, {"DelayReplicationFor": "01:00:00"}], ids=["off", "delayed"])
def test_a_takeover_loses_no_deletion(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: dict) -> None:
    """B keeps a tombstone that A has yet to send, and sends it when it gets the task. Then both drop it."""
    monkeypatch.setattr(limits, "REPLICATION_STATUS_MS", 10)

    async def steps(cluster: Cluster) -> None:
        first, second = await cluster.of(2)
        task = {"TaskId": 1, "Name": "out", "ConnectionStringName": "copy", "MentorNode": "A"}
        strings = {"copy": {"Database": "copy", "TopologyDiscoveryUrls": [first.server.url]}}
        await first.server.databases.create({"DatabaseName": "copy", "Topology": {"Members": ["A"]}}, 1)
        record = {"DatabaseName": "db", "ExternalReplications": [task], "RavenConnectionStrings": strings}
        await first.server.databases.create(record, 2)
        sender, standby = (node.server.databases.find("db") for node in (first, second))
        copy = first.server.databases.find("copy").database

        async def change_task(**fields: object) -> None:
            await first.state.records.update("db", lambda record: record.update(ExternalReplications=[task | fields]))

        await sender.database.put("a", b"{}")
        await until(lambda: copy.get("a") is not None and standby.database.tombstones.etag_max == 1, WAIT_S)
        await change_task(**obstacle)
        await sender.database.delete("a")
        await sender.database.put("b", b"{}")
        await until(lambda: standby.replication.outgoing[0].accepted == 3, WAIT_S)
        await asyncio.sleep(0.1)  # leaves time for a status that claims too much
        assert await standby.database.tombstones.purge() == 0
        await change_task(MentorNode="B")
        await until(lambda: all(each.database.tombstones.etag_max == 3 for each in (sender, standby)), WAIT_S)
        assert copy.get("a") is None and copy.get("b") is not None

    run(tmp_path, steps)


def test_a_delayed_link_releases_tombstones_while_writes_go_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a link never reaches the end of a snapshot."""
    monkeypatch.setattr(limits, "REPLICATION_STATUS_MS", 10)

    async def steps(cluster: Cluster) -> None:
        first, second = await cluster.of(2)
        task = {"TaskId": 1, "Name": "out", "ConnectionStringName": "copy", "MentorNode": "A"}
        strings = {"copy": {"Database": "copy", "TopologyDiscoveryUrls": [first.server.url]}}
        await first.server.databases.create({"DatabaseName": "copy", "Topology": {"Members": ["A"]}}, 1)
        tasks = [task | {"DelayReplicationFor": "00:00:01"}]
        await first.server.databases.create(
            {"DatabaseName": "db", "ExternalReplications": tasks, "RavenConnectionStrings": strings}, 2
        )
        sender, standby = (node.server.databases.find("db").database for node in (first, second))

        async def write_until_released() -> bool:
            await sender.put(f"later/{sender.last_etag}", b"{}")
            return 3 <= standby.tombstones.etag_max < standby.last_etag

        await until(write_until_released, WAIT_S)

    run(tmp_path, steps)


def test_the_first_status_needs_only_a_majority(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        _, node, down = await cluster.of(3)
        for each in (down, node):
            await each.stop()
        await node.start()
        await until(lambda: not node.state.driver.is_cut_off, WAIT_S)
        while not await publish_status(node.state, TaskKey("db", "", 0), {}):
            await asyncio.sleep(0.01)

    run(tmp_path, steps)
