"""A node on a copy of its files runs tasks again when it is back in its real cluster, but a copied cluster does not."""

import shutil
from pathlib import Path

import pytest

from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.waiting import until

BACKUP = {"TaskId": 1, "Name": "yearly", "FullBackupFrequency": "0 0 1 1 *"}


def is_held(node: Node) -> bool:
    return node.state.recovery.copy_hold.is_active


@pytest.mark.parametrize("copied_count", [1, 3])
def test_only_a_member_without_a_hold_ends_one(tmp_path: Path, copied_count: int) -> None:
    async def steps(cluster: Cluster) -> None:
        nodes = await cluster.of(3)
        backup = BACKUP | {"LocalSettings": {"FolderPath": str(tmp_path / "backups")}}
        await nodes[0].server.databases.create({"DatabaseName": "db", "PeriodicBackups": [backup]}, 3)
        await until(lambda: all(node.state.records.has("db") for node in nodes))
        for node in nodes:
            await node.stop()
        copies = nodes[:copied_count]
        for node in copies:
            original = node.directory.rename(node.directory.with_suffix(".original"))
            shutil.copytree(original, node.directory)
            await node.start()
            assert is_held(node)
        for node in nodes[copied_count:]:
            await node.start()
        await until(
            lambda: all(node.state.driver.leader_id and not node.state.driver.guard.is_active for node in nodes)
        )
        if copied_count == len(nodes):
            assert all(map(is_held, nodes))
        else:
            await until(lambda: not any(map(is_held, nodes)))

    run(tmp_path, steps, election_timeout_ms=300)
