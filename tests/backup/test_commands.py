"""`pynori backup` and `pynori restore`, with and without a server, and the page that leads through them."""

import json
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path

import click
import pytest
import uvloop
from click.testing import CliRunner, Result

import pynori
from pynori.cli.main import cli
from pynori.cli.restore import moment_of
from tests.backup.served import BY_AGE, USERS, ages, content, fill, restore
from tests.backup.soak import Soak
from tests.embed.compile import ENVIRONMENT
from tests.http.conftest import opened_api
from tests.system.e2e.conftest import command_line, serve  # noqa: F401  (fixtures)
from tests.system.e2e.test_manual import DEFAULT_URL, EXAMPLE, page, perform


def run(*words: object, code: int = 0) -> Result:
    """Run a `pynori` command in this process, and assert that it exits with `code`."""
    result = CliRunner().invoke(cli, list(map(str, words)), catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


def test_someone_deleted_a_collection_at_10_42(serve, tmp_path: Path) -> None:  # noqa: F811
    """The commands of docs/restore.md bring the collection back, and keep what was written since."""
    with serve("--data-dir", str(tmp_path / "data")) as server, pynori.open(f"{server.url}/Shop") as shop:
        back_up = ("backup", f"{server.url}/Shop", tmp_path / "b", "--incremental")
        for number in (1, 2):
            shop.put(f"orders/{number}", {"Total": number, "@metadata": {"@collection": "Orders"}})
            shop.put("users/1", {"Age": number} | USERS)
            server.call("PUT", f"/databases/Shop/attachments?id=orders/{number}&name=bill", "paid")
            assert Path(run(*back_up).stdout.strip()).is_file()
        mistake = datetime.now(UTC).isoformat()
        for number in (1, 2):
            shop.delete(f"orders/{number}")
        shop.put("users/1", {"Age": 3} | USERS)
        run(*back_up)
        (_, restoring, _), (_, copying, _), (_, replacing, _) = EXAMPLE.findall(page("restore"))
        commands = f"{restoring}{copying}pynori database delete ShopBefore\n"
        commands = commands.replace("10:42", mistake).replace("/var/backups/shop", str(tmp_path / "b"))
        save_scripts(tmp_path, server.url)
        perform(commands.replace(DEFAULT_URL, server.url), server.url, tmp_path)
        assert [shop.get("orders/1")["Total"], shop.get("orders/2")["Total"], shop.get("users/1")["Age"]] == [1, 2, 3]
        assert server.text("/databases/Shop/attachments?id=orders/2&name=bill") == '"paid"'
        assert "existing database" in run("restore", tmp_path / "b", f"{server.url}/Shop", code=6).stderr
        assert [entry["Name"] for entry in server.call("GET", "/databases")["Databases"]] == ["Shop"]

        replacing = replacing.replace("10:42", mistake).replace("/var/backups/shop", str(tmp_path / "b"))
        perform(replacing.replace(DEFAULT_URL, server.url), server.url, tmp_path)
        with pytest.raises(pynori.errors.DatabaseDoesNotExist):
            shop.get("orders/2")
        with pynori.open(f"{server.url}/Shop") as restored:
            assert [restored.get("orders/2")["Total"], restored.get("users/1")["Age"]] == [2, 2]
        run("restore", tmp_path / "b", tmp_path / "newest")
        with pynori.open(tmp_path / "newest") as newest:
            assert newest.get("users/1")["Age"] == 2


def save_scripts(folder: Path, url: str) -> None:
    """Save the scripts of the page under the names in their first lines."""
    for script in re.findall(r"```python\n(.*?)```", page("restore"), re.DOTALL):
        (folder / script.split()[1]).write_text(script.replace(DEFAULT_URL, url), encoding="utf-8")


def test_the_script_recovers_exact_documents_and_only_from_a_migrated_copy(tmp_path: Path) -> None:
    def mark(order):
        if order.id == "orders/2" and is_interrupted:
            raise RuntimeError("interrupted")
        order["marked"] = True

    def recover():
        command = [sys.executable, "recover.py"]
        return subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True)

    save_scripts(tmp_path, str(tmp_path))
    total = Decimal("1234567890123456.780")
    with pynori.open(tmp_path / "Shop") as shop, pynori.open(tmp_path / "ShopBefore") as before:
        shop.put("orders/1", {"total": 5})
        before.put("orders/1", {"total": 1})
        before.collection("Orders").put({"total": total}, id=2, ttl=3_600)
        is_interrupted = True
        shop.collection("Orders").migrate(mark, name="mark")
        with pytest.raises(RuntimeError, match="interrupted"):
            before.collection("Orders").migrate(mark, name="mark")
        assert "Not finished in both databases: ['mark']" in recover().stderr
        is_interrupted = False
        before.collection("Orders").migrate(mark, name="mark")
        assert recover().stdout == "recovered orders/2\n"
        assert [shop.get("orders/1")["total"], shop.get("orders/2")["marked"]] == [5, True]
        assert "@expires" in shop.get("orders/2").metadata
        assert str(total).encode() in shop.backend.read_latest("orders/2").json


def test_a_folder_goes_to_a_server_and_back_through_a_bucket(serve, s3_settings, tmp_path: Path) -> None:  # noqa: F811
    bucket = f"s3://backups/{s3_settings['RemoteFolderName']}"
    for age in (1, 2):
        with pynori.open(tmp_path / "shop") as shop:
            shop.put(f"users/{age}", {"Age": age} | USERS)
        run("backup", tmp_path / "shop", bucket, "--incremental")
    with serve("--RunInMemory=true") as server:
        listed = json.loads(run("restore", bucket, "--url", server.url, "--json").stdout)["backups"]
        assert [(backup["FilesToRestore"], backup["Documents"]) for backup in listed] == [(2, 2), (1, 1)]
        run("restore", bucket, f"{server.url}/Served")
        file = run("backup", f"{server.url}/Served", bucket).stdout.strip()
    assert "Served, shop. Choose one" in run("restore", bucket, tmp_path / "again", code=1).stderr
    run("restore", file, tmp_path / "again")
    with pynori.open(tmp_path / "again") as again:
        assert again.collections() == {"Users": 2}


def test_a_snapshot_of_a_folder_that_a_program_uses(command_line, tmp_path: Path) -> None:  # noqa: F811
    with pynori.open(tmp_path / "shop") as shop:
        shop.backend.put_indexes([BY_AGE])
        shop.put(*shop.backend.new_ids("users/", 1), {"Age": 1} | USERS)
        backup = command_line("backup", str(tmp_path / "shop"), str(tmp_path / "b"), "--snapshot")
        assert backup.stdout.endswith(".pynori-snapshot\n"), backup.stderr
        shop.put("later", {"Age": 2} | USERS)
        assert len(list(shop.query("from index ByAge"))) == 2
    (tmp_path / ".restoring-again/again").mkdir(parents=True)  # of a restore that was killed
    run("restore", tmp_path / "b", tmp_path / "again")
    assert len(list(tmp_path.glob("again/Indexes/ByAge*"))) == 2 and not list(tmp_path.glob(".*"))
    # no used journals
    assert all(journal.name > f"journal.{1:016}" for journal in tmp_path.glob("again/Indexes/*/journal.*"))
    run("check", tmp_path / "again")
    with pynori.open(tmp_path / "again") as again:
        assert [user["Age"] for user in again.query("from index ByAge")] == [1]
        assert again.backend.new_ids("users/", 1) != ["users/1-A"]
    assert "already exists" in run("restore", tmp_path / "b", tmp_path / "again", code=6).stderr
    assert "no backup was made before" in run("restore", tmp_path / "b", "--before", "2020-01-01", code=5).stderr
    assert "must have a scheme" in run("restore", tmp_path / "b", "localhost:8080/Shop", code=2).stderr
    run("backup", tmp_path / "nothing", tmp_path / "b", code=5)


def test_a_stopped_server_is_backed_up_with_what_the_cluster_keeps(tmp_path: Path) -> None:
    async def before() -> object:
        async with opened_api(data_dir=tmp_path / "data") as api:
            await fill(api)
            return await content(api, "db"), await ages(api, "db")

    async def after() -> object:
        async with opened_api(data_dir=tmp_path / "data") as api:
            await restore(api, tmp_path / "b", "again")
            return await content(api, "again"), await ages(api, "again")

    expected = uvloop.run(before())
    run("backup", tmp_path / "data/Databases/db", tmp_path / "b", "--snapshot")
    assert "name its URL" in run("restore", tmp_path / "b", tmp_path / "data/Databases/x", code=1).stderr
    said = run("restore", tmp_path / "b", tmp_path / "folder", code=1).stderr
    assert "identities (1) and compare-exchange values (2)" in said and not (tmp_path / "folder").exists()
    run("restore", tmp_path / "b", tmp_path / "folder", "--allow-partial")
    shutil.rmtree(tmp_path / "data")
    assert uvloop.run(after()) == expected


def test_times_as_people_type_them() -> None:
    now = datetime(2026, 3, 9, 12).astimezone()
    for text in ("9:42", " 09:42:00 ", "2026-03-09 9:42", "2026-03-09t09:42"):
        assert moment_of(text, now) == now - timedelta(hours=2, minutes=18)
    now = datetime(2026, 3, 9, 23, tzinfo=UTC)
    for text in ("22:42Z", "22:42 utc", "0:42+02:00", "2026-03-09 17:42:00-0500"):
        assert moment_of(text, now) == now - timedelta(minutes=18)
    for text in ("", "1042", "10.42", "25:00", "10:42 pm", "03/09/2026", "23:01Z", "2026-02-30"):
        with pytest.raises(click.BadParameter):
            moment_of(text, now)


def test_a_kill_among_writers_backups_and_restores(tmp_path: Path) -> None:
    soak = Soak(1, tmp_path)
    soak.run(kills=1)
    assert soak.compared
