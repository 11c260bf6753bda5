"""Drives the Studio's index pages in a browser, against a real server."""

import json
import re

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.studio.conftest import MARKUP, check_accessibility, click, confirm, editor, press, put_notes, visit, write
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("refusals", "response_types")
BY_CITY = (
    "map('Users', u => { if (!u.Address) throw new Error('homeless'); return { City: u.Address.City, Count: 1 } })"
)
COUNTED = "groupBy(x => x.City).aggregate(g => ({ City: g.key, Count: g.values.reduce((n, x) => n + x.Count, 0) }))"


def row(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


def test_indexes(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    """An index is written, tested and saved; its errors, terms, tree and the reason for staleness are shown."""
    for number, city in enumerate(("Oslo", "Oslo", MARKUP, None), 1):
        scenario.put(
            1, db, f"users/{number}", {"Address": city and {"City": city}, "@metadata": {"@collection": "Users"}}
        )
    main = page.get_by_role("main")
    refusals |= {400, 500}  # of the map that does not compile
    visit(page, scenario.url(1), "databases/indexes", database=db)
    expect(main).to_contain_text("This database has no indexes")
    check_accessibility(page, "no-indexes")
    click(page, "New index")
    page.get_by_label("Name").fill("Users/ByCity")
    write(page, "Map", "map('Users', user => ({")
    press(page, "Test")
    expect(main.get_by_role("alert")).to_be_visible()
    write(page, "Map", BY_CITY)
    press(page, "Test")
    expect(row(page, "users/3")).to_contain_text(json.dumps(MARKUP))
    expect(page.get_by_label("Errors of the test")).to_contain_text("users/4")
    press(page, "Add reduce")
    write(page, "Reduce", COUNTED)
    press(page, "Test")
    expect(page.get_by_label("Groups")).to_contain_text('"Count": 2')
    check_accessibility(page, "index-editor")
    press(page, "Save")

    click(page, "Errors 1")
    expect(row(page, "users/4")).to_contain_text("Map")
    check_accessibility(page, "index-errors")
    click(page, "Terms")
    expect(page.get_by_label("Terms of City")).to_contain_text("oslo")
    click(page, "Map-reduce tree")
    page.get_by_label("Only the groups of the document").fill("users/2")
    press(page, "Show")
    expect(page.get_by_label("Groups").get_by_role("link")).to_have_text(["users/2", "users/1"])
    press(page, "Pause")
    expect(main).to_contain_text("paused")
    scenario.put(1, db, "users/5", {"Address": {"City": "Rome"}, "@metadata": {"@collection": "Users"}})
    expect(page.get_by_label("Why it is stale")).to_contain_text("It is paused on this node")
    check_accessibility(page, "index")
    click(page, "Indexes")
    expect(row(page, "Users/ByCity")).to_contain_text("up to 1 change")
    check_accessibility(page, "indexes")
    press(page, "Resume")
    expect(row(page, "Users/ByCity")).to_contain_text("up to date")

    click(page, "Users/ByCity")
    click(page, "Edit")
    press(page, "Remove reduce")
    press(page, "Save")
    expect(main.get_by_role("link", name="Terms")).to_be_visible()
    expect(main.get_by_role("link", name="Map-reduce tree")).to_have_count(0)
    click(page, "History")
    expect(page.locator("del").first).to_be_visible()
    check_accessibility(page, "index-history")
    press(page, "Delete")
    confirm(page, "Delete")
    expect(main).to_contain_text("This database has no indexes")


def test_an_automatic_index(page: Page, scenario: Scenario, shop: str) -> None:
    """A query leads to its index, whose tree names the documents and whose terms lead back to a query."""
    query = "from Products group by Category select count()"
    scenario.ask(1, "POST", f"/databases/{shop}/queries", {"Query": query})  # The page itself would scan.
    visit(page, scenario.url(1), "databases/query", database=shop, query=query)
    click(page, "Auto/Products")
    click(page, "Map-reduce tree")
    expect(page.get_by_role("region", name="Groups")).to_contain_text("products/1-A")
    check_accessibility(page, "tree")
    click(page, "Terms")
    page.get_by_label("Field").select_option("Category")
    click(page, "categories/2-a")
    expect(page.get_by_role("status")).to_contain_text("1 result")


def test_the_editor_shows_where_a_map_is_wrong(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    refusals |= {500}  # of the map that does not compile
    put_notes(scenario, db, [("notes/1", {"Text": "tea"})])
    main = page.get_by_role("main")
    visit(page, scenario.url(1), "databases/indexes/edit", database=db)
    page.get_by_label("Name").fill("Texts")
    press(page, "Add map")
    write(page, "Map 2", "map('Notes', n => ({\n  Text: n.Text +* 2 }))")
    press(page, "Save")
    expect(main.get_by_role("alert")).to_contain_text("SyntaxError")
    expect(editor(page, "Map 2").locator(".cm-lintRange-error")).to_have_text("*")
    expect(editor(page, "Map").locator(".cm-lintRange-error")).to_have_count(0)

    write(page, "Map 2", "map('Notes', n => ({ Text: n.Text, Other: n.Txet }))")
    press(page, "Test")
    expect(main.locator(".note.warning")).to_have_text(re.compile("^The field Other never has a value"))
    expect(main.get_by_role("alert")).to_have_count(0)
    expect(page.locator(".cm-lintRange-error")).to_have_count(0)
    press(page, "Remove map")
    write(page, "Map", "from n in docs.Notes select new { n.Text, n.Txet }")
    press(page, "Test")
    expect(main.locator(".note.warning")).to_have_text(re.compile("^The field Txet never has a value"))


def test_a_change_that_fails_leaves_the_working_index(page: Page, scenario: Scenario, db: str) -> None:
    put_notes(scenario, db, [("notes/1", {"Text": "tea"})])
    working = {"Name": "Texts", "Maps": ["map('Notes', n => ({ Text: n.Text }))"]}
    scenario.ask(1, "PUT", f"/databases/{db}/admin/indexes", {"Indexes": [working]})
    query = {"Query": "from index Texts where Text = 'tea'", "WaitForNonStaleResults": True}
    assert scenario.ask(1, "POST", f"/databases/{db}/queries", query)["TotalResults"] == 1
    visit(page, scenario.url(1), "databases/indexes/edit", database=db, name="Texts")
    write(page, "Map", "map('Notes', n => ({ Text: JSON.parse(n.Text) }))")
    press(page, "Save")
    expect(page.get_by_role("main")).to_contain_text("goes on serving queries, because its replacement has failed")
    assert scenario.ask(1, "POST", f"/databases/{db}/queries", query)["TotalResults"] == 1


def test_the_name_of_an_automatic_index_takes_one_line(page: Page, scenario: Scenario, db: str) -> None:
    fields = [f"Field{number}" for number in range(16)]
    put_notes(scenario, db, [("notes/1", dict.fromkeys(fields, 1))])
    query = "from Notes where " + " and ".join(f"{field} = 1" for field in fields)
    name = scenario.ask(1, "POST", f"/databases/{db}/queries", {"Query": query})["IndexName"]
    visit(page, scenario.url(1), "databases/indexes", database=db)
    link = page.get_by_title(name)
    expect(link).to_contain_text("Auto/Notes/By")
    assert link.evaluate("(link) => link.getClientRects().length") == 1
