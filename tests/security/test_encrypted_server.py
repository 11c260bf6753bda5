"""A server keeps encrypted databases, their keys and its own state unreadable, alone and in a cluster."""

import asyncio
import json
import logging
import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from pynori_core.base import CorruptError

import pynori
from pynori.cli.main import Verbs
from pynori.cluster.consensus.store import Store
from pynori.documents.uploads import Uploads
from pynori.errors import CannotStart, WrongKey
from pynori.security.key_ring import KEYS, KeyRing
from pynori.security.keys import Key
from tests.core.test_encrypted_damage import DATA, LOST, PAGE_SIZE, flip, overwrite_temporary_files
from tests.core.test_encryption import one_megabyte  # noqa: F401  (a fixture)
from tests.encrypted import KEY, MARKER, files_with, nameless_files
from tests.secured import Certificates, SecuredServer, secured_server
from tests.waiting import until

MASTER, OTHER = Key(b"m" * 32), Key(b"o" * 32)
SECRETS = (KEY.secret, KEY.text().encode(), MASTER.secret, MASTER.text().encode())
INDEX = {"Name": "ByText", "Maps": [f'from n in docs.Notes select new {{ n.Text, Other = "{MARKER}" }}']}
NOTE = {"Text": MARKER, "@metadata": {"@collection": "Notes"}}


@pytest.fixture
def settings(tmp_path: Path) -> dict[str, Any]:
    (tmp_path / "master.key").write_text(MASTER.text() + "\n")
    return {"data_dir": tmp_path / "data", "master_key_path": tmp_path / "master.key"}


async def ok(node: SecuredServer, method: str, target: str, body: Any = None) -> Any:
    status, answer = await node.call(method, target, body)
    assert status < 300, answer
    return json.loads(answer or "null")


async def refused(node: SecuredServer, words: str, method: str, target: str, body: Any = None) -> None:
    status, answer = await node.call(method, target, body)
    assert status >= 400 and words in answer.decode() and not any(each in answer for each in SECRETS), answer


async def operate(node: SecuredServer, target: str, body: Any) -> None:
    place = "" if target.startswith("/admin") else "/databases/Vault"
    id = (await ok(node, "POST", target, body))["OperationId"]
    while (state := await ok(node, "GET", f"{place}/operations/state?id={id}"))["Status"] == "InProgress":
        await asyncio.sleep(0.02)
    assert state["Status"] == "Completed", state


async def create(node: SecuredServer, factor: int = 1, **record: Any) -> None:
    await ok(node, "POST", "/admin/secrets?name=Vault", KEY.text().encode())
    await ok(node, "PUT", f"/admin/databases?name=Vault&replicationFactor={factor}", {"Encrypted": True, **record})
    await ok(node, "PUT", "/databases/Vault/docs?id=notes/1", NOTE)


async def found_by_index(node: SecuredServer, name: str = "Vault") -> int:
    query = {"Query": f"from index ByText where Text = '{MARKER}'", "WaitForNonStaleResults": True}
    return len((await ok(node, "POST", f"/databases/{name}/queries", query))["Results"])


def test_no_file_shows_anything(certificates: Certificates, settings: dict[str, Any], caplog: Any) -> None:
    """The marker goes everywhere, also into the state before it has a master key. No file has it, or a key."""
    data, backups = settings["data_dir"], settings["data_dir"].with_name("backups")

    async def run() -> None:
        async with secured_server(certificates, data_dir=data) as node:
            await refused(node, "needs a master key", "PUT", "/admin/databases?name=Vault", {"Encrypted": True})
            await ok(node, "PUT", "/admin/databases?name=Plain", {})
            await ok(node, "PUT", "/databases/Plain/cmpxchg?key=early&index=0", {"Object": MARKER})
        assert files_with(data)
        async with secured_server(certificates, **settings) as node:
            assert MARKER in str(await ok(node, "GET", "/databases/Plain/cmpxchg?key=early"))
            await create(node)
            await ok(node, "PUT", "/databases/Vault/admin/indexes", {"Indexes": [INDEX]})
            await ok(node, "PUT", f"/databases/Vault/cmpxchg?key={MARKER}&index=0", {"Object": MARKER})
            batch = {"Commands": [{"Type": "PUT", "Id": MARKER, "Document": NOTE}], "TransactionMode": "ClusterWide"}
            await ok(node, "POST", "/databases/Vault/bulk_docs", batch)
            await ok(node, "PUT", f"/databases/Vault/attachments?id=notes/1&name={MARKER}", MARKER.encode() * 200_000)
            rows = f"Id,Text\n{MARKER}/1,{MARKER}\n{MARKER},too,many\n".encode()
            await ok(node, "POST", "/databases/Vault/import?collection=Rows&name=rows.csv", rows)
            upload = Uploads(node.server.databases.find("Vault").database.contents)
            await upload.write(MARKER.encode() * 1_000_000)
            assert await found_by_index(node) == 2 and nameless_files(data) and files_with(data, *SECRETS) == []
            upload.close()
            await operate(node, "/admin/compact", {"DatabaseName": "Vault", "Documents": True})
            backup = {"BackupType": "Snapshot", "LocalSettings": {"FolderPath": str(backups)}}
            await operate(node, "/databases/Vault/admin/backup", backup)
            restore = {"BackupLocation": str(next(backups.iterdir())), "EncryptionKey": KEY.text()}
            await operate(node, "/admin/restore/database", {"DatabaseName": "Again", **restore})
        assert files_with(data, *SECRETS) == files_with(backups, *SECRETS) == []
        program = {"master_key_program": "cat", "master_key_arguments": f"'{settings['master_key_path']}'"}
        async with secured_server(certificates, data_dir=data, **program) as node:
            for name in ("Vault", "Again"):
                assert await found_by_index(node, name) == 2
                assert (await ok(node, "GET", f"/databases?name={name}"))["IsEncrypted"]
                content = (await node.call("GET", f"/databases/{name}/attachments?id=notes/1&name={MARKER}"))[1]
                assert content == MARKER.encode() * 200_000

    with caplog.at_level("DEBUG", "pynori"), pytest.MonkeyPatch.context() as patch:
        patch.setattr(logging.getLogger("pynori"), "propagate", True)
        asyncio.run(run())
    logged = str([vars(each) for each in caplog.records]).encode()
    assert b"Again" in logged and not any(each in logged for each in SECRETS)


def test_backup_tasks(certificates: Certificates, settings: dict[str, Any], tmp_path: Path) -> None:
    """A task's chains have the database's key unless it says otherwise. A task for all cannot lay them open."""
    plain = {"EncryptionMode": "None"}
    cases = {"own": (None, KEY), "other": ({"Key": OTHER.text()}, OTHER), "plain": (plain, None), "all": (plain, KEY)}

    async def run() -> None:
        async with secured_server(certificates, **settings) as node:
            await create(node)
            await ok(node, "PUT", "/databases/Vault/admin/indexes", {"Indexes": [INDEX]})
            for notes, (name, (encryption, key)) in enumerate(cases.items(), 2):
                task = {
                    "BackupType": "Snapshot", "FullBackupFrequency": "0 0 29 2 *",
                    "BackupEncryptionSettings": encryption, "LocalSettings": {"FolderPath": str(tmp_path / name)},
                    "RetentionPolicy": {"MinimumBackupCountToKeep": 1},
                }  # fmt: skip
                if name == "all":
                    await ok(node, "PUT", "/admin/configuration/server-wide/backup", task)
                else:
                    await ok(node, "POST", "/databases/Vault/admin/periodic-backup", task)
                told = (await ok(node, "GET", "/databases/Vault/tasks"))["OngoingTasks"][-1]
                start = f"/databases/Vault/admin/backup/database?taskId={told['TaskId']}"
                for is_full in ("true", "true", "false"):
                    await ok(node, "PUT", f"/databases/Vault/docs?id=notes/{name}", NOTE)
                    await operate(node, f"{start}&isFullBackup={is_full}", None)
                files = filter(Path.is_file, (tmp_path / name).rglob("*.pynori-*"))
                assert [told["IsEncrypted"], *("encrypted" in each.name for each in files)] == [key is not None] * 3
                restore = {"BackupLocation": str(tmp_path / name), "EncryptionKey": key and key.text()}
                await operate(node, "/admin/restore/database", {"DatabaseName": name, **restore})
                assert await found_by_index(node, name) == notes

    asyncio.run(run())


def test_life_of_a_key(certificates: Certificates, settings: dict[str, Any]) -> None:
    """No request locks files out. A lost key can be given again, and goes with the last files."""
    secret, other = "/admin/secrets?name=vault", OTHER.text().encode()

    async def run() -> None:
        async with secured_server(certificates, **settings) as node:
            assert len({Key((await node.call("GET", f"{at}/secrets/generate"))[1]) for at in ("", "/admin")}) == 2
            await refused(node, "has no key", "PUT", "/admin/databases?name=Vault", {"Encrypted": True})
            await refused(node, "44 characters", "POST", secret, b"c2hvcnQ=")
            await create(node)
            await refused(node, "overwrite=true", "POST", secret, other)
            await refused(node, "is open", "POST", f"{secret}&overwrite=true", other)
            moving = "/admin/databases/dynamic-node-distribution?name=Vault&enabled=true"
            await refused(node, "lack its key", "POST", moving)
            await ok(node, "DELETE", "/admin/databases", {"DatabaseNames": ["Vault"]})
            await refused(node, "another key", "POST", f"{secret}&overwrite=true", other)
            await refused(node, "are encrypted", "PUT", "/admin/databases?name=Vault", {})
            await ok(node, "PUT", "/admin/databases?name=Vault", {"Encrypted": True})
        KeyRing.read(settings["data_dir"] / KEYS, MASTER).put("Vault", None)
        async with secured_server(certificates, **settings) as node:
            await refused(node, "has no key", "GET", "/databases/Vault/docs?id=notes/1")
            await refused(node, "another key", "POST", secret, other)
            await ok(node, "POST", secret, KEY.text().encode())
            await ok(node, "GET", "/databases/Vault/docs?id=notes/1")
            assert await ok(node, "GET", "/admin/secrets") == {"Keys": ["vault"]}
            await ok(node, "DELETE", "/admin/databases", {"DatabaseNames": ["Vault"], "HardDelete": True})
            assert await ok(node, "GET", "/admin/secrets") == {"Keys": []}
            await ok(node, "PUT", "/admin/databases?name=Vault", {})
            await refused(node, "is not encrypted", "POST", secret, other)
            await asyncio.to_thread(open_with_key, f"{node.url}/New")
            assert node.server.databases.find("New").database.options.key == KEY
            with pytest.raises(WrongKey, match="not encrypted"):
                await asyncio.to_thread(open_with_key, f"{node.url}/Vault")

    def open_with_key(url: str) -> None:
        pynori.open(url, key=KEY, certificate=certificates.server_path, authority=certificates.authority_path).close()

    asyncio.run(run())


def test_starts_that_are_refused(certificates: Certificates, settings: dict[str, Any]) -> None:
    """Each names its cause. A state in the clear that takes the place of the encrypted one gets no keys."""
    data = settings["data_dir"]

    async def start(**given: Any) -> None:
        async with secured_server(certificates, **{"data_dir": data, **given}):
            pass

    asyncio.run(start(**settings))
    shutil.rmtree(data / "System")
    Store.open(data / "System").close()
    for words, given in {
        "provide its master key": {},
        "another master key": {"master_key_program": "echo", "master_key_arguments": OTHER.text()},
        "its output must be 32 bytes": {"master_key_program": "true"},
        "exit code 1": {"master_key_program": "false"},
        "cannot be run": {"master_key_program": str(data / "none")},
        "cannot be read": {"master_key_path": data.with_name("none")},
        "is inside the data directory": {"master_key_path": data / "key"},
        "not both": {**settings, "master_key_program": "true"},
        "needs Security.Certificate.Path": {**settings, "certificate_path": None},
        "System is not encrypted": settings,
    }.items():
        with pytest.raises(CannotStart, match=words):
            asyncio.run(start(**given))


@pytest.mark.parametrize("step", ["_copy_part", "replace_files", "shutil.rmtree"])
def test_a_failure_while_the_state_is_encrypted(
    certificates: Certificates, settings: dict[str, Any], step: str
) -> None:
    """Before the exchange the server can go on without a master key. The next start with one finishes the work."""
    data = settings["data_dir"]

    async def start(method: str, body: Any = None, **given: Any) -> None:
        async with secured_server(certificates, **given) as node:
            await ok(node, method, "/admin/databases?name=Plain", body)

    def fail(*_: object) -> None:
        raise OSError("the disk fails")

    asyncio.run(start("PUT", {"Settings": {"Note": MARKER}}, data_dir=data))
    with pytest.MonkeyPatch.context() as patch, pytest.raises(CannotStart, match="the disk fails"):
        patch.setattr(f"pynori.cluster.consensus.store.{step}", fail)
        asyncio.run(start("GET", **settings))
    if step != "shutil.rmtree":
        asyncio.run(start("GET", data_dir=data))
    assert files_with(data)
    asyncio.run(start("GET", **settings))
    assert files_with(data) == []


def test_encrypted_in_a_record_of_the_first_release(certificates: Certificates, tmp_path: Path) -> None:
    """That release ignored the field. The database opens, and is reported as plain."""

    async def run() -> None:
        async with secured_server(certificates, data_dir=tmp_path) as node:
            await ok(node, "PUT", "/admin/databases?name=Old", {})
            await ok(node, "PUT", "/databases/Old/docs?id=notes/1", NOTE)
            await node.server.state.records.update("Old", lambda record: record.update(Encrypted=True))
        async with secured_server(certificates, data_dir=tmp_path) as node:
            assert node.server.state.records.shared("Old")["Encrypted"]
            await ok(node, "GET", "/databases/Old/docs?id=notes/1")
            assert not (await ok(node, "GET", "/databases?name=Old"))["IsEncrypted"]
            assert not (await ok(node, "GET", "/admin/databases?name=Old"))["Encrypted"]
            assert node.server.databases.problems() == []

    asyncio.run(run())


def test_health_without_a_master_key(certificates: Certificates, tmp_path: Path) -> None:
    """The record reaches the node unchecked, as when it was away at the creation. It makes no plain files."""

    async def run() -> None:
        async with secured_server(certificates, data_dir=tmp_path) as node:
            await node.server.state.records.create({"DatabaseName": "Vault", "Encrypted": True}, 1)
            await until(node.server.databases.failures)
            assert b"unencrypted. Set Security.MasterKey.Path" in (await node.call("GET", "/health"))[1]
            assert not node.server.databases.files.exist("Vault")

    asyncio.run(run())


def test_nothing_leaves_in_the_clear_unasked(certificates: Certificates, settings: dict[str, Any]) -> None:
    """Neither by replication over http, nor by a copy without a key."""
    target = settings["data_dir"].with_name("copy")
    unsecured = {"certificate_path": None, "certificate_authority_path": None, "server_url": "http://127.0.0.1:0"}
    client = {
        "PYNORI_CLIENT_CERTIFICATE": str(certificates.server_path),
        "PYNORI_CLIENT_AUTHORITY": str(certificates.authority_path),
    }

    async def copy(node: SecuredServer, *flags: str) -> str:
        words = ["copy", f"{node.url}/Vault", str(target), *flags]
        return (await asyncio.to_thread(CliRunner(env=client).invoke, Verbs(), words)).output

    async def run() -> None:
        async with secured_server(certificates, **settings) as node, secured_server(certificates, **unsecured) as plain:
            await plain.server.databases.create({"DatabaseName": "Open"}, 1)
            await create(
                node, RavenConnectionStrings={"open": {"Database": "Open", "TopologyDiscoveryUrls": [plain.url]}},
                ExternalReplications=[{"ConnectionStringName": "open"}],
            )  # fmt: skip
            async with asyncio.timeout(120):
                while "replicated over https" not in str(await ok(node, "GET", "/databases/Vault/tasks")):
                    assert plain.server.databases.find("Open").database.get("notes/1") is None
                    await asyncio.sleep(0.02)
            assert "--target-key-file or --in-the-clear" in await copy(node) and not target.exists()
            assert "Documents: 1" in await copy(node, "--in-the-clear")

    asyncio.run(run())


def test_keys_in_a_cluster(certificates: Certificates, settings: dict[str, Any]) -> None:
    """A key reaches the nodes of the group and no others, and leaves with an instance."""
    data = settings["data_dir"]

    def has_note(node: SecuredServer) -> bool:
        opened, _ = node.server.databases.look_up("vault")
        return opened is not None and opened.database.get("notes/1") is not None

    async def run() -> None:
        async with AsyncExitStack() as stack:
            a, b, c, bare = [
                await stack.enter_async_context(secured_server(certificates, **{**given, "data_dir": data / tag}))
                for tag, given in zip("ABCD", [settings, settings, settings, {}], strict=True)
            ]
            await a.server.nodes.add(b.url, "B", is_watcher=True)
            await create(a, factor=2)
            await refused(a, "needs a master key", "PUT", f"/admin/cluster/node?url={bare.url}")
            await a.server.nodes.add(c.url, "C", is_watcher=True)
            await until(lambda: has_note(b) and c.server.state.records.has("Vault"))
            assert await ok(c, "GET", "/admin/secrets") == {"Keys": []}
            await refused(a, "Node A: ", "POST", "/admin/secrets/distribute?name=Vault&node=A", OTHER.text().encode())
            await ok(a, "POST", "/admin/secrets/distribute?name=Vault&node=C", OTHER.text().encode())
            await refused(a, "different keys", "PUT", "/admin/databases/node?name=Vault&node=C")
            await ok(a, "POST", "/admin/secrets/distribute?name=Vault&node=A&node=C&overwrite=true", KEY.secret)
            await ok(a, "PUT", "/admin/databases/node?name=Vault")
            await until(lambda: has_note(c))
            deletion = {"DatabaseNames": ["Vault"], "HardDelete": True, "FromNodes": ["B"]}
            await ok(a, "DELETE", "/admin/databases", deletion)
            await until(lambda: not b.server.databases.keys.ring().names())
        assert files_with(data, *SECRETS) == []

    asyncio.run(run())


def test_kept_files_are_taken_over_with_their_key(certificates: Certificates, settings: dict[str, Any]) -> None:
    """The nodes compare encrypted folders, and no copy of their documents is ever made in the clear."""
    data = settings["data_dir"]
    creation = "/admin/databases?name=Vault&replicationFactor=3"

    def has_note(node: SecuredServer) -> bool:
        opened, _ = node.server.databases.look_up("vault")
        return opened is not None and opened.database.options.key == KEY and opened.database.get("notes/1") is not None

    async def run() -> None:
        async with AsyncExitStack() as stack:
            a, b, c = [
                await stack.enter_async_context(secured_server(certificates, **{**settings, "data_dir": data / tag}))
                for tag in "ABC"
            ]
            await a.server.nodes.add(b.url, "B", is_watcher=False)
            await a.server.nodes.add(c.url, "C", is_watcher=False)
            await create(a, factor=2, Topology={"Members": ["A", "B"]})
            await ok(a, "DELETE", "/admin/databases", {"DatabaseNames": ["Vault"]})
            await refused(c, "are encrypted", "PUT", creation, {})
            await refused(c, "are encrypted", "PUT", creation, {"Settings": {"Replication.Consistency": "Eventual"}})
            await ok(c, "PUT", creation, {"Encrypted": True})
            await until(lambda: all(map(has_note, (a, b, c))))
        assert files_with(data) == [] and files_with(data, *SECRETS) == []

    asyncio.run(run())


@pytest.mark.usefixtures("one_megabyte")
def test_a_database_that_has_lost_a_page_is_opened_again(certificates: Certificates, settings: dict[str, Any]) -> None:
    """Another database is served meanwhile. Afterwards it takes writes, and its index goes on."""
    folder = settings["data_dir"] / "Databases" / "Vault"
    puts = [{"Type": "PUT", "Id": f"large/{number}", "Document": {"Text": "x" * 3_000}} for number in range(1_500)]

    async def run() -> None:
        async with secured_server(certificates, **settings) as node:
            await create(node)
            await ok(node, "PUT", "/admin/databases?name=Plain", {})
            await ok(node, "PUT", "/databases/Vault/admin/indexes", {"Indexes": [INDEX]})
            await ok(node, "POST", "/databases/Vault/bulk_docs", {"Commands": puts})
            assert await found_by_index(node) == 1
            database = node.server.databases.find("Vault").database
            indexes = node.server.databases.find("Vault").indexes
            index = indexes.find(INDEX["Name"])
            indexing = indexes._workers[index]._task
            await asyncio.to_thread(database.checkpoint)
            waiting = database.items_since(400)
            next(waiting)
            for _ in range(2):
                assert len(list(database.items_since(600))) > 900
            pages = range((folder / DATA).stat().st_size // PAGE_SIZE)
            flip(folder, pages)
            overwrite_temporary_files(folder)
            with pytest.raises(CorruptError, match=LOST):
                next(waiting)
            flip(folder, pages)
            waiting.close()
            index.wake()
            await ok(node, "PUT", "/databases/Plain/docs?id=notes/1", NOTE)
            await node.server.databases.restart_failed()
            await until(lambda: any(opened.name == "Vault" for opened in node.server.databases.open_databases()))
            await ok(node, "PUT", "/databases/Vault/docs?id=notes/2", NOTE)
            assert await found_by_index(node) == 2
            await indexing  # it has ended without an exception

    asyncio.run(run())


def test_staged_rows_reach_no_file_in_the_clear(certificates: Certificates, settings: dict[str, Any]) -> None:
    def load(url: str) -> None:
        staged_ids = []

        def stage_and_note(transaction: Any) -> None:
            stage(transaction)
            staged_ids.append(transaction.staged.staged_id)

        with pynori.open(url, certificate=certificates.server_path, authority=certificates.authority_path) as db:
            stage = db.backend.stage
            db.backend.stage = stage_and_note
            rows = db.collection("Rows")
            ids = rows.put_many([{"Text": MARKER * 10}] * 8_000)
            assert staged_ids and all(staged_ids)
            assert len(rows) == 8_000
            assert rows[ids[-1]]["Text"] == MARKER * 10

    async def run() -> None:
        async with secured_server(certificates, **settings) as node:
            await create(node)
            await asyncio.to_thread(load, f"{node.url}/Vault")

    asyncio.run(run())
    assert not files_with(settings["data_dir"])


def test_replication_feeds_an_unencrypted_database_only_if_that_is_allowed(
    certificates: Certificates, settings: dict[str, Any]
) -> None:
    async def run() -> None:
        async with secured_server(certificates, **settings) as node:
            await node.server.databases.create({"DatabaseName": "Open"}, 1)
            target = node.server.databases.find("Open").database
            await create(
                node, RavenConnectionStrings={"open": {"Database": "Open", "TopologyDiscoveryUrls": [node.url]}}
            )
            route, task = "/databases/Vault/admin/tasks/external-replication", {"ConnectionStringName": "open"}
            task_id = (await ok(node, "POST", route, {"Watcher": task}))["TaskId"]
            async with asyncio.timeout(120):
                while "Choose an encrypted target" not in str(await ok(node, "GET", "/databases/Vault/tasks")):
                    assert target.get("notes/1") is None
                    await asyncio.sleep(0.02)
            await ok(
                node, "POST", route, {"Watcher": task | {"TaskId": task_id, "AllowEtlOnNonEncryptedChannel": True}}
            )
            await until(lambda: target.get("notes/1") is not None)

    asyncio.run(run())
