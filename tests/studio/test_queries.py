"""Drives the Studio's query page in a browser, against a real server."""

import re
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from tests.studio.conftest import (
    check_accessibility,
    click,
    confirm,
    editor,
    note,
    press,
    put_notes,
    run_query,
    visit,
    write,
)
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("refusals")


def test_querying(page: Page, scenario: Scenario, shop: str) -> None:
    """Completion, every view, paging and export; results survive a reload."""

    def found(query: str) -> list[dict[str, Any]]:
        return scenario.ask(1, "POST", f"/databases/{shop}/queries", {"Query": query})["Results"]

    visit(page, scenario.url(1), "databases/query", database=shop)
    expect(editor(page, "RQL")).to_be_focused()
    check_accessibility(page, "query-empty")
    for typed, offered in (("from Comp", "Companies"), (" where Address.Cou", "Address.Country")):
        page.keyboard.type(typed)
        page.get_by_role("option", name=offered).click()
    page.keyboard.type(" != 'Spain'")
    press(page, "Run")
    click(page, "Map")
    expect(page.locator("circle")).to_have_count(len(found("from Companies where Address.Country != 'Spain'")))
    check_accessibility(page, "map")
    page.reload()  # The page may have scanned, but `found` has created the index.
    click(page, "Index entries")
    expect(page.get_by_role("region", name="Table")).to_contain_text("france")
    click(page, "Plan")
    expect(page.get_by_role("main")).to_contain_text("uses the field 'Address.Country'")
    expect(page.get_by_role("region", name="Timings")).to_contain_text("Match")
    check_accessibility(page, "plan")
    click(page, "Table")
    groups = "from Orders group by ShipTo.Country where count() > $n order by count() desc select key() as C, count()"
    first, second = found(groups.replace("$n", "1"))[:2]
    cells = [first["C"], str(first["Count"]), second["C"], str(second["Count"])]
    run_query(page, f"{groups} limit 2", '{"n": 1}')
    page.reload()
    expect(page.locator("td[title]")).to_have_text(cells)
    press(page, "Count")
    expect(page.locator("td[title]")).to_have_text([*cells[2:], *cells[:2]])
    with page.expect_download() as download:
        press(page, "Export CSV")
    assert f'"{cells[0]}",{cells[1]}' in download.value.path().read_text()
    click(page, "Chart")
    expect(page.get_by_role("region", name="Count by C")).to_have_text("".join(cells))
    check_accessibility(page, "chart")
    run_query(page, "from Orders select facet(ShipTo.Country)")
    expect(page.get_by_role("region", name="Count by Range")).to_contain_text(f"{cells[0].lower()}{cells[1]}")
    click(page, "Table")
    expect(page.get_by_role("row").filter(has_text=cells[0].lower())).to_contain_text(cells[1])
    click(page, "Chart")
    run_query(page, "from Orders select OrderedAt, Freight")
    expect(page.get_by_role("img", name="Freight by OrderedAt").locator("canvas")).to_be_visible()
    click(page, "Table")
    run_query(page, "from Orders select Freight limit 20, 103")
    click(page, "Next")
    expect(page.locator("td.id")).to_have_count(3)
    run_query(page, "from Orders order by OrderedAt")
    click(page, "Next")
    expect(page.locator("td.id").first).to_have_text(found("from Orders order by OrderedAt")[100]["@metadata"]["@id"])
    check_accessibility(page, "query")
    run_query(page, "from Products where id() = 'products/1-A' include Category")
    click(page, "Includes")
    with page.expect_download() as download:
        press(page, "Export JSON")
    assert "products/1-A" in download.value.path().read_text()
    expect(page.get_by_role("region", name="JSON")).to_contain_text('"@collection": "Categories"')


def test_a_first_query_scans_and_report_functions_are_completed(page: Page, scenario: Scenario, db: str) -> None:
    scenario.put(1, db, "notes/1", note(N=1))
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(page, "from Notes where N = 1")
    expect(page.get_by_role("status")).to_contain_text("from collection/Notes")
    assert scenario.ask(1, "GET", f"/databases/{db}/indexes")["Results"] == []
    write(page, "RQL", "from Notes select")
    page.keyboard.type(" countDis")
    expect(page.get_by_role("option", name="countDistinct")).to_be_visible()


def test_errors_and_history(page: Page, scenario: Scenario, shop: str, refusals: set[int]) -> None:
    """An error is marked in place, while typing or after a run. A query with a star outlasts the clearing."""
    scenario.ask(1, "POST", f"/databases/{shop}/queries", {"Query": "from Companies order by Address.Country"})
    visit(page, scenario.url(1), "databases/query", database=shop)
    run_query(page, "from Companies where Address.Country != 'Spain'")
    run_query(page, "from Orders", "{n}")
    expect(page.get_by_role("alert")).to_contain_text("not JSON")
    write(page, "RQL", "from Orders\nwhere Name = '😀' ordr by Freight")
    expect(page.locator(".cm-lintRange-error")).to_have_text("ordr")
    check_accessibility(page, "query-typo")
    refusals |= {400, 404, 500}
    run_query(page, "from index 'None'")
    expect(page.locator(".cm-lintRange-error")).to_have_text("None")
    check_accessibility(page, "query-error")
    press(page, "History")
    press(page.get_by_role("row").filter(has_text="Spain"), "Keep")
    press(page, "Clear those without a star")
    expect(page.get_by_role("dialog").get_by_role("link")).to_have_count(1)
    check_accessibility(page, "history")
    click(page, "from Companies where Address.Country != 'Spain'")
    expect(page.get_by_role("status")).to_contain_text("from Auto/Companies")


def test_patching(page: Page, scenario: Scenario, db: str) -> None:
    """A patch and a deletion show what they would hit, and change nothing before they are confirmed."""
    scenario.put(1, db, "tags/1", {"Name": "hot"})
    for number in range(3):
        scenario.put(1, db, f"notes/{number}", note(N=number, Tag="tags/1"))
    visit(page, scenario.url(1), "databases/query", database=db)
    patch = "declare function twice(x) { return 2 * x }\nfrom Notes as n where n.N > 0 load n.Tag as t"
    run_query(page, f"{patch} update {{ n.N = twice(n.N) + $more; n.Tag = t.Name + '}}' }}", '{"more": 10}')
    expect(page.get_by_role("status")).to_contain_text("It would patch 2 documents")
    page.get_by_label("Tried on").select_option("notes/2")
    expect(page.locator("ins")).to_have_text(['"N": 14,', '"Tag": "hot}",'])
    check_accessibility(page, "patch")
    assert scenario.field(1, db, "notes/2", "N") == 2
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(page.get_by_text("The patch is complete: 2 documents")).to_be_visible()
    assert scenario.field(1, db, "notes/2", "N") == 14
    run_query(page, "from Notes where id() = 'notes/0'")
    press(page, "Delete these")
    expect(page.get_by_role("dialog", name="Delete 1 document of Notes?")).to_be_visible()
    confirm(page, "Delete")
    expect(page.get_by_text("The deletion is complete: 1 document")).to_be_visible()
    assert scenario.get(1, db, "notes/0") is None

    put_notes(scenario, db, [(f"notes/{number}", {}) for number in range(300)])
    page.route(re.compile("staleTimeout"), lambda route: route.continue_(url=f"{route.request.url}&maxOpsPerSec=1"))
    run_query(page, "from Notes")
    press(page, "Write a patch")
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(page.get_by_role("progressbar")).to_have_attribute("max", "300")
    click(page, "Notes 300")  # the patch goes on, among the notices
    expect(page.get_by_role("complementary").get_by_role("progressbar")).to_have_attribute("max", "300")
    check_accessibility(page, "background")
    press(page, "Cancel")
    expect(page.get_by_text("The patch was cancelled")).to_be_visible()


def test_the_mouse_on_results(page: Page, scenario: Scenario, db: str) -> None:
    """A column is resized; the map takes every form of location, and zooms; a query that takes long is cancelled."""
    places = [{"lat": "59.9", "lng": "10.7"}, {"type": "Point", "coordinates": [12.5, 41.9]}, "POINT (2.35 48.85)", "x"]
    put_notes(scenario, db, [(f"notes/{number}", {"At": place}) for number, place in enumerate(places)])
    visit(page, scenario.url(1), "databases/query", database=db, query="from Notes")
    title = page.get_by_role("columnheader", name="At", exact=True)
    title.locator(".grip").hover()
    page.mouse.down()
    page.mouse.move(title.bounding_box()["x"] + 100, 0)
    page.mouse.up()
    expect(title).to_have_css("width", "100px")
    click(page, "Map")
    expect(page.locator("circle")).to_have_count(3)
    oslo = page.get_by_label("notes/0").locator("circle")
    expect(oslo).to_have_attribute("cy", re.compile(r"^(30|29\.99)"))  # at the margin
    press(page, "Zoom in")
    expect(oslo).to_have_attribute("cy", re.compile("^-"))
    page.route(re.compile("/queries$"), lambda route: None)  # it never responds
    press(page, "Run")
    press(page, "Cancel the query")
    expect(page.get_by_role("status")).to_have_text("The query was cancelled.")
    page.unroute_all(behavior="ignoreErrors")
    press(page, "Run")
    expect(page.get_by_role("status")).to_contain_text("4 results")
