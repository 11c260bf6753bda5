"""A server on a copy of a data directory leaves the targets of the original's tasks alone."""

import shutil

from click.testing import CliRunner

from pynori.cli import exit_codes
from pynori.cli.main import cli
from tests.etl.conftest import Db
from tests.system.e2e.conftest import serve  # noqa: F401
from tests.waiting import wait_until


def test_a_copy_pauses_its_tasks_until_they_are_resumed(serve, tmp_path, sqlite, new_db):  # noqa: F811
    replica = new_db()
    sqlite.execute("create table orders (id text primary key)")
    with serve("--data-dir", str(tmp_path / "original")) as original:
        db = Db(original.url, "shop")
        db.define_sql(sqlite.url, "loadToorders({})", "orders")
        string = {"Name": "r", "Type": "Raven", "Database": replica.name, "TopologyDiscoveryUrls": [replica.server_url]}
        db.call("PUT", "/admin/connection-strings", string)
        db.call("POST", "/admin/tasks/external-replication", {"Watcher": {"Name": "r", "ConnectionStringName": "r"}})
        backups = {"FolderPath": str(tmp_path / "backups")}
        db.call("POST", "/admin/periodic-backup", {"FullBackupFrequency": "0 0 1 1 *", "LocalSettings": backups})
    with serve("--data-dir", str(tmp_path / "original")) as restarted:
        db = Db(restarted.url, "shop", create=False)
        db.put("orders/1")
        db.settle()
        wait_until(replica.documents)
    shutil.copytree(tmp_path / "original", tmp_path / "copy")

    for _ in ("first start", "restart"):
        with serve("--data-dir", str(tmp_path / "copy")) as copy:
            db = Db(copy.url, "shop", create=False)
            db.delete("orders/1")
            tasks = db.call("GET", "/tasks")["OngoingTasks"]
            assert ["pynori cluster resume-tasks" in task["Error"] for task in tasks] == [True] * 3
            assert "runs on a copy" in db.problems()
            enabled = CliRunner().invoke(cli, ["etl", "enable", db.url, "task"])
            assert enabled.exit_code == exit_codes.CONFLICT and "resume-tasks" in enabled.output
    assert sqlite.execute("select id from orders") == [("orders/1",)] and list(replica.documents()) == ["orders/1"]

    with serve("--data-dir", str(tmp_path / "copy")) as copy:
        assert CliRunner().invoke(cli, ["cluster", "resume-tasks", "--url", copy.url]).exit_code == 0
        wait_until(lambda: not sqlite.execute("select id from orders") and not replica.documents())
    with serve("--data-dir", str(tmp_path / "copy")) as copy:
        assert "runs on a copy" not in Db(copy.url, "shop", create=False).problems()
