"""Drives the Studio's data explorer in a browser: filters, orders, frequent values, indexes, exports and edits."""

import json
import re
import urllib.request
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, expect

import pynori
from tests.access.conftest import Node, node  # noqa: F401  (a fixture)
from tests.studio.conftest import LARGE, MARKUP, check_accessibility, click, editor, note, press, put_notes, visit
from tests.studio.exploring import CORRECTED_TOTAL, Tour, largest_of_march, make_orders
from tests.system.scenarios.scenario import Scenario
from tests.waiting import wait_until

LOWER_THRESHOLD = "localStorage.setItem('pynori/large-collection', 200)"
MISSING = object()
TIMESTAMPS = ["2024-02-29T23:59:59.9999999Z", "2024-03-01", "2024-03-31T23:30:00-02:00", "2024-03-05T10:00:00.0000000"]
VALUES = [
    *(1, "1", 1.5, -5, True, "true", False, "Ann", "ann", "Ann ", "", " ", None, MISSING, 2**53, 2**53 + 1),
    *(MARKUP, "a\u200b\n", ["Ann", 7], *TIMESTAMPS),
]
NAMES = ["a b", "it's", "p.q", "order", "not", "2024", MARKUP, "größe", "@x", "doc", "Price [EUR]", "id", "exact"]


def explore(page: Page, scenario: Scenario, db: str, *filters: list[Any], **given: str) -> None:
    if filters:
        given["filter"] = json.dumps(filters)
    visit(page, scenario.url(1), "databases/documents", database=db, collection="Notes", **given)


def ids(page: Page) -> Locator:
    return page.locator("td.id")


def cell(page: Page, text: str) -> Locator:
    return page.get_by_role("cell", name=text, exact=True).first


def popover(page: Page) -> Locator:
    return page.get_by_role("dialog")


def value_field(page: Page) -> Locator:
    return popover(page).get_by_role("textbox", name="Value")


def exported_ids(page: Page) -> list[str]:
    with page.expect_download() as download:
        press(page, "Export JSON")
    return [result["@metadata"]["@id"] for result in json.loads(download.value.path().read_text())["Results"]]


def index_count(scenario: Scenario, db: str) -> int:
    return len(scenario.ask(1, "GET", f"/databases/{db}/indexes")["Results"])


@pytest.mark.usefixtures("refusals")
def test_twelve_clicks(page: Page, scenario: Scenario, db: str) -> None:
    """By mouse, a user finds a customer's three largest orders of a month, corrects one and exports them."""
    puts = [{"Type": "PUT", "Id": id, "Document": order} for id, order in make_orders(3_000, 120, 4)]
    scenario.ask(1, "POST", f"/databases/{db}/bulk_docs", {"Commands": puts})
    largest = largest_of_march(make_orders(3_000, 120, 4), 87)
    page.add_init_script(LOWER_THRESHOLD)
    page.goto(scenario.url(1))
    tour = Tour(page)
    exported = tour.run(db, 87, largest)
    assert len(tour.steps) <= 12
    assert [row["@id"] for row in exported] == [largest[2], *largest[:2]]
    assert exported[0]["Total"] == CORRECTED_TOTAL
    assert index_count(scenario, db) == 1
    expect(page.get_by_role("button", name="Delete all")).to_have_count(0)
    check_accessibility(page, "explorer")
    click(page, "Query these")
    expect(editor(page, "RQL")).to_contain_text("order by Total desc limit 3")
    expect(ids(page)).to_have_text([row["@id"] for row in exported])


def kind_of(value: Any) -> str:
    if value in TIMESTAMPS:
        return "timestamp"
    return "number" if type(value) in (int, float) else type(value).__name__


def passes(stored: Any, operator: str, value: Any = None) -> bool:
    """Decide in plain Python what a chip says."""
    items = stored if isinstance(stored, list) else [stored]
    if operator in ("missing", "exists"):
        return (stored is MISSING) == (operator == "missing")
    if operator == "!=":
        return not passes(stored, "=", value)
    if operator == "during":
        times = [datetime.fromisoformat(item) for item in items if item in TIMESTAMPS]
        return any(str(time.astimezone(UTC) if time.tzinfo else time).startswith(value) for time in times)
    tests: dict[str, Callable[[Any], bool]] = {
        "=": lambda item: item == value,
        ">": lambda item: item > value,
        "<=": lambda item: item <= value,
        "starts": lambda item: item.lower().startswith(value.lower()),
        "words": lambda item: value.lower() in item.lower().split(),
    }
    return any(kind_of(item) == kind_of(value) and tests[operator](item) for item in items)


@pytest.mark.usefixtures("refusals")
def test_filters_give_what_their_chips_say(page: Page, scenario: Scenario, db: str) -> None:
    """For every kind of value and awkward name, a filter finds what plain Python finds, and the counts agree."""

    def fields_with(value: Any) -> dict[str, Any]:
        if value is MISSING:
            return {}
        return {"v": value, **dict.fromkeys(NAMES, value), "in": {"x y": value, "z": value}, "l": [{"x.y": value}]}

    put_notes(scenario, db, [(f"n{number:02}", fields_with(value)) for number, value in enumerate(VALUES)])
    scalars = [value for value in VALUES if value is not MISSING and not isinstance(value, list)]
    filters = [["v", "=", value] for value in scalars] + [["v", "!=", value] for value in (1, "1", True, "true", None)]
    filters += [["v", ">", 1], ["v", "<=", 2**53], ["v", "starts", "1"], ["v", "starts", "t"], ["v", "starts", "AN"]]
    filters += [["v", "during", period] for period in ("2024", "2024-02", "2024-03", "2024-04-01")]
    filters += [["v", "missing"], ["v", "exists"], ["v", "words", "ANN"], ["in.z", "=", None], ["in.z", "missing"]]
    filters += [[path, "=", "Ann"] for path in (*NAMES, "in.x y", "l[].x.y")]
    for path, *condition in filters:
        explore(page, scenario, db, [path, *condition], sort="@id", columns="v")
        expect(page.locator(".chip bdi").first).to_have_text(path)
        expected = [f"n{number:02}" for number, value in enumerate(VALUES) if passes(value, *condition)]
        expect(ids(page), f"{path} {condition}").to_have_text(expected)
    for path in ("v", *NAMES, "in.x y", "l[].x.y"):
        explore(page, scenario, db, columns=path)
        press(page, f"Menu of {path}")
        frequent = page.get_by_role("region", name="Most frequent").get_by_role("button")
        expect(frequent, path).to_have_text(["Ann 2"])
        page.keyboard.press("Escape")
    explore(page, scenario, db, ["v", "near", 1])
    expect(page.get_by_role("main")).to_contain_text("unknown comparison near")


@pytest.mark.usefixtures("refusals")
def test_cells_tell_values_apart(page: Page, scenario: Scenario, db: str) -> None:
    """Types and invisible characters show, numeric names keep their place, and 64-bit numbers sort exactly."""
    values = [1, "1", True, "true", "", " ", "Ann", "Ann ", "A\u200bnn", "a\tb", None, "null", "👍🏽 ❤️"]
    texts = ["1", '"1"', "true", '"true"', '""', '" "', "Ann", '"Ann "', r'"A\u200bnn"', r'"a\tb"', "null", '"null"']
    rows = [{"Country": value, "2024": 2**53 + 1 - number % 2, "2023": number} for number, value in enumerate(values)]
    put_notes(scenario, db, reversed([(f"n{number}", row) for number, row in enumerate([*rows, {"2023": 0}])]))
    explore(page, scenario, db)
    expect(page.get_by_role("columnheader")).to_have_text(["@id", "Country", "2024", "2023", "@last-modified"])
    expect(page.locator("td.id + td")).to_have_text([*texts, "👍🏽 ❤️", ""])
    expect(page.locator("td.id + td").last).to_have_accessible_name("missing")
    check_accessibility(page, "explorer-types")
    ascending = [str(2**53)] * 6 + [str(2**53 + 1)] * 7
    press(page, "2024")
    expect(page.locator("td.id + td + td")).to_have_text([*reversed(ascending), ""])
    press(page, "2024")
    expect(page.locator("td.id + td + td")).to_have_text([*ascending, ""])
    press(page, "Country")
    expect(page.get_by_role("main")).to_contain_text("values of several types")
    visit(page, scenario.url(1), "databases/query", database=db, query="from Notes order by id()")
    press(page, "2024")
    expect(page.locator("td.id + td + td")).to_have_text([*ascending, ""])

    appends = [{"Timestamp": f"2026-01-01T12:00:05.{ms}Z", "Values": [1]} for ms in ("001", "250")]
    scenario.ask(1, "POST", f"/databases/{db}/timeseries?docId=n0", {"Name": "Pulse", "Appends": appends})
    visit(page, scenario.url(1), "databases/edit", database=db, id="n0", view="Time series")
    shown = page.get_by_role("region", name="Entries").locator("time")
    expect(shown).to_have_text([re.compile(r":05\.001$"), re.compile(r":05\.25$")])


@pytest.mark.usefixtures("refusals")
def test_menus_forms_and_search(page: Page, scenario: Scenario, db: str) -> None:
    """Filters come from cells, counts, the form and the search. They survive a reload, and Back undoes them."""
    notes = [
        {
            "Title": "Green tea with wi-fi",
            "Size": 1,
            "At": "2024-03-05T10:00:00Z",
            "Lines": [{"Tag": "a"}, {"Tag": "a"}],
        },
        {
            "Title": "Black tea: Größe 東京都 ann@example.com",
            "Size": "1",
            "At": "2024-03-09T10:00:00Z",
            "Lines": [{"Tag": "a"}, {"Tag": "b"}],
        },
        {"Title": "Coffee of the day", "Size": 2, "At": "2024-04-01T00:00:00Z", "Lines": []},
    ]
    put_notes(scenario, db, [(f"n{number}", fields) for number, fields in enumerate(notes)])
    explore(page, scenario, db)
    cell(page, "2024-03-05T10:00:00Z").click()
    check_accessibility(page, "explorer-value-menu")
    press(page, "At is in March 2024")
    expect(ids(page)).to_have_text(["n0", "n1"])
    press(page, "Menu of Lines")
    expect(page.get_by_role("region", name="Most frequent").get_by_role("button")).to_have_text(["a 2", "b 1"])
    check_accessibility(page, "explorer-column-menu")
    press(page, "b 1")
    page.reload()
    expect(page.get_by_role("list", name="Filters").get_by_role("listitem")).to_have_text(
        ["At is in March 2024", 'Lines[].Tag is "b"']
    )
    expect(ids(page)).to_have_text(["n1"])
    page.go_back()
    press(page, "Remove: At is in March 2024")
    press(page, "Add a filter")
    popover(page).get_by_label("Field").select_option("Size")
    value_field(page).fill("one")
    press(page, "Apply")
    expect(page.get_by_role("alert")).to_contain_text("A number is written as")
    check_accessibility(page, "explorer-form")
    value_field(page).fill("1")
    press(page, "Apply")
    expect(ids(page)).to_have_text(["n0"])
    press(page, "Size is 1")
    popover(page).get_by_label("Type").select_option("string")
    press(page, "Apply")
    expect(ids(page)).to_have_text(["n1"])
    press(page, "Clear all")
    searches = [
        ("TE bla", ["n1"]),
        ("wi-fi", ["n0"]),
        ("wi-f", ["n0"]),
        ("ann@example.org", []),
        ("c++", []),
        ("GRÖ 東京 ann@example.com", ["n1"]),
    ]
    for text, found in [*searches, ("coffee of the day", ["n2"]), (MARKUP, [])]:
        page.get_by_label("Search the text").fill(text)
        press(page, "Find")
        expect(ids(page), text).to_have_text(found)
    expect(page.get_by_text("No document matches")).to_be_visible()
    press(page, "Clear all")
    press(page, "Menu of Size")
    press(page, "Hide the column")
    expect(page.get_by_role("columnheader")).to_have_text(["@id", "Title", "At", "Lines", "@last-modified"])


@pytest.mark.usefixtures("refusals")
def test_a_large_collection(page: Page, scenario: Scenario, db: str) -> None:
    """A link creates no index. Results of a stale one are marked, and the table and the export have the same order."""
    put_notes(scenario, db, [(f"n{number}", {"N": number % 7, "Odd": number % 2 == 1}) for number in range(1_000)])
    page.add_init_script(LOWER_THRESHOLD)
    explore(page, scenario, db, limit="4")
    expect(ids(page)).to_have_text(["n999", "n998", "n997", "n996"])
    assert exported_ids(page) == ["n999", "n998", "n997", "n996"]
    explore(page, scenario, db, ["Odd", "=", True], sort="N", order="desc")
    expect(page.get_by_role("region", name="New index")).to_contain_text("1,000 documents")
    check_accessibility(page, "explorer-index")
    assert index_count(scenario, db) == 0
    press(page, "Create the index")
    expect(page.get_by_role("main")).to_contain_text("500 matching, of 1,000 documents")
    exported = exported_ids(page)
    assert [int(id[1:]) % 7 for id in exported] == sorted((number % 7 for number in range(1, 1_000, 2)), reverse=True)
    page.get_by_role("region", name="Table").evaluate("table => table.scrollTo(0, table.scrollHeight)")
    expect(ids(page).last).to_have_text(exported[-1])
    shown = ids(page).all_inner_texts()
    assert shown == exported[-len(shown) :]

    scenario.ask(1, "POST", f"/databases/{db}/admin/indexes/stop")
    scenario.put(1, db, "late", note(N=9, Odd=True, Text="x" * 100_000))
    expect(page.get_by_role("status")).to_contain_text("The results are incomplete")
    expect(page.get_by_role("button", name="Export CSV")).to_be_disabled()
    check_accessibility(page, "explorer-stale")
    scenario.ask(1, "POST", f"/databases/{db}/admin/indexes/start")
    expect(page.get_by_role("main")).to_contain_text("501 matching")
    query = {"Query": "from Notes where N = 9"}
    assert len(scenario.ask(1, "POST", f"/databases/{db}/queries/page", query)["Results"][0]["Text"]) < 2_000
    page.get_by_label("Search the text").fill("needs a wider index")
    press(page, "Find")
    press(page.get_by_role("region", name="New index"), "Cancel")
    expect(page.get_by_role("main")).to_contain_text("501 matching")
    assert index_count(scenario, db) == 1


def test_editing_in_place(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    """Only the edited value changes, also in a shortened row. A concurrent change is kept, or refuses the save."""
    address = f"{scenario.url(1)}/databases/{db}/docs?id=n"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def content(code: str = "007", other: int = 1) -> str:
        start = f'{{"Code":"{code}","9":{LARGE},"2":1.10,"Other":{other},"Long":"{"x" * 30_000}"'
        return start + ',"@metadata":{"@collection":"Notes","Own":1.50'

    def store(text: str) -> None:
        opener.open(urllib.request.Request(address, (text + "}}").encode(), method="PUT")).close()

    def overtake(route: Route) -> None:
        if route.request.method == "PUT" and not overtaken:
            overtaken.append(True)
            store(content(other=2))
        route.continue_()

    def assert_stored(text: str) -> None:
        expect(popover(page)).to_have_count(0)
        with opener.open(address) as response:
            stored = response.read().decode()
        assert text.partition('"@metadata"')[0] in stored and '"Own":1.50' in stored

    overtaken: list[bool] = []
    refusals.add(409)
    store(content())
    scenario.attach(1, db, "n", "kept")
    page.route("**/docs?id=n", overtake)
    explore(page, scenario, db)
    page.get_by_role("region", name="Table").focus()
    for key in ("ArrowDown", "ArrowRight", "F2"):
        page.keyboard.press(key)
    expect(value_field(page)).to_be_focused()
    page.keyboard.type("42")
    scenario.put(1, db, "newer", note(Code="new"))
    expect(ids(page)).to_have_text(["newer", "n"])
    page.once("dialog", lambda question: question.dismiss())
    click(page, "All documents")
    expect(page.get_by_role("heading", level=1)).to_have_text("Notes")
    value_field(page).press("Enter")
    assert_stored(content("42", other=2))
    assert scenario.attached(1, db, "n") == "kept"

    cell(page, '"42"').dblclick()
    value_field(page).fill("mine")
    store(content("theirs"))
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("It is now theirs")
    expect(value_field(page)).to_have_value("mine")
    check_accessibility(page, "explorer-clash")
    assert scenario.field(1, db, "n", "Code") == "theirs"
    press(page, "Replace their value")
    assert_stored(content("mine"))


@pytest.mark.usefixtures("refusals")
def test_the_side_panel(page: Page, scenario: Scenario, db: str) -> None:
    """It shows a document with those that it refers to, follows a reference, and edits a nested value."""
    scenario.put(1, db, "ALFKI", {"Name": "Alfred", "@metadata": {"@collection": "People"}})
    put_notes(scenario, db, [("notes/1", {"Owner": "ALFKI", "Next": "notes/2", "Lines": [{"N": 1}, {"N": 2}]})])
    explore(page, scenario, db)
    press(page, "Preview notes/1")
    panel = page.get_by_role("complementary", name="Preview")
    expect(panel.locator(".reference p")).to_have_text(["This document does not exist.", "Alfred"])
    check_accessibility(page, "explorer-panel")
    press(panel, "Edit Lines[1].N")
    value_field(page).fill("2.50")
    press(page, "Save")
    expect(panel).to_contain_text("2.50")
    assert scenario.field(1, db, "notes/1", "Lines") == [{"N": 1}, {"N": 2.5}]
    click(panel, "ALFKI")
    expect(panel.get_by_role("heading")).to_have_text(["ALFKI"])  # a list waits while the old headings are shown
    page.go_back()
    expect(panel.get_by_role("heading").first).to_have_text("notes/1")


@pytest.mark.usefixtures("refusals")
def test_a_database_whose_documents_are_all_in_conflict(page: Page, scenario: Scenario, db: str) -> None:
    statistics = {"CountOfDocuments": 0, "CountOfConflicts": 2, "Collections": {}}
    page.route("**/collections/stats", lambda route: route.fulfill(json=statistics))
    visit(page, scenario.url(1), "databases/documents", database=db)
    expect(page.get_by_text("All documents are in conflict")).to_be_visible()
    expect(page.get_by_role("link", name="Show 2 conflicts")).to_be_visible()


@pytest.mark.usefixtures("refusals")
def test_exploring_an_embedded_database(page: Page) -> None:
    """It counts, asks before an index, filters and exports, and offers no edit."""
    page.add_init_script(LOWER_THRESHOLD)
    with pynori.open("mem://") as db:
        for number in range(300):
            db.put(f"notes/{number}", {"Kind": "Tea" if number % 100 else "Coffee"})
        page.goto(db.studio())
        click(page, "Notes 300")
        expect(ids(page).first).to_have_text("notes/299")
        assert exported_ids(page)[:2] == ["notes/299", "notes/298"]
        press(page, "Menu of Kind")
        press(page, "Coffee 3")
        expect(page.get_by_role("region", name="New index")).to_be_visible()
        assert db.backend.indexes() == []
        press(page, "Create the index")
        expect(ids(page)).to_have_text(["notes/0", "notes/100", "notes/200"])
        assert exported_ids(page) == ["notes/0", "notes/100", "notes/200"]
        cell(page, "Coffee").click()
        expect(popover(page)).to_contain_text("Kind is not")
        expect(page.get_by_role("button", name="Edit the value")).to_have_count(0)


def test_exploring_with_a_read_only_certificate(browser: Browser, node: Node) -> None:  # noqa: F811
    """It counts, filters and exports, and is offered no edit."""
    user = node.user()
    node.edit(user, own="Read")
    files = {"origin": node.url, "cert": user.credential.certificate.pem, "key": user.credential.key_pem()}
    with browser.new_context(client_certificates=[files], ignore_https_errors=True) as context:
        page = context.new_page()
        visit(page, node.url, "databases/documents", database="own", collection="Notes")
        press(page, "Menu of Place")
        page.get_by_role("region", name="Most frequent").get_by_role("button").first.click()
        expect(page.get_by_role("main")).to_contain_text("matching, of")
        assert exported_ids(page) == ids(page).all_inner_texts()
        expect(page.locator(".pencil")).to_have_count(0)


def test_the_query_for_the_first_rows_of_a_listing_finds_those_rows(page, scenario, db):
    put_notes(scenario, db, [(f"notes/{number}", {}) for number in range(10)])  # with one timestamp
    explore(page, scenario, db, limit="2")
    expect(page.get_by_role("main").get_by_role("code")).to_contain_text("where id() in ('notes/9', 'notes/8')")


def test_a_time_that_is_typed_with_a_space_is_compared_as_a_time(page, scenario, db):
    put_notes(scenario, db, [(f"notes/{hour}", {"At": f"2025-12-21T{hour}:00:00"}) for hour in (11, 13)])
    explore(page, scenario, db)
    press(page, "Add a filter")
    page.get_by_label("Comparison").select_option(">=")
    page.get_by_role("textbox", name="Value").fill("2025-12-21 12:00")
    press(page, "Apply")
    expect(page.get_by_role("main")).to_contain_text("1 matching, of 2 documents")


def test_an_edit_never_reaches_another_item_of_an_array(page, scenario, db):
    def store(*products):
        put_notes(scenario, db, [("n", {"Lines": [{"Product": product, "Count": 1} for product in products]})])

    store("A", "B", "C")
    explore(page, scenario, db, show="n")
    pencil = page.get_by_role("button", name="Edit Lines[1].Count")
    expect(pencil).to_be_attached()
    page.route("**/queries/page", lambda route: None)  # the panel stays as it is
    pencil.dispatch_event("click")
    value_field(page).fill("7")
    store("B", "C")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("may now hold another item")
    expect(page.get_by_role("button", name="Replace their value")).to_have_count(0)
    press(page, "Cancel")
    pencil.dispatch_event("click")
    expect(page.get_by_role("alert")).to_contain_text("may now hold another item")
    expect(page.get_by_role("button", name="Save")).to_be_disabled()
    assert [line["Count"] for line in scenario.field(1, db, "n", "Lines")] == [1, 1]


def test_an_order_says_that_it_leaves_out_archived_documents(page, scenario, db):
    scenario.put(
        1, db, "notes/old", {"N": 1, "@metadata": {"@collection": "Notes", "@archive-at": "2020-01-01T00:00:00Z"}}
    )
    archival = {"Disabled": False, "ArchiveFrequencyInSec": 1}
    scenario.ask(1, "POST", f"/databases/{db}/admin/data-archival/config", archival)
    wait_until(lambda: scenario.get(1, db, "notes/old")["@metadata"].get("@archived"))
    put_notes(scenario, db, [(f"notes/{number}", {"N": number}) for number in range(200)])
    explore(page, scenario, db, sort="N")
    expect(page.get_by_text("leave out archived documents")).to_be_visible()


def test_a_table_says_when_an_update_may_have_moved_its_rows(page, scenario, db):
    put_notes(scenario, db, [(f"notes/{number}", {"N": number}) for number in range(450)])
    explore(page, scenario, db, sort="N", start="190")
    expect(page.locator('tr[aria-rowindex="201"] td.id')).to_have_text("notes/199")
    outdated = page.get_by_text("Documents have changed since")
    expect(outdated).to_have_count(0)
    scenario.put(1, db, "notes/1", note(N=1_000))
    expect(outdated).to_be_visible()
    check_accessibility(page, "explorer-outdated")
    press(page, "Load them again")
    expect(outdated).to_have_count(0)
    expect(page.locator('tr[aria-rowindex="201"] td.id')).to_have_text("notes/200")
    expect(page.locator('tr[aria-rowindex="202"] td.id')).to_have_text("notes/201")


def test_the_focus_and_a_range_stay_with_their_documents_when_rows_move(page, scenario, db):
    put_notes(scenario, db, [(f"notes/{number}", {"Name": f"name {number}"}) for number in range(10)])
    explore(page, scenario, db)
    page.get_by_label("Select notes/7", exact=True).click()
    cell(page, "name 5").focus()
    put_notes(scenario, db, [("notes/a", {"Name": "a"}), ("notes/b", {"Name": "b"})])
    expect(ids(page)).to_have_count(12)
    page.keyboard.press("F2")
    expect(value_field(page)).to_have_value("name 5")
    press(page, "Cancel")
    page.get_by_label("Select notes/5", exact=True).click(modifiers=["Shift"])
    expect(page.get_by_role("group", name="Selection")).to_contain_text("3 documents selected")


def test_the_beginning_of_a_value_finds_it_whatever_its_punctuation(page, scenario, db):
    beginnings = {
        "order_shipped": "order_ship",
        "report_final.pdf": "report_final.p",
        "Smith,John": "Smith,Jo",
        "user:admin|x1_y2": "user:admin|x1_y",
        "U.S.S.R.": "U.S.S",
        "【SALE】shoes": "【SAL",
        "CO₂-Ausstoß": "CO₂-Aus",
        "root@web01": "root@web",
        "cats, and, dogs": "cats, and, do",
        "(I.B.M.)": "(I.B",
        "acme.com": "acme.com",
        "10.5": "10.5",
        "AT&T": "AT&T",
        "a.smith@x.org": "a.smith@x.org",
        "not_paid": "not_pa",
    }
    near_misses = ["Acme Computers", "10 boxes at 50 each", "Tesla", "smith@x.org"]
    put_notes(scenario, db, [(f"other{number}", {"V": value}) for number, value in enumerate(near_misses)])
    put_notes(scenario, db, [(f"n{number}", {"V": value}) for number, value in enumerate(beginnings)])
    for number, beginning in enumerate(beginnings.values()):
        explore(page, scenario, db, search=beginning)
        expect(ids(page), beginning).to_have_text([f"n{number}"])
    expect(page.get_by_text("cannot find very common English words: not.")).to_be_visible()
