"""Drives the Studio's pages for tasks, settings and server operations in a browser, against one server process."""

import re
import sqlite3
import zipfile
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import IncompleteRead
from pathlib import Path
from urllib.request import urlopen

import pytest
from playwright.sync_api import Page, expect

from pynori.backup.destinations import Bucket
from tests.etl.test_queues import kafka  # noqa: F401  (a fixture)
from tests.ports import free_port
from tests.studio.administering import fill, main, new_connection, new_task, row
from tests.studio.conftest import check_accessibility, click, confirm, press, visit, write
from tests.system.scenarios.scenario import Scenario
from tests.waiting import wait_until

MARKUP = "<b>Tom & Jerry</b>"


class OneNode(Scenario):
    """A scenario whose node runs the key-value service, and counts queries of 100 ms as slow."""

    def serve_command(self, node: int) -> list[str]:
        key_value = ("--rpc-addr", f"127.0.0.1:{free_port()}", "--total-shards", "16")
        return [*super().serve_command(node), "--slow-query-ms", "100", *key_value]


@pytest.fixture(scope="module")
def scenario() -> Iterator[Scenario]:
    running = OneNode("studio", quiet=True)
    running.start(1)
    yield running
    running.end()


@pytest.fixture
def database(scenario: Scenario, request: pytest.FixtureRequest) -> str:
    """Create a database with three users that have an address and one that has none, and return its name."""
    name = request.node.name.removeprefix("test_")
    scenario.create(1, name)
    for number, city in enumerate(("Oslo", "Oslo", MARKUP, None), 1):
        address = {"Address": {"City": city}} if city else {}
        scenario.put(
            1, name, f"users/{number}", {"Name": f"N{number}", **address, "@metadata": {"@collection": "Users"}}
        )
    return name


def test_backups(page: Page, scenario: Scenario, database: str, tmp_path: Path) -> None:
    """An encrypted backup is scheduled, fails, is corrected, runs and is restored."""
    (tmp_path / "file").touch()
    visit(page, scenario.url(1), "databases/tasks", database=database)
    expect(main(page)).to_contain_text("A replica is not a backup")
    check_accessibility(page, "tasks-empty")
    click(page, "Schedule a backup")
    fill(
        page,
        Folder=str(tmp_path / "in" / "backups"),
        Keep_backups_for="soon",
    )
    page.get_by_label("Full backups, as a cron expression").fill("30 4 * * 1")
    expect(main(page)).to_contain_text("Every Monday at 04:30")
    page.get_by_label("Incremental backups", exact=True).select_option("Never")
    press(page, "Test the destination")
    expect(main(page)).to_contain_text("The folder will be created")
    assert [path.name for path in tmp_path.iterdir()] == ["file"]
    page.get_by_label("Encryption").select_option("With a key of its own")
    key = page.get_by_label("Key", exact=True).input_value()
    press(page, "Save")
    expect(main(page).get_by_role("alert")).to_contain_text("must be a duration")
    check_accessibility(page, "backup-editor")
    fill(page, Keep_backups_for="3d", Name="Nightly")
    press(page, "Save")
    expect(row(page, "Nightly")).to_contain_text("next in")
    click(row(page, "Nightly"), "Edit")
    expect(page.get_by_label("Keep backups for")).to_have_value("3d")
    fill(page, Folder=str(tmp_path / "file" / "backups"))
    press(page, "Test the destination")
    expect(main(page).get_by_role("alert")).to_contain_text("is in the way")
    press(page, "Save")
    press(page, "Back up now")
    confirm(page, "Back up now")
    expect(row(page, "Nightly")).to_contain_text("failing")
    (tmp_path / "file").unlink()
    press(page, "Back up now")
    confirm(page, "Back up now")
    expect(row(page, "Nightly")).to_contain_text("scheduled")

    click(page, "Restore")
    expect(page.get_by_label("Folder", exact=True)).to_have_value(str(tmp_path / "file" / "backups"))
    press(row(page, "encrypted"), "Restore")
    fill(page, Key_of_the_backup=key)
    confirm(page, "Restore")
    expect(main(page)).to_contain_text("backups-restored was restored")
    check_accessibility(page, "restore")
    assert scenario.field(1, "backups-restored", "users/1", "Name") == "N1"


def test_a_backup_task_keeps_its_choice_of_secrets(
    page: Page, scenario: Scenario, database: str, tmp_path: Path
) -> None:
    secrets = page.get_by_label("Include the passwords and keys of tasks")
    visit(page, scenario.url(1), "databases/tasks", database=database)
    click(page, "Schedule a backup")
    expect(secrets).not_to_be_checked()
    fill(page, Folder=str(tmp_path))
    for name, is_included in (("First", True), ("Renamed", True), ("Last", False)):
        fill(page, Name=name)
        if name != "Renamed":
            secrets.set_checked(is_included)
        press(page, "Save")
        click(row(page, name), "Edit")
        expect(page.get_by_label("Name", exact=True)).to_have_value(name)
        expect(secrets).to_be_checked(checked=is_included)


def test_a_bucket_for_all_databases(s3_settings: dict, page: Page, scenario: Scenario, database: str) -> None:
    """A server-wide task is tested and saved. Each database shows it, and can only run it."""
    visit(page, scenario.url(1), "server", view="Backups")
    click(page, "Schedule a backup of all databases")
    page.get_by_label("To a folder of the server").uncheck()
    page.get_by_label("To an S3 bucket").check()
    names = {"Bucket": "BucketName", "Folder_in_the_bucket": "RemoteFolderName", "Endpoint": "CustomServerUrl"}
    fill(page, Name="All", Secret_key="wrong", Access_key=s3_settings["AwsAccessKey"])
    fill(page, **{label: s3_settings[name] for label, name in names.items()})
    press(page, "Test the destination")
    expect(main(page).get_by_role("alert")).to_contain_text("403")
    fill(page, Secret_key=s3_settings["AwsSecretKey"])
    press(page, "Test the destination")
    expect(main(page)).to_contain_text("This node can write to s3://")
    assert Bucket(s3_settings).list() == []
    check_accessibility(page, "bucket")
    press(page, "Save")
    expect(row(page, "All")).to_contain_text("Every day at 02:00")
    check_accessibility(page, "server-backups")
    visit(page, scenario.url(1), "databases/tasks", database=database)
    expect(row(page, "All").get_by_role("button")).to_have_text(["Back up now"])
    click(row(page, "All"), "Edit")
    press(row(page, "All"), "Delete")
    confirm(page, "Delete")
    expect(main(page)).to_contain_text("No backup applies to all databases")


def test_tasks(page: Page, scenario: Scenario, database: str, tmp_path: Path) -> None:
    """A subscription and an ETL task are tested and saved, and the list shows their lag and their errors."""
    visit(page, scenario.url(1), "databases/tasks", database=database)
    new_task(page, "Subscription")
    fill(page, Name="Norway")
    write(page, "Query", "from Users where Address.City = 'Oslo'")
    press(page, "Test")
    expect(main(page)).to_contain_text('"N2"')
    press(page, "Save")
    expect(row(page, "Norway")).to_contain_text("4 documents")
    click(page, "Norway")
    expect(main(page)).to_contain_text("Query: from Users where")
    check_accessibility(page, "task-subscription")
    click(page, "Edit")
    press(page, "Save")

    with closing(sqlite3.connect(tmp_path / "sql.db", isolation_level=None)) as sql:
        sql.execute("CREATE TABLE Users (Id TEXT, Name TEXT CHECK (Name <> 'N3'))")
        new_task(page, "ETL to SQL")
        new_connection(page, Name="reports", Connection_string=f"sqlite:///{tmp_path / 'sql.db'}")
        press(page, "Test connection")
        expect(main(page)).to_contain_text("This node reaches")
        expect(page.get_by_label("Test with the document")).to_have_attribute("placeholder", "users/4")
        press(page, "Test script")
        expect(main(page)).to_contain_text("INSERT INTO")
        check_accessibility(page, "etl-editor")
        press(page, "Save")
        expect(row(page, "reports")).to_contain_text("users/3")
        check_accessibility(page, "tasks")
        assert sql.execute("SELECT count(*) FROM Users").fetchone() == (3,)
        click(row(page, "SQL ETL to reports"), "Edit")
        write(page, "Script", "loadToUsers({ Name: this.Name + '!' })")
        page.get_by_label("Apply it to all documents again").check()
        press(page, "Save")
        wait_until(lambda: sql.execute("SELECT count(*) FROM Users WHERE Name LIKE '%!'").fetchone() == (4,))

    press(row(page, "Norway"), "Disable")
    expect(row(page, "Norway")).to_contain_text("disabled")
    for name in ("Norway", "reports"):
        press(row(page, name), "Delete")
        confirm(page, "Delete")
    click(page, "Connection strings")
    press(row(page, "reports"), "Delete")
    confirm(page, "Delete")
    expect(main(page)).to_contain_text("No connection strings")


def test_other_etl(page: Page, scenario: Scenario, database: str, tmp_path: Path, dead_url: str, kafka: str) -> None:  # noqa: F811
    """The other types of ETL can test their connection, and their example scripts can be tested and saved."""
    visit(page, scenario.url(1), "databases/tasks", database=database)
    for kind, string in {
        "ETL to a database": {"URLs": dead_url, "Database": "copy"},
        "ETL to Parquet": {"Folder": str(tmp_path)},
        "ETL to a queue": {"Bootstrap_servers": kafka, "Options": "client.id = studio"},
    }.items():
        new_task(page, kind)
        new_connection(page, Name="target", **string)
        press(page, "Test connection")
        expect(main(page)).to_contain_text("was not found" if "URLs" in string else "This node reaches")
        fill(page, Test_with_the_document="users/2")
        press(page, "Test script")
        expect(main(page)).to_contain_text("N2")
        press(page, "Save")
        press(row(page, kind), "Delete")
        confirm(page, "Delete")


def test_a_new_connection_string_works_before_the_list_has_it(
    page: Page,
    scenario: Scenario,
    database: str,
    kafka: str,  # noqa: F811
) -> None:
    visit(page, scenario.url(1), "databases/tasks", database=database)
    # The list never arrives.
    page.route("**/admin/connection-strings", lambda route: route.request.method == "GET" or route.continue_())
    new_task(page, "ETL to a queue")
    new_connection(page, Name="broker", Bootstrap_servers=kafka)
    press(page, "Test connection")
    expect(main(page)).to_contain_text("This node reaches")
    with page.expect_request("**/admin/etl*") as saving:
        press(page, "Save")
    assert saving.value.post_data_json["BrokerType"] == "Kafka"
    press(row(page, "ETL to a queue"), "Delete")
    confirm(page, "Delete")


def test_capture(page: Page, scenario: Scenario, database: str, postgresql) -> None:
    """A table of PostgreSQL is picked, tested and captured."""
    postgresql.execute("CREATE TABLE items (id int PRIMARY KEY, unit_name text); INSERT INTO items VALUES (1, 'spade')")
    visit(page, scenario.url(1), "databases/tasks", database=database)
    new_task(page, "Change data capture")
    fill(page, Name="From legacy")
    new_connection(page, Name="legacy", Connection_string=postgresql.url)
    press(page, "List the source's tables")
    press(row(page, "items"), "Add")
    press(page, "Check the source")
    expect(main(page)).to_contain_text("The source can be captured")
    press(page, "Test the last table")
    expect(main(page)).to_contain_text("spade")
    check_accessibility(page, "capture-editor")
    press(page, "Save")
    expect(row(page, "legacy")).to_contain_text("active")
    wait_until(lambda: scenario.field(1, database, "Items/1", "UnitName") == "spade")
    postgresql.execute("ALTER TABLE items ADD unit_price int; UPDATE items SET unit_price = 7")
    wait_until(lambda: scenario.field(1, database, "Items/1", "UnitPrice") == 7)
    press(page, "Delete")
    confirm(page, "Delete")


def test_activity(page: Page, scenario: Scenario, database: str) -> None:
    """A long query is listed and cancelled, a slow one is found, and requests appear as they come."""
    visit(page, scenario.url(1), "databases/activity", database=database)
    expect(main(page)).to_contain_text("No query is running")
    scenario.ask(
        1, "PATCH", f"/databases/{database}/docs?id=users/1", {"Patch": {"Script": "this.Text = 'x'.repeat(1e6)"}}
    )
    for number in range(5, 65):
        copy = {"Patch": {"Script": f"put('users/{number}', this)"}}
        scenario.ask(1, "PATCH", f"/databases/{database}/docs?id=users/1", copy)
    with urlopen(f"{scenario.url(1)}/databases/{database}/streams/queries?query=from+Users") as unread:
        press(row(page, "from Users"), "Cancel")
        expect(page.get_by_label("Notices")).to_contain_text("The query was cancelled")
        with suppress(IncompleteRead, ConnectionError):
            assert unread.read().count(b'"@id"') < 64
    slow = "from Users as u select { N: (() => { const end = Date.now() + 150; while (Date.now() < end); })() } limit 1"
    scenario.ask(1, "POST", f"/databases/{database}/queries", {"Query": slow})
    click(page, "Slow queries")
    expect(row(page, "Date.now")).to_contain_text("retrieve")
    check_accessibility(page, "slow-queries")
    click(page, "Requests")
    wait_until(lambda: scenario.get(1, database, "users/2") and row(page, "docs?id=users/2").count())
    click(page, "Storage")
    expect(main(page)).to_contain_text("Data file")
    press(page, "Compact")
    confirm(page, "Compact")
    expect(main(page)).to_contain_text("The compaction is complete")
    check_accessibility(page, "storage")


def test_settings(page: Page, scenario: Scenario, database: str) -> None:
    """Revisions, expiration, limits and clients of a database are set."""
    visit(page, scenario.url(1), "databases/settings", database=database)
    press(page, "Add rule")
    page.get_by_label("Collection", exact=True).select_option("Users")
    fill(page, At_least_for="36h")
    confirm(page, "Save")
    expect(row(page, "Users")).to_be_visible()
    click(page, "Expiration")
    page.get_by_label("Delete documents after their @expires").check()
    press(page.get_by_role("region", name="Expiration"), "Save")
    expect(page.get_by_label("Notices")).to_contain_text("Expiration was saved")
    check_accessibility(page, "database-settings")
    click(page, "Limits")
    page.get_by_label("Size, in MB").fill("500")
    press(page, "Save")
    expect(page.get_by_label("Notices")).to_contain_text("The limits were saved")
    click(page, "Clients")
    page.get_by_label("Clients read").select_option("from all members in turn")
    press(page, "Save")
    expect(page.get_by_label("Notices")).to_contain_text("The settings of clients were saved")
    record = scenario.ask(1, "GET", f"/databases/{database}/admin/record")
    assert record["Client"]["ReadBalanceBehavior"] == "RoundRobin"
    assert record["Revisions"]["Collections"]["Users"]["MinimumRevisionAgeToKeep"] == "1.12:00:00"
    assert record["Expiration"]["Disabled"] is False
    assert record["Settings"] == {"Limits.MaxSizeInMb": "500", "Replication.Consistency": "Eventual"}


def test_server(page: Page, scenario: Scenario, database: str, dead_url: str) -> None:
    """The dashboard draws, an alert is dismissed, and logs, settings and the debug package are at hand."""
    string = {"Type": "Raven", "Name": "gone", "Database": "x", "TopologyDiscoveryUrls": [dead_url]}
    scenario.ask(1, "PUT", f"/databases/{database}/admin/connection-strings", string)
    task = {"Watcher": {"ConnectionStringName": "gone"}}
    scenario.ask(1, "POST", f"/databases/{database}/admin/tasks/external-replication", task)
    visit(page, scenario.url(1), "dashboard")
    expect(page.get_by_role("img", name="Requests per second")).to_be_visible()
    check_accessibility(page, "dashboard")
    page.get_by_role("link", name="Server", exact=True).click()
    click(page, "Logs")
    press(page, "Log level: info")
    page.get_by_label("Write lines from").select_option("debug")
    confirm(page, "Save")
    expect(main(page)).to_contain_text("Log level: debug")
    check_accessibility(page, "logs")
    click(page, "Settings")
    expect(page.get_by_role("region", name="Settings")).to_be_visible()  # the logs have a filter too
    fill(page, Filter="slowquery")
    expect(row(page, "SlowQueryInMs")).to_contain_text("the command line")
    click(page, "Certificates")
    expect(main(page)).to_contain_text("does not use certificates")
    click(page, "Storage")
    expect(row(page, "Checkpoint").first).to_be_visible()
    scenario.ask(1, "POST", f"/databases/{database}/queries", {"Query": "from Users where Name = 'N1'"})
    click(page, "Indexing")
    expect(row(page, database)).to_contain_text("Auto/Users/ByName")
    click(page, "Threads")
    expect(row(page, "MainThread")).to_be_visible()
    check_accessibility(page, "threads")
    with page.expect_download() as download:
        press(page, "Download debug package")
    assert zipfile.ZipFile(download.value.path()).namelist()
    click(page, "Alerts")
    expect(row(page, "gone")).to_be_visible()
    check_accessibility(page, "alerts")
    press(row(page, "gone"), "Dismiss")
    expect(row(page, "gone")).to_have_count(0)


def test_looking_at_the_keys_starts_no_shard(page: Page, scenario: Scenario) -> None:
    in_use = len(scenario.ask(1, "GET", "/admin/shards")["Shards"])
    with page.expect_response(re.compile(r"/kv\b")) as listing:
        visit(page, scenario.url(1), "key-value", view="Keys")
    assert listing.value.ok
    click(page, "Shards")
    expect(main(page).get_by_role("definition").nth(1)).to_have_text(str(in_use))
    assert in_use < 16


def test_keys(page: Page, scenario: Scenario) -> None:
    """A key is stored, changed and deleted; a change that came between is not overwritten."""
    visit(page, scenario.url(1), "key-value", view="Keys")
    press(page, "New key")
    fill(page.get_by_role("dialog"), Key="a/b ?%", Value=MARKUP)
    confirm(page, "Save")
    expect(row(page, "a/b ?%")).to_contain_text(MARKUP)
    scenario.ask(1, "PUT", "/kv/a%2Fb%20%3F%25", "theirs")
    scenario.ask(1, "PUT", "/kv/%FF", "binary key")
    press(page, "Edit")
    press(page.get_by_role("dialog"), "Save")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("someone else has changed")
    expect(page.get_by_role("region", name="Concurrent change")).to_contain_text("theirs")
    confirm(page, "Discard mine")
    expect(row(page, "a/b ?%")).to_contain_text("theirs")
    check_accessibility(page, "keys")
    press(row(page, "%ff"), "Delete")
    confirm(page, "Delete")
    expect(row(page, "%ff")).to_have_count(0)
    click(page, "Shards")
    page.get_by_label("Shards and their leaders").get_by_role("link").first.click()
    press(page, "Move")
    confirm(page, "Move")
    expect(main(page)).to_contain_text("The transfer is complete")
    check_accessibility(page, "shards")


def test_snapshots_of_keys(page: Page, scenario: Scenario, tmp_path: Path) -> None:
    """Snapshots are scheduled, and one is taken and restored. It overwrites keys only when that is asked for."""
    scenario.ask(1, "PUT", "/kv/kept", 1)
    visit(page, scenario.url(1), "key-value", view="Snapshots")
    click(page, "New schedule")
    fill(page, Folder=str(tmp_path))
    press(page, "Save")
    expect(row(page, "Every day at 02:00")).to_contain_text(str(tmp_path))
    press(page, "Take a snapshot")
    confirm(page, "Take a snapshot")
    expect(main(page)).to_contain_text(re.compile("The snapshot of .* is complete"))
    assert len(list(tmp_path.iterdir())) == 1
    check_accessibility(page, "snapshots")
    scenario.ask(1, "PUT", "/kv/kept", 2)
    press(page, "Restore")
    confirm(page, "Restore")
    expect(main(page).get_by_role("alert")).to_contain_text("has keys")
    press(page, "Restore")
    page.get_by_label("Overwrite shards that have keys").check()
    confirm(page, "Restore")
    expect(main(page)).to_contain_text(re.compile("The restore of .* is complete"))
    assert scenario.ask(1, "GET", "/kv/kept") == 1
    press(page, "Delete")
    confirm(page, "Delete")
    expect(main(page)).to_contain_text("No snapshot is scheduled")
