"""The paused backup task of a trial restore does not write into the original's folder when it is started by hand."""

from pathlib import Path

from pynori.backup.chains import restore_points
from pynori.backup.destinations import Folder
from tests.backup.test_copies import NEVER, back_up, paused
from tests.backup.test_tasks import begin, task_to
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.http.conftest import Api


def test_a_paused_task_runs_only_after_it_was_enabled(tmp_path: Path) -> None:
    """Once it has its own backups there, it can be disabled and started by hand like any other."""

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder := tmp_path / "b", **NEVER))
        await back_up(node, id)
        trial = await cluster.add()
        assert all(await paused(trial, folder))
        refused = await back_up(trial, id)
        assert refused["Status"] == "Faulted" and "its task is paused" in refused["Result"]["Message"]
        assert len(restore_points(Folder(folder))) == 1
        for disable in ("false", "true"):
            state = f"/databases/db/admin/tasks/state?type=Backup&key={id}&disable={disable}"
            await Api(trial.server, trial.listener).json("POST", state)
            assert (await back_up(trial, id))["Status"] == "Completed"

    run(tmp_path, steps)
