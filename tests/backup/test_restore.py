"""A restored database is its source at the moment of a backup, and goes on from there."""

import asyncio
import itertools
import json
import shutil
import threading
from pathlib import Path

import pytest
import uvloop
from pynori_core.tools import check

from pynori import limits
from pynori.backup.restoring import Restoration
from pynori.config import Settings
from pynori.errors import WrongKey
from pynori.security.keys import Key
from pynori.server.server import Server
from tests.backup.served import ages, back_up, carry, content, fill, next_backup, put, refusal, restore, transact
from tests.encrypted import KEY
from tests.http.conftest import opened_api


def test_each_backup_of_a_chain_gives_its_moment(tmp_path: Path) -> None:
    """Also what left no trace: purged tombstones, erased revisions, deleted values."""

    async def main() -> None:
        async with opened_api(data_dir=tmp_path / "data") as api:
            moments = []

            async def mark() -> None:
                assert await asyncio.to_thread(next_backup(api, tmp_path / "b").is_needed)
                moments.append((await back_up(api, tmp_path / "b"), await content(api, "db")))

            await mark()
            await fill(api)
            await mark()
            assert moments[-1][1]["conflicts"] == ["torn"]
            for age in (10, 11, 12):
                await put(api, "users/2", Age=age)
            await api.json("DELETE", "/databases/db/docs?id=large", status=204)
            await api.json("DELETE", "/databases/db/attachments?id=users/1&name=photo", status=204)
            await put(api, "torn", Age=7)
            await ages(api, "db")
            assert await api.server.databases.find("db").database.tombstones.purge()
            await mark()
            values = api.server.state.compare_exchange
            await values.delete("db", "mail/bob", values.get("db", "mail/bob").index)
            await mark()
            assert [summary.is_full for summary, _ in moments] == [True, False, False, False]
            for number, (summary, expected) in enumerate(moments):
                await restore(api, tmp_path / "b", f"r{number}", LastFileNameToRestore=summary.name)
                assert await content(api, f"r{number}") == expected
            assert await ages(api, "r3") == await ages(api, "db") == [2, 5, 7, 12]

    uvloop.run(main())
    assert [check(each) for each in (tmp_path / "data/Databases").iterdir()] == [[]] * 5


def test_a_restored_database_goes_on_where_its_source_was(tmp_path: Path) -> None:
    """On another server, whose log is shorter."""

    async def main() -> None:
        async with opened_api() as api:
            for _ in range(40):
                await api.server.state.identities.take("db", "padding")
            await fill(api)
            source = await back_up(api, tmp_path)
        async with opened_api() as api:
            await restore(api, tmp_path, "again")
            database = api.server.databases.find("again").database
            assert database.id != source.database_id
            assert set(source.change_vector.split(", ")) < set(database.change_vector.split(", "))
            assert (await api.json("GET", "/databases/again/hilo/next?tag=users"))["Low"] == 33
            assert await api.server.state.identities.take("again", "orders") == 42
            await carry(api, "again", 2)
            assert (await api.json("GET", "/databases/again/counters?docId=users/1"))["Counters"][0]["TotalValue"] == 3
            assert len((await api.json("GET", "/databases/again/timeseries?docId=users/1&name=Pulse"))["Entries"]) == 2
            seen = database.head("agreed").change_vector
            await transact(api, "again", "agreed", status=409)  # the id is still taken
            await transact(api, "again", "agreed", seen)
            assert f"RAFT:2-{api.server.state.records.group_id('again')}" in database.head("agreed").change_vector
            await transact(api, "again", "agreed", seen, status=409)

    uvloop.run(main())


@pytest.mark.parametrize("writes_per_piece", [1, 20], ids=["slow writers", "writers that outrun it"])
def test_a_backup_beside_writers_holds_one_moment(tmp_path: Path, monkeypatch, writes_per_piece: int) -> None:
    monkeypatch.setattr(limits, "BACKUP_PIECE_SIZE_BYTES", 1_000)

    async def main() -> None:
        async with opened_api() as api:
            database, numbers, model, history = api.server.databases.find("db").database, itertools.count(), {}, {}

            def write(count: int = writes_per_piece) -> None:
                batch = database.batch()
                for number in itertools.islice(numbers, count):
                    model[f"d/{number * 7 % 200}"] = number
                    batch.put(f"d/{number * 7 % 200}", b'{"N":%d}' % number)
                database.execute(batch)
                history[database.last_etag] = dict(model)

            write(32_760)  # the backup crosses into the next bitmap
            summary = await back_up(api, tmp_path, check=write)
            await restore(api, tmp_path, "again")
            found = map(json.loads, api.server.databases.find("again").database.stream())
            assert {each["@metadata"]["@id"]: each["N"] for each in found} == history[summary.last_etag]
            assert 32_768 < summary.last_etag < database.last_etag

    uvloop.run(main())


def test_an_incremental_backup_holds_only_what_has_changed(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "BACKUP_BLOCK_ENTRIES", 32)

    async def main() -> None:
        async with opened_api() as api:
            state, rand = api.server.state, api.server.rand
            values = (json.dumps({"Object": rand.random_bytes(40).hex()}) for _ in range(2_000))
            changes = [{"key": f"k/{number}", "index": 0, "value": each} for number, each in enumerate(values)]
            await state.transactions.propose("db", changes, [], False)
            await put(api, "old")
            full = await back_up(api, tmp_path)
            assert not await asyncio.to_thread(next_backup(api, tmp_path).is_needed)
            await put(api, "new")
            await state.compare_exchange.put("db", "a", 0, b'{"Object":1}')
            later = await back_up(api, tmp_path)
            assert later.items == 1
            assert (tmp_path / later.path).stat().st_size * 8 < (tmp_path / full.path).stat().st_size
            await restore(api, tmp_path, "again")
            assert await content(api, "again") == await content(api, "db")

    uvloop.run(main())


def test_a_snapshot_brings_its_indexes(tmp_path: Path) -> None:
    """They catch up with what came after their images. Behind an incremental backup they are built anew."""

    async def main() -> None:
        async with opened_api(data_dir=tmp_path / "data") as api:
            await fill(api)
            await ages(api, "db")
            indexes = api.server.databases.find("db").indexes
            indexes.pause(index := indexes.find("ByAge"))
            await api.json("DELETE", "/databases/db/docs?id=users/1", status=204)
            await put(api, "users/2", Age=60)
            await back_up(api, tmp_path / "b", snapshot=True)
            indexes.resume(index)
            await restore(api, tmp_path / "b", "image")
            await back_up(api, tmp_path / "b", snapshot=True)
            await restore(api, tmp_path / "b", "built")
            for name, is_same in (("db", True), ("image", True), ("built", False)):
                assert (api.server.databases.find(name).indexes.find("ByAge").created == index.created) == is_same
                assert await ages(api, name) == [2, 60]
                assert await ages(api, name, "Boss = 60") == [2]
            assert not list((tmp_path / "data/Indexes/db").glob(".*"))

    uvloop.run(main())


def test_tasks_and_indexes_stay_out_on_request(tmp_path: Path, dead_url: str) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await fill(api)
            string = {"Type": "Raven", "Name": "far", "Database": "far", "TopologyDiscoveryUrls": [dead_url]}
            await api.call("PUT", "/databases/db/admin/connection-strings", string)
            task = {"Watcher": {"ConnectionStringName": "far"}}
            await api.call("POST", "/databases/db/admin/tasks/external-replication", task)
            await back_up(api, tmp_path)
            for name, is_off in (("on", False), ("off", True)):
                await restore(
                    api, tmp_path, name, DisableOngoingTasks=is_off, StartOngoingTasks=not is_off, SkipIndexes=is_off
                )
                record = api.server.state.records.get(name)
                assert [each["Disabled"] for each in record["ExternalReplications"]] == [is_off]
                assert bool(record["Indexes"]) != is_off

    uvloop.run(main())


def test_server_wide_tasks_stay_with_their_cluster(tmp_path: Path) -> None:
    async def main() -> None:
        async with opened_api() as api:
            place = {"FolderPath": str(tmp_path)}
            task = {"Disabled": True, "FullBackupFrequency": "0 0 * * *", "LocalSettings": place}
            await api.call("PUT", "/admin/configuration/server-wide/backup", task)
            await api.call("POST", "/databases/db/admin/periodic-backup", task)
            await back_up(api, tmp_path)
            await restore(api, tmp_path, "again")
            tasks = api.server.state.records.get("again")["PeriodicBackups"]
            assert [Path(each["LocalSettings"]["FolderPath"]) for each in tasks] == [tmp_path, tmp_path / "again"]
            assert tasks[0]["TaskId"] != tasks[1]["TaskId"]

    uvloop.run(main())


def test_a_refused_restore_creates_and_removes_nothing(tmp_path: Path) -> None:
    async def main() -> None:
        async with opened_api(data_dir=tmp_path / "data") as api:
            path = tmp_path / "b" / (await back_up(api, tmp_path / "b")).path
            await back_up(api, tmp_path / "b")
            sealed = tmp_path / "sealed" / (await back_up(api, tmp_path / "sealed", key=KEY)).folder
            assert "existing database" in await refusal(api, path.parent, "DB", 409)
            await api.server.databases.delete(["db"], hard=False)
            before = api.server.state.raft_index
            path.write_bytes(path.read_bytes().replace(b"\xb5\x2f\xfd", b"bad", 1))
            assert "files of a deleted database" in await refusal(api, path.parent, "db", 409)
            assert "not permitted" in await refusal(api, path.parent, "../up", 400)
            assert "no backup files" in await refusal(api, tmp_path / "nowhere", "new", 500)
            assert f"{path} is damaged" in (await restore(api, path.parent, "new", "Faulted"))["Message"]
            assert "no key was given" in await refusal(api, sealed, "new", WrongKey.status)
            wrong_key = {"BackupEncryptionSettings": {"Key": Key.generate().text()}}
            assert "another key" in await refusal(api, sealed, "new", WrongKey.status, **wrong_key)
            for wrong in ({"Type": "Azure"}, {"DataDirectory": "d"}, {"BackupLocation": 1}, {"EncryptionKey": "short"}):
                body = {"DatabaseName": "new", "BackupLocation": str(path.parent), **wrong}
                await api.json("POST", "/admin/restore/database", body, 400)
            assert api.server.state.raft_index == before
            assert [each.name for each in (tmp_path / "data/Databases").iterdir()] == ["db"]

    uvloop.run(main())


@pytest.mark.parametrize("end", ["kill", "delete", "crash"])
def test_a_restore_that_ends_half_way_leaves_no_database(tmp_path: Path, monkeypatch, end: str) -> None:
    is_filled, may_go_on, real = threading.Event(), threading.Event(), Restoration.fill

    def fill_and_wait(*arguments) -> None:
        real(*arguments)
        is_filled.set()
        may_go_on.wait(60)

    async def main() -> None:
        async with opened_api(data_dir=tmp_path / "data") as api:
            await fill(api)
            await back_up(api, tmp_path / "b")
            monkeypatch.setattr(Restoration, "fill", fill_and_wait)
            ending = [asyncio.create_task(restore(api, tmp_path / "b", "half", "Canceled"))]
            assert await asyncio.to_thread(is_filled.wait, 60)
            assert "being restored" in (await api.json("GET", "/databases/half/stats", status=503))["Message"]
            await api.json("PUT", "/admin/databases", {"DatabaseName": "Half"}, 409)
            if end == "crash":
                await api.server.databases.delete(["db"], hard=True)
                shutil.copytree(tmp_path / "data", tmp_path / "crashed")
            if end == "delete":
                ending.append(asyncio.create_task(api.server.databases.delete(["half"], hard=False)))
                await asyncio.sleep(0)
            else:
                await api.json(
                    "POST", f"/admin/operations/kill?id={api.server.operations.details()[0]['Id']}", status=204
                )
            may_go_on.set()
            await asyncio.gather(*ending)
            assert "half" not in api.server.databases.names() and not (tmp_path / "data/Databases/half").exists()
            await restore(api, tmp_path / "b", "half")
        if end == "crash":
            server = await Server.start(Settings(data_dir=tmp_path / "crashed"))
            async with asyncio.timeout(60):
                while server.databases.names() or (tmp_path / "crashed/Databases/half").exists():
                    await asyncio.sleep(0.01)
            await server.stop()

    uvloop.run(main())
