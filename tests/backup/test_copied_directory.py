"""A copy of a data directory leaves the backups of its original alone."""

import shutil

from click.testing import CliRunner

from pynori.cli.main import cli
from tests.etl.conftest import Db
from tests.system.e2e.conftest import serve  # noqa: F401


def pynori(*arguments):
    return CliRunner().invoke(cli, list(map(str, arguments)))


def test_a_copy_writes_among_the_originals_backups_only_after_it_is_resumed(serve, tmp_path):  # noqa: F811
    backups, folder = tmp_path / "backups", tmp_path / "copy/Databases/shop"
    with serve("--data-dir", str(tmp_path / "original")) as original:
        Db(original.url, "shop").put("orders/1")
        assert pynori("backup", "schedule", "shop", backups, "--keep-last", 1, "--url", original.url).exit_code == 0
        assert pynori("backup", "now", "shop", "--url", original.url).exit_code == 0
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    files = sorted(backups.rglob("*"))

    def is_refused(*arguments):
        result = pynori("backup", *arguments)
        assert result.exit_code != 0 and "pynori cluster resume-tasks" in result.output, result.output
        assert sorted(backups.rglob("*")) == files

    is_refused(folder, backups, "--incremental")
    with serve("--data-dir", str(tmp_path / "copy")) as copy:
        Db(copy.url, "shop", create=False).put("orders/2")
        is_refused("now", "shop", "--url", copy.url)
        is_refused(f"{copy.url}/shop", backups, "--incremental")
        is_refused(f"{copy.url}/shop", backups)
        assert pynori("backup", f"{copy.url}/shop", tmp_path / "elsewhere").exit_code == 0
    is_refused(folder, backups)
    assert pynori("backup", folder, tmp_path / "offline").exit_code == 0

    with serve("--data-dir", str(tmp_path / "copy")) as copy:
        assert pynori("cluster", "resume-tasks", "--url", copy.url).exit_code == 0
        assert pynori("backup", "now", "shop", "--url", copy.url).exit_code == 0
    assert sorted(backups.rglob("*")) != files
