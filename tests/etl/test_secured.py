"""On a secured server, ETL and CDC show no password below an operator, and use only the folders that are allowed."""

import io
import json
import zipfile

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cli.etl import command
from tests.access.conftest import started
from tests.cdc.sinks import root
from tests.waiting import wait_until

BASE = "/databases/vault"
SCRIPT = "loadTot({ link: 'https://'+this['@metadata']['@id'] })"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("secured")


@pytest.fixture(scope="module")
def node(certificates, folder):
    """`vault` is encrypted. The data directory is within Etl.LocalRootPath."""
    (folder / "master.key").write_bytes(bytes(32))
    (folder / "master.key").chmod(0o600)
    with started(certificates, data_dir=folder / "data", etl_root=folder, master_key_path=folder / "master.key") as it:
        it.root.call("POST", "/admin/secrets?name=vault", b"A" * 43 + b"=", 201)
        it.root.call("PUT", "/admin/databases?name=vault", {"DatabaseName": "vault", "Encrypted": True}, 201)
        it.create("plain")
        yield it


def define(client, kind, name, script, **fields):
    transforms = [{"Name": "s", "ApplyToAllDocuments": True, "Script": script}]
    task = {"EtlType": kind, "Name": name, "ConnectionStringName": name, "Transforms": transforms, **fields}
    client.call("PUT", "/databases/plain/admin/etl", task)


def test_a_cdc_sink_into_an_encrypted_database(node, folder, postgresql, capfd):
    """The password is in a file, whose relative path begins at Etl.LocalRootPath. Another is in the string."""
    admin, writer, reader = (node.user(vault=access) for access in ("Admin", "ReadWrite", "Read"))
    name = postgresql.name
    postgresql.execute(f"create user {name} superuser password 'hunter2'")
    postgresql.execute("create table t (id int primary key, v text, j text, b bytea)")
    postgresql.execute("insert into t values (1, 'plain-marker', '1', 'plain-marker'), (2, '', '{', '')")
    (folder / "pgpass").write_text("*:*:*:*:hunter2\n")
    (folder / "pgpass").chmod(0o600)
    url = f"postgresql://{name}@127.0.0.1:{postgresql.server.port}/{name}?passfile=pgpass&sslpassword=hunter2"
    string = {"Name": "pg", "Type": "Sql", "ConnectionString": url}
    node.root.call("PUT", f"{BASE}/admin/connection-strings", string)
    task = {"Name": "legacy", "ConnectionStringName": "pg", "Tables": [root("t", "id v j:Json b:Attachment")]}
    for path in ("schema", "test", "dry-run"):
        admin.refusal("POST", f"{BASE}/admin/cdc-sink/{path}", {"Connection": string, "Configuration": task})
    for client in (writer, reader):
        client.refusal("PUT", f"{BASE}/admin/cdc-sink", task)
        client.refusal("POST", f"{BASE}/admin/etl/retry?configurationName=legacy")
    assert "verified TLS" in admin.call("PUT", f"{BASE}/admin/cdc-sink", task, 400)["Message"]
    task["AllowEtlOnNonEncryptedChannel"] = True
    admin.refusal("PUT", f"{BASE}/admin/cdc-sink", task)
    task_id = node.root.call("PUT", f"{BASE}/admin/cdc-sink", task)["TaskId"]
    wait_until(lambda: "not valid JSON" in str(reader.call("GET", f"{BASE}/etl/stats")))
    postgresql.execute("update t set j = '2'")
    wait_until(lambda: [each["j"] for each in reader.call("GET", f"{BASE}/docs?startsWith=T/")["Results"]] == [2, 2])
    assert reader.call("GET", f"{BASE}/attachments?id=T/1&name=b") == b"plain-marker"
    verify = f"{BASE}/admin/etl/verify?configurationName=legacy"
    writer.refusal("POST", verify)
    writer.call("DELETE", f"{BASE}/docs?id=T/1", None, 204)
    state = f"{BASE}/operations/state?id={admin.call('POST', verify, {'Repair': True})['OperationId']}"
    reader.refusal("GET", state)
    wait_until(lambda: admin.call("GET", state)["Status"] != "InProgress")
    assert admin.call("GET", state)["Result"]["Repaired"] == 1

    paths = ("tasks", "etl/stats", f"task?key={task_id}&type=CdcSink", "docs")
    shown = [client.call("GET", f"{BASE}/{path}") for client in (admin, reader) for path in paths]
    shown += [admin.call("GET", f"{BASE}/admin/connection-strings"), admin.call("GET", "/databases")]
    with zipfile.ZipFile(io.BytesIO(node.root.call("GET", "/admin/monitoring/package"))) as package:
        shown += map(package.read, package.namelist())
    assert "hunter2" not in f"{shown} {capfd.readouterr()}"
    stored = b"".join(each.read_bytes() for each in (folder / "data").rglob("*") if each.is_file())
    assert b"hunter2" not in stored and b"plain-marker" not in stored
    admin.call("DELETE", f"{BASE}/admin/tasks?id={task_id}&type=CdcSink")
    wait_until(lambda: not postgresql.execute("select 1 from pg_replication_slots where database = %s", [name]))


def test_a_database_admin_reads_a_script_as_it_is(node):
    admin, string = node.user(plain="Admin"), {"Name": "link", "Type": "Sql", "ConnectionString": "sqlite:///a.db"}
    node.root.call("PUT", "/databases/plain/admin/connection-strings", string)
    define(admin, "Sql", "link", SCRIPT, Disabled=True, SqlTables=[{"TableName": "t", "DocumentIdColumn": "id"}])
    found = admin.call("GET", "/databases/plain/task?taskName=link&type=SqlEtl")
    assert found["Configuration"]["Transforms"][0]["Script"] == SCRIPT


@pytest.mark.parametrize(("table", "words"), [("data", "in the data directory"), ("link", "outside Etl.LocalRootPath")])
def test_the_name_of_a_table_leads_into_no_other_folder(node, folder, tmp_path, monkeypatch, table, words):
    monkeypatch.setattr(limits, "ETL_PARQUET_PAUSE_MS", 0)
    if table == "link":
        (folder / "link").symlink_to(tmp_path)
    admin, string = node.user(plain="Admin"), {"Name": f"to {table}", "Type": "Olap"}
    node.root.call("PUT", "/databases/plain/admin/connection-strings", string | {"LocalSettings": {"FolderPath": "."}})
    define(admin, "Olap", f"to {table}", f"loadTo{table}(noPartition(), {{ n: 1 }})")
    wait_until(lambda: words in json.dumps(admin.call("GET", "/databases/plain/etl/stats")))
    assert not list((folder / table).glob("*.parquet"))


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ("sslmode=require", 400),
        ("sslmode=verify-ca", 400),
        ("sslmode=verify-ca&sslrootcert=authority.pem", 200),
        ("sslmode=verify-full", 200),
    ],
)
def test_an_encrypted_database_feeds_only_a_verified_server(node, postgresql, options, status):
    url = f"postgresql://app@127.0.0.1:{postgresql.server.port}/{postgresql.name}?{options}"
    node.root.call("PUT", f"{BASE}/admin/connection-strings", {"Name": options, "Type": "Sql", "ConnectionString": url})
    task = {
        "EtlType": "Sql",
        "Name": options,
        "ConnectionStringName": options,
        "Disabled": True,
        "SqlTables": [{"TableName": "t", "DocumentIdColumn": "id"}],
        "Transforms": [{"Name": "s", "Collections": ["Orders"], "Script": "loadTot({})"}],
    }
    node.root.call("PUT", f"{BASE}/admin/etl", task, status)


@pytest.mark.parametrize("path", ["etl", "cdc-sink"])
def test_the_command_lets_an_existing_task_go_on_without_verified_tls(node, certificates, postgresql, path):
    name = f"unverified-{path}"
    postgresql.execute("create table t (id text primary key)")
    task = {"Name": name, "ConnectionStringName": name, "Disabled": True}
    if path == "etl":
        node.root.call("PUT", f"{BASE}/docs?id=a", {"@metadata": {"@collection": "Sent"}}, 201)
        task |= {"EtlType": "Sql", "SqlTables": [{"TableName": "t", "DocumentIdColumn": "id"}]}
        task["Transforms"] = [{"Name": "s", "Collections": ["Sent"], "Script": "loadTot({})"}]
    else:
        postgresql.execute("insert into t values ('a')")
        task["Tables"] = [root("t", "id") | {"CollectionName": "Received"}]
    string = {"Name": name, "Type": "Sql", "ConnectionString": f"{postgresql.url}?sslmode=verify-full"}
    node.root.call("PUT", f"{BASE}/admin/connection-strings", string)
    node.root.call("PUT", f"{BASE}/admin/{path}", task)

    def etl(action, *words):
        tls = ("--certificate", str(certificates.server_path), "--authority", str(certificates.authority_path))
        result = CliRunner().invoke(command, [action, f"{node.url}/vault", name, *words, *tls])
        assert result.exit_code == 0, result.output

    def statistics():
        return node.root.call("GET", f"{BASE}/etl/stats?name={name}")["Results"][0]["Stats"][0]["Statistics"]

    etl("update", "--to", postgresql.url)
    etl("enable")
    wait_until(lambda: "--allow-unencrypted" in str(statistics()["Error"]))
    etl("update", "--allow-unencrypted")
    if path == "etl":
        wait_until(lambda: postgresql.execute("select id from t") == [("a",)])
    else:
        wait_until(lambda: node.root.call("GET", f"{BASE}/docs?startsWith=Received/")["Results"])
    etl("remove")
    wait_until(lambda: not postgresql.execute("select 1 from pg_replication_slots where database = current_database()"))


def test_an_encrypted_database_is_not_stored_in_the_clear_unless_that_is_chosen(node, certificates, folder):
    node.root.call("POST", "/admin/secrets?name=safe", b"B" * 42 + b"A=", 201)
    node.root.call("PUT", "/admin/databases?name=safe", {"DatabaseName": "safe", "Encrypted": True}, 201)
    node.create("open")
    node.root.call("PUT", f"{BASE}/docs?id=secrets/1", {"@metadata": {"@collection": "Secrets"}}, 201)

    def create(name, url, *words, script="loadToSecrets(this)"):
        tls = ("--certificate", str(certificates.server_path), "--authority", str(certificates.authority_path))
        words = ("--to", url, "--collection", "Secrets", "--script", "-", *words, *tls)
        return CliRunner().invoke(command, ["create", f"{node.url}/vault", name, *words], input=script)

    def has_copy(database):
        return bool(node.root.call("GET", f"/databases/{database}/docs?startsWith=secrets/")["Results"])

    for refused in (
        create("refused", f"{node.url}/open"),
        create("refused", f"{node.url}/open", "--replace"),
        create("refused", "sqlite:///secrets.db"),
        create("refused", "parquet:///secrets", script="loadToSecrets(noPartition(), this)"),
    ):
        assert refused.exit_code and "--allow-unencrypted" in refused.output
    assert create("safe", f"{node.url}/safe").exit_code == 0
    wait_until(lambda: has_copy("safe"))

    node.root.call("DELETE", "/admin/databases", {"DatabaseNames": ["safe"], "HardDelete": True})
    node.create("safe")
    node.root.call("PUT", f"{BASE}/docs?id=secrets/2", {"@metadata": {"@collection": "Secrets"}}, 201)
    wait_until(lambda: "has been replaced" in str(node.root.call("GET", f"{BASE}/etl/stats?name=safe")))
    node.root.call("RESET", f"{BASE}/admin/etl?configurationName=safe")
    wait_until(lambda: "--allow-unencrypted" in str(node.root.call("GET", f"{BASE}/etl/stats?name=safe")))
    assert not has_copy("safe") and not has_copy("open")

    assert create("open", f"{node.url}/open", "--allow-unencrypted").exit_code == 0
    wait_until(lambda: has_copy("open"))
