"""A command that is given a wrong name, or is repeated, deletes and replaces nothing."""

import gzip
from pathlib import Path

import pytest

import pynori
from pynori import limits
from pynori.cli import exit_codes
from pynori.client.http import HttpClient, RequestFailed
from tests.backup.test_commands import run
from tests.compat.make_schemas import unpack_folder
from tests.compat.make_tables import HERE
from tests.sharding.databases import running_cluster
from tests.system.official.conftest import server_url as server_url


@pytest.fixture
def url(server_url: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    """The address of a new database with one document, on the server that commands ask."""
    monkeypatch.setenv("PYNORI_URL", server_url)
    monkeypatch.chdir(tmp_path)
    with pynori.open(address := f"{server_url}/{tmp_path.name}") as db:
        db.collection("Orders").put({})
    return address


@pytest.mark.parametrize(
    "line",
    [
        "database delete Shpo",
        "database delete Shpo --dry-run",
        "database remove-node Shpo A",
        "export --database Shpo",
        "export --folder Shpo",
        "query Shpo from",
        "query URL/Shpo from",
        "backup Shpo backups",
        "backup URL/Shpo backups",
        "copy Shpo copy",
        "copy URL/Shpo copy",
        "schema remove URL/Shpo Orders",
        "compression show Shpo",
    ],
)
def test_an_unknown_database_is_an_error_and_is_not_created(url: str, server_url: str, line: str) -> None:
    run(*line.replace("URL", server_url).split(), code=exit_codes.NOT_FOUND)
    assert "Shpo" not in run("database", "list").stdout and not list(Path().iterdir())


def test_a_schema_is_not_checked_against_a_misspelt_collection(url: str) -> None:
    Path("schema.json").write_text("{}")
    run("schema", "check", url, "Orders", "schema.json")
    run("schema", "check", url, "Order", "schema.json", code=exit_codes.NOT_FOUND)


def test_removing_the_only_node_does_not_delete_the_database(url: str, tmp_path: Path) -> None:
    for options in ([], ["--yes"], ["--force"], ["--dry-run"]):
        assert "database delete" in run("database", "remove-node", tmp_path.name, "A", *options, code=1).stderr
    assert "1 result" in run("query", url, "from Orders").stderr


@pytest.mark.parametrize("is_server_wide", [False, True])
def test_a_second_schedule_replaces_no_destination_unasked(url: str, is_server_wide: bool) -> None:
    database = "*" if is_server_wide else url
    options = ["--full", "0 0 1 1 *", "--keep-for", "14d"]
    for _ in range(2):
        run("backup", "schedule", database, "first", *options)
    assert "LocalSettings" in run("backup", "schedule", database, "second", *options, code=exit_codes.CONFLICT).stderr
    assert "RetentionPolicy" in run("backup", "schedule", database, "first", *options[:2], code=6).stderr
    run("backup", "schedule", database, "second", *options, "--replace")
    run("backup", "schedule", database, "second", *options)
    run("backup", "unschedule", database)


def test_a_second_snapshot_schedule_replaces_nothing_unasked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = str(tmp_path / "first"), str(tmp_path / "second")
    yearly = ("--at", "0 0 1 1 *")
    with running_cluster(tmp_path, 1, "--rpc-addr", "127.0.0.1:0") as cluster:
        monkeypatch.setenv("PYNORI_URL", cluster.nodes[0].url)
        run("shard", "schedule", first, *yearly)
        assert "--replace" in run("shard", "schedule", second, *yearly, code=exit_codes.CONFLICT).stderr
        assert first in run("shard", "schedules", "--json").stdout
        run("shard", "schedule", second, *yearly, "--replace")
        listed = run("shard", "schedules", "--json").stdout
        assert second in listed and first not in listed


def test_a_schedule_refuses_credentials_that_expire(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
        monkeypatch.setenv(name, "temporary")
    monkeypatch.setenv("AWS_ENDPOINT_URL", url.rpartition("/")[0])
    refusal = run("backup", "schedule", url, "s3://backups/shop", code=exit_codes.WRONG_USAGE)
    assert "AWS_SESSION_TOKEN" in refusal.stderr
    assert "no backup task" in run("backup", "status", url).stdout


def test_a_database_with_fewer_copies_than_asked_for_is_not_a_success(url: str) -> None:
    created = run("database", "create", "Few", "--replication-factor", 3, code=exit_codes.PARTLY_DONE)
    assert "fewer than 3 copies" in created.stderr
    run("database", "create", "Any")
    for name in ("Few", "Any"):
        run("database", "delete", name, "--yes")


def test_a_compaction_keeps_tombstones_unless_it_is_asked_to_purge(tmp_path: Path) -> None:
    count = limits.COMPACT_TOMBSTONES_KEPT + 50
    with pynori.open(tmp_path / "db") as db:
        rows = db.collection("Rows")
        rows.put_many({"n": number} for number in range(count))
        position = db.watch().position
        rows.where().delete()
    run("compact", tmp_path / "db")
    with pynori.open(tmp_path / "db") as db:
        assert len(list(db.watch(since=position, timeout=0))) == count
    assert "Purged 50 tombstones" in run("compact", tmp_path / "db", "--purge-tombstones").stderr


def test_the_folder_of_a_strong_member_is_read_with_a_doubt_and_never_written(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2) as cluster:
        served = cluster.create(0, 2, Settings={"Replication.Consistency": "Strong"})
        served.store({"things/1": {}})
        served.load("things/1")  # The first node has it then, whichever leads.
        folder = cluster.nodes[0].directory / "Databases" / served.name
    (schema := tmp_path / "schema.json").write_text("{}")
    (rows := tmp_path / "rows.jsonl").write_text('{"n": 1}')
    before = run("export", "--folder", folder, code=exit_codes.PARTLY_DONE)
    assert "things/1" in before.stdout and "member of a strong database" in before.stderr
    for words in (
        ("import", rows, "--folder", folder, "--collection", "Rows"),
        ("schema", "set", folder, "Things", schema),
        ("compression", "enable", folder),
    ):
        assert "Nothing was changed" in run(*words, code=exit_codes.FAILED).stderr
    assert run("export", "--folder", folder, code=exit_codes.PARTLY_DONE).stdout == before.stdout
    assert "Things" not in run("schema", "list", folder, code=exit_codes.PARTLY_DONE).stdout
    run("backup", folder, tmp_path / "backups", code=exit_codes.PARTLY_DONE)
    assert list((tmp_path / "backups").iterdir())


@pytest.mark.parametrize("shard_count", [0, 3])
def test_the_server_exports_no_unknown_collection(tmp_path: Path, shard_count: int) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        served = cluster.create(shard_count)
        with pynori.open(f"{served.url}/{served.name}") as db, HttpClient(served.url) as client:
            db.collection("Orders").put({}, id="orders/1")
            db.delete(db.collection("Emptied").put({}, id="emptied/1"))
            path = f"/databases/{served.name}/export?collection="
            assert b"orders/1" in client.request("GET", f"{path}orders")
            assert client.request("GET", f"{path}Emptied") == b""
            with pytest.raises(RequestFailed, match="no collection 'Order'"):
                client.request("GET", f"{path}Order")


def test_no_schema_or_compression_is_set_for_a_misspelt_collection(tmp_path: Path) -> None:
    folder = tmp_path / "shop"
    with pynori.open(folder) as db:
        db.collection("Orders").put({"n": 1})
    (schema := tmp_path / "schema.json").write_text("{}")
    for group, action, *rest in (("schema", "set", schema), ("compression", "enable")):
        refused = run(group, action, folder, "Ordres", *rest, code=exit_codes.NOT_FOUND)
        assert "Did you mean 'Orders'?" in refused.stderr and "--allow-empty" in refused.stderr
        run(group, action, folder, "orders", *rest)
        run(group, action, folder, "Later", *rest, "--allow-empty")
        run(group, action, folder, "Later", *rest)
    assert "Ordres" not in run("schema", "list", folder).stdout
    assert run("compression", "show", folder).stdout == "Later\n"


def test_a_conflict_does_not_hinder_the_check_of_a_name(tmp_path: Path) -> None:
    unpack_folder(tmp_path, HERE / "7" / "database.tar.xz")  # The document both/1 is in conflict.
    run("compression", "enable", tmp_path, "Orders")
    run("compression", "enable", tmp_path, "Ordres", code=exit_codes.NOT_FOUND)


@pytest.mark.parametrize(
    "line",
    [
        "export --database DB --collection Orders --collection Users -o out",
        "export --database DB --format dump --only Documents --only=Indexes -o out",
        "import - --database DB --collection Rows --id-field a --id-field b",
        "backup schedule DB out --name a --name b",
        "database create other --replication-factor 1 --replication-factor 2",
    ],
)
def test_an_option_with_one_value_is_not_given_twice(url: str, tmp_path: Path, line: str) -> None:
    assert "was given 2 times" in run(*line.replace("DB", tmp_path.name).split(), code=2).stderr
    assert not list(Path().iterdir())


@pytest.mark.parametrize(("method", "route"), [("GET", "export"), ("POST", "import")])
def test_a_request_does_not_name_two_collections(url: str, server_url: str, method: str, route: str) -> None:
    path = f"/databases/{url.rpartition('/')[2]}/{route}?collection=Orders&collection=Users"
    with HttpClient(server_url) as client, pytest.raises(RequestFailed, match="was given 2 times"):
        client.request(method, path, b"id,name\n1,Ada\n" if method == "POST" else None)


def test_the_dump_of_a_collection_has_no_compare_exchange_values(url: str, server_url: str, tmp_path: Path) -> None:
    with HttpClient(server_url) as client:
        client.call("PUT", f"/databases/{tmp_path.name}/cmpxchg?key=emails/ada&index=0", {"Object": "users/1"})
    for options, has_value in ([], False), (["--only", "Documents,CompareExchange"], True):
        run("export", "--database", tmp_path.name, "--collection", "Orders", "--gzip", "-o", "o.ravendbdump", *options)
        dump = gzip.decompress(Path("o.ravendbdump").read_bytes())
        assert b"Orders" in dump and (b"emails/ada" in dump) == has_value
