"""While nodes are down, each page says what the server knows, and the responses have their types."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.studio.administering import main, node_row, row
from tests.studio.conftest import check_accessibility, click, press, visit
from tests.studio.operator_session import Nodes, until
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("response_types")
RECORDS = {
    "Ledger": {"Settings": {"Replication.Consistency": "Strong"}},
    "Notes": {"Settings": {"Replication.Consistency": "Eventual"}},
    "Split": {"Sharding": {"Shards": {"0": {}, "1": {}}}},
}
DATABASE_PAGES = ["group", "tasks", "activity", "settings", "indexes", "conflicts", "documents"]


@pytest.fixture
def cluster() -> Iterator[Scenario]:
    """Yield three nodes, each with a copy of the databases of `RECORDS`. Only node B has the database Lonely."""
    nodes = Nodes("studio-outages", quiet=True)
    try:
        nodes.start(1, 2, 3)
        nodes.join(1, 2, 3)
        nodes.create(1, "Lonely", members=["B"])
        for name, record in RECORDS.items():
            nodes.ask(1, "PUT", f"/admin/databases?name={name}&replicationFactor=3", {"DatabaseName": name, **record})
            nodes.put(1, name, "notes/1", {"@metadata": {"@collection": "Notes"}})
        yield nodes
    finally:
        nodes.end()


def card(page: Page, database: str) -> Locator:
    return page.get_by_role("listitem").filter(has=page.get_by_role("heading", name=database, exact=True))


def stated(cluster: Scenario, database: str, state: str) -> str:
    """Wait until `/health` gives a database this state, and return its text, which the command line must show too."""

    def condition() -> dict[str, str]:
        return cluster.ask(1, "GET", "/health").get("conditions", {}).get(database, {})

    until(lambda: condition().get("state") == state)
    text = condition()["text"]
    assert re.search(rf"^{database} +{state} .*\n +{re.escape(text)}$", cluster.command(1, "database", "list"), re.M)
    return text


def visit_every_tab(page: Page, cluster: Scenario, address: str, **given: str) -> None:
    """Open each tab of a page. An error of a script fails the test, as does a response of an unexpected type."""
    visit(page, cluster.url(1), address, **given)
    expect(main(page).get_by_role("heading", level=1)).to_be_visible()
    tabs = main(page).locator(".tabs a")
    for target in [None, *(tab.get_attribute("href") for tab in tabs.all())]:
        if target:
            page.evaluate("(hash) => { location.hash = hash }", target)
        expect(main(page).get_by_text("Loading …")).to_have_count(0)
        expect(main(page)).not_to_contain_text("This page failed")


def test_one_node_is_down(page: Page, cluster: Scenario) -> None:
    cluster.kill(2)
    visit(page, cluster.url(1), "databases")
    for database in RECORDS:
        assert stated(cluster, database, "degraded") == "node B is unreachable"
        expect(card(page, database)).to_contain_text(f"{database} is degraded: node B is unreachable.")
        expect(card(page, database).locator(".badge.warning", has_text="degraded")).to_be_visible()
    expect(card(page, "Lonely")).to_contain_text(stated(cluster, "Lonely", "unavailable"))
    check_accessibility(page, "degraded")

    until(lambda: all(shard["Rehabs"] for shard in cluster.ask(1, "GET", "/sharding/status?name=Split")["Shards"]))
    visit(page, cluster.url(1), "databases/group", database="Split")
    expect(row(page, "Shard 0")).to_contain_text("Node B is unreachable")
    expect(main(page)).not_to_contain_text("catching up")

    visit(page, cluster.url(1), "databases/group", database="Notes")
    press(node_row(page, "B"), "Promote")
    press(page.get_by_role("dialog"), "Promote")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("node B does not respond")
    assert cluster.group(1, "Notes")["Rehab"] == ["B"]
    press(page.get_by_role("dialog"), "Cancel")

    visit(page, cluster.url(1), "databases/group", database="Ledger")
    expect(page.get_by_role("heading", name="Strong consistency")).to_be_in_viewport()
    expect(page.get_by_text(re.compile(r"Node [AC] leads"))).to_be_in_viewport()
    for address in ("dashboard", "cluster", "server"):
        visit_every_tab(page, cluster, address)
    for database in (*RECORDS, "Lonely"):
        for name in DATABASE_PAGES:
            visit_every_tab(page, cluster, f"databases/{name}", database=database)


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_the_majority_is_down(page: Page, cluster: Scenario, fault: str) -> None:
    """Frozen nodes keep their connections open and say nothing, as those behind a partition do."""
    for node in (2, 3):
        getattr(cluster, fault)(node)
    until(lambda: "B, C" in (cluster.ask(1, "GET", "/databases?name=Ledger")["Condition"] or ""))
    # The cluster notices the two nodes one after the other, and independently of the log of Ledger.
    until(lambda: "B, C" in (cluster.ask(1, "GET", "/databases?name=Notes")["Condition"] or ""))
    refusal = stated(cluster, "Ledger", "unavailable")
    assert "refuses requests" in refusal
    visit(page, cluster.url(1), "databases")
    expect(card(page, "Ledger")).to_contain_text(refusal)
    expect(card(page, "Ledger").locator(".badge.warning", has_text="unavailable")).to_be_visible()
    expect(card(page, "Split")).to_contain_text(stated(cluster, "Split", "unavailable"))
    expect(card(page, "Notes")).to_contain_text(stated(cluster, "Notes", "degraded"))

    visit(page, cluster.url(1), "cluster")
    expect(main(page)).to_contain_text(f"Ledger is unavailable: {refusal}")
    expect(main(page)).not_to_contain_text("can still be read")
    visit(page, cluster.url(1), "databases/documents", database="Ledger")
    expect(main(page)).to_contain_text(refusal)

    visit(page, cluster.url(1), "server", view="Alerts")
    click(row(page, "Ledger").filter(has_text="no majority"), "Ledger")
    expect(page.get_by_role("heading", name="Group")).to_be_visible()
    expect(page.get_by_text(f"Ledger is unavailable: {refusal}")).to_be_in_viewport()
    check_accessibility(page, "no-majority")
    for address in ("dashboard", "cluster", "server"):
        visit_every_tab(page, cluster, address)
