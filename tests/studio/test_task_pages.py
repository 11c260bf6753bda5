"""A task's page, its alert, the group's order and the dashboard, seen from a node that does not hold the database."""

import re
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.studio.administering import fill, main, node_row, row
from tests.studio.conftest import MARKUP, check_accessibility, click, confirm, press, put_notes, visit
from tests.studio.operator_session import Nodes, until
from tests.system.scenarios.scenario import Refused, Scenario

TASK = "To <i>reports</i>"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Scenario]:
    running = Nodes("studio-tasks", quiet=True)
    try:
        running.start(1, 2, 3)
        running.join(1, 2, 3)
        yield running
    finally:
        running.end()


@pytest.fixture
def target(cluster: Scenario, tmp_path: Path) -> Iterator[sqlite3.Connection]:
    """Yield the target of a task of the database Shop on node A. It refuses two of the three notes."""
    cluster.create(1, "Shop", members=["A"])
    put_notes(cluster, "Shop", [("notes/1", {"n": 1}), ("notes/2", {"n": 2}), (MARKUP, {"n": 3})])
    with closing(sqlite3.connect(tmp_path / "sql.db", isolation_level=None, timeout=30)) as sql:
        sql.execute("CREATE TABLE Notes (Id TEXT, n INTEGER)")
        sql.execute("CREATE TRIGGER picky BEFORE INSERT ON Notes WHEN NEW.n > 1 BEGIN SELECT RAISE(ABORT, 'big'); END")
        string = {"Type": "Sql", "Name": "sql", "ConnectionString": f"sqlite:///{tmp_path / 'sql.db'}"}
        cluster.ask(1, "PUT", "/databases/Shop/admin/connection-strings", string)
        task = {
            "EtlType": "Sql",
            "Name": TASK,
            "ConnectionStringName": "sql",
            "SqlTables": [{"TableName": "Notes", "DocumentIdColumn": "Id"}],
            "Transforms": [{"Name": "notes", "Collections": ["Notes"], "Script": "loadToNotes({ n: this.n })"}],
        }
        first_id = cluster.ask(1, "PUT", "/databases/Shop/admin/etl", task)["TaskId"]
        cluster.ask(1, "PUT", f"/databases/Shop/admin/etl?id={first_id}", task)  # which gives it another id
        yield sql
    cluster.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": ["Shop"], "HardDelete": True})


def test_failed_documents_are_retried_and_verified(page: Page, cluster: Scenario, target: sqlite3.Connection) -> None:
    visit(page, cluster.url(3), "server")
    alert = row(page, "has left out documents")
    expect(alert.locator(".badge")).to_have_text("error")
    expect(alert.locator("code")).to_have_text(["pynori etl failures", "pynori etl retry"])
    expect(page.get_by_role("contentinfo").get_by_role("link", name="alert")).to_have_text("1 alert")
    expect(main(page).get_by_text(re.compile(r"^1 alert\b"))).to_be_visible()
    click(page, "Dashboard")
    click(main(page), "1 alert")
    click(alert, "Shop")

    expect(main(page).get_by_role("heading", level=1)).to_have_text(TASK)
    failed = page.get_by_role("region", name="Failed documents").get_by_role("link")
    expect(failed).to_have_text(["notes/2", MARKUP])
    with pytest.raises(Refused, match="is not among the failed documents"):
        cluster.ask(3, "POST", "/databases/Shop/admin/etl/retry?configurationName=To%20<i>reports</i>&documentId=x")
    target.execute("DROP TRIGGER picky")
    press(row(page, "notes/2"), "Retry")
    expect(failed).to_have_text([MARKUP])
    assert target.execute("SELECT n FROM Notes ORDER BY n").fetchall() == [(1,), (2,)]

    target.execute("UPDATE Notes SET n = 0 WHERE Id = 'notes/1'")
    press(page, "Verify")
    confirm(page, "Verify")
    expect(main(page).get_by_role("status")).to_contain_text("The target differs from the source. 3 documents checked")
    page.reload()
    expect(row(page, "notes/1")).to_contain_text("different")
    check_accessibility(page, "task")
    press(page, "Retry all")
    expect(main(page)).to_contain_text("has left out no document")
    press(page, "Verify")
    page.get_by_label("Repair the differences").check()
    confirm(page, "Verify")
    expect(main(page).get_by_role("status")).to_contain_text(re.compile("matches the source.*1 repaired"))
    assert target.execute("SELECT n FROM Notes ORDER BY n").fetchall() == [(1,), (2,), (3,)]

    click(page, "Edit")
    expect(page.get_by_label("Name", exact=True).first).to_have_value(TASK)
    page.go_back()
    press(page, "Delete")
    confirm(page, "Delete")
    expect(main(page).get_by_role("heading", level=1)).to_have_text("Tasks")


def test_a_stale_order_undoes_no_change_of_the_group(page: Page, cluster: Scenario) -> None:
    cluster.create(1, "Ordered", members=["A", "B", "C"])
    stale = cluster.ask(1, "GET", "/databases?name=Ordered")
    page.route("**/databases?name=Ordered", lambda route: route.fulfill(json=stale))
    visit(page, cluster.url(1), "databases/group", database="Ordered")
    cluster.ask(1, "POST", "/admin/databases/reorder?name=Ordered", {"MembersOrder": ["C", "A", "B"]})
    press(node_row(page, "B"), "Move up")
    expect(page.get_by_label("Notices")).to_contain_text("was changed in the meantime, and is now C, A, B")
    page.unroute_all(behavior="ignoreErrors")
    expect(page.get_by_role("img", name="Group: C member, A member, B member")).to_be_visible()
    press(node_row(page, "B"), "Move up")
    expect(page.get_by_label("Notices")).to_contain_text("The order of the members is now C, B, A.")


def test_the_last_hour_of_a_dead_node(page: Page, cluster: Scenario) -> None:
    """The dashboard is opened only after the node has died. A poll keeps the address that is typed to replace it."""

    def third_node() -> dict:
        nodes = cluster.ask(1, "GET", "/admin/monitoring/history")["Nodes"]
        return next(node for node in nodes if node["Tag"] == "C")

    until(lambda: len(third_node()["Samples"]) >= 4)  # more than the time between two copies
    own = third_node()["Samples"]
    cluster.kill(3)
    kept = third_node()["KeptSamples"]
    assert kept[: len(own)] == own[: len(kept)]
    visit(page, cluster.url(1), "dashboard")
    expect(node_row(page, "C")).to_contain_text(re.compile("down or unreachable Its curves end at"))
    expect(page.get_by_role("img", name="Memory")).to_contain_text("C (down)")
    check_accessibility(page, "dashboard-down")

    click(page, "Cluster")
    press(node_row(page, "C"), "Replace")
    fill(page, URL="http://127.0.0.1:1")
    cluster.start(3)
    with page.expect_response(lambda got: "cluster/topology" in got.url and got.json()["Status"]["C"]["Connected"]):
        pass
    with page.expect_response("**/cluster/topology"):
        pass
    expect(page.get_by_label("URL")).to_have_value("http://127.0.0.1:1")
    assert third_node()["KeptSamples"][: len(kept)] == kept
