"""Drives the Studio's document tables, its editor and the editor's tabs in a browser, against a real server."""

import csv
import json
import re
import subprocess
from urllib.parse import quote

import pytest
from playwright.sync_api import Page, expect

from tests.studio.conftest import (
    LARGE,
    MARKUP,
    check_accessibility,
    click,
    confirm,
    copied,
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
IDS = [
    "a/b/c",
    "with  spaces ",
    "100%25",
    "a#b?c=d&e+f",
    "übung/日本語/😀",
    "<img src=x onerror=alert(1)>",
    "=1+1",
    "..",
]


def test_browsing(page: Page, scenario: Scenario, shop: str, refusals: set[int]) -> None:
    """A user opens a collection, chooses columns, sees the schema, follows a reference and searches for ids."""
    visit(page, scenario.url(1), "databases/documents", database=shop)
    expect(page.get_by_role("columnheader", name="@content")).to_be_visible()
    check_accessibility(page, "all-documents")
    click(page, "Orders 830")
    expect(page.locator("td.id").first).to_have_text("orders/830-A")
    check_accessibility(page, "documents")
    press(page, "Columns")
    press(page, "Only the id")
    page.get_by_label("ShipTo.Country").check()
    confirm(page, "Close")
    page.reload()
    expect(page.get_by_role("columnheader")).to_have_text(["@id", "ShipTo.Country"])
    click(page, "Schema")
    expect(page.get_by_role("row").filter(has_text="Lines[].Quantity")).to_contain_text(
        re.compile(r"number100 % 1 to \d+")
    )
    check_accessibility(page, "schema")
    click(page, "Table")
    page.get_by_role("region", name="Table").evaluate("table => table.scrollTo(0, table.scrollHeight)")
    click(page, "orders/1-A")
    company = scenario.field(1, shop, "orders/1-A", "Company")
    expect(editor(page)).to_contain_text(company)
    check_accessibility(page, "document")
    click(page, company)
    expect(page.get_by_role("heading")).to_have_text(company)
    page.keyboard.press("Control+k")
    page.keyboard.type("shippers/")
    expect(page.get_by_role("listbox").get_by_role("option")).to_have_count(4)
    check_accessibility(page, "search")
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading")).to_have_text("shippers/2-A")
    refusals.add(404)
    page.keyboard.press("Control+k")
    page.keyboard.type("none\n")
    expect(page.get_by_text("There is no document with this id")).to_be_visible()
    check_accessibility(page, "no-document")


def test_editing(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    """A save keeps digits and order, refuses bad JSON, and merges with a concurrent change; a revision comes back."""
    scenario.ask(1, "POST", f"/databases/{db}/admin/revisions/config", {"Default": {"Disabled": False}})
    visit(page, scenario.url(1), "databases/documents", database=db, withStop="true")
    refusals |= {404, 409}  # of the deleted document, and of the concurrent change
    expect(page.get_by_text("There are no documents here")).to_be_visible()
    check_accessibility(page, "no-documents")
    click(page, "New document")
    write(page, "Document", '{\n"a": 1,\n}')
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Line 3 is not valid JSON")
    check_accessibility(page, "new-document")
    first = note(**{"Name": "tea", "7": LARGE, "Price": 1.0})
    write(page, "Document", json.dumps(first))
    press(page, "Save")
    expect(page.get_by_role("heading")).to_have_text(re.compile("notes/0+1-A"))
    id = page.get_by_role("heading").inner_text()
    expect(editor(page)).to_contain_text("tea")
    write(page, "Document", copied(page, "Copy JSON").replace("tea", "coffee"))
    scenario.put(1, db, id, {**first, "Size": "large"})
    press(page, "Save")
    expect(page.get_by_role("region", name="Concurrent change").locator("del").last).to_contain_text("large")
    check_accessibility(page, "clash")
    press(page, "Merge both changes")
    press(page, "Save")
    expect(page.get_by_text("Not saved")).to_have_count(0)
    stored = scenario.ask(1, "GET", f"/databases/{db}/docs?id={id}")["Results"][0]
    del stored["@metadata"]
    assert json.dumps(stored) == json.dumps({"Name": "coffee", "7": LARGE, "Price": 1.0, "Size": "large"})

    click(page, "Revisions")
    expect(page.locator("ins")).to_have_text('"Name": "coffee",')
    check_accessibility(page, "revisions")
    press(page.get_by_role("region", name="Revisions").get_by_role("row").last, "Revert")
    confirm(page, "Revert")
    expect(editor(page)).to_contain_text("tea")
    click(page, "Clone")
    expect(page.get_by_role("heading")).to_have_text("New document")
    press(page, "Save")
    click(page, "Notes 2")
    page.get_by_label("Select all 2 documents").check()
    press(page, "Clone")
    expect(page.get_by_role("dialog")).to_contain_text("The clones get new ids")
    confirm(page, "Clone")
    page.get_by_label("Select all 4 documents").check()
    expect(page.locator("td.number[title='9223372036854775807']")).to_have_count(4)
    page.get_by_label(f"Select {id}").uncheck()
    press(page, "Delete")
    confirm(page, "Delete")
    expect(page.locator("td.id")).to_have_text([id])
    press(page, "Delete all")
    page.get_by_label("Type Notes to confirm").fill("Notes")
    confirm(page, "Delete all")
    expect(page.get_by_text("There are no documents here")).to_be_visible()
    click(page, "Deleted")
    check_accessibility(page, "deleted")
    click(page, id)
    press(page, "Revert")
    confirm(page, "Revert")
    assert scenario.field(1, db, id, "Name") == "tea"
    press(page, "Continue test")
    expect(page.get_by_text("The test continues")).to_be_visible()
    assert scenario.get(1, db, "Debug/Done") is not None


def test_extensions(page: Page, scenario: Scenario, db: str) -> None:
    """Attachments are shown and never run; the other extensions change, and a save keeps them."""
    scenario.put(1, db, "notes/1", note(Name="tea"))
    beats = [
        {"Timestamp": f"2026-01-01T{n // 60:02}:{n % 60:02}:{s}Z", "Values": [n % 90]}
        for n in range(900)
        for s in (10, 20, 30)
    ]
    scenario.ask(1, "POST", f"/databases/{db}/timeseries?docId=notes/1", {"Name": "Tom's", "Appends": beats})
    names = {"Collection": "Notes", "TimeSeries": "Tom's", "ValueNames": ["Pulse"]}
    scenario.ask(1, "POST", f"/databases/{db}/timeseries/names/config", names)
    visit(page, scenario.url(1), "databases/edit", database=db, id="notes/1", view="Attachments")
    script = "<script>console.log('an attachment ran')</script>"
    picture = f'<svg xmlns="http://www.w3.org/2000/svg" width="90" height="40"><circle r="30"/>{script}</svg>'
    files = [("a.html", "text/html", script), ("b.svg", "image/svg+xml", picture)]
    page.get_by_label("Drop or choose files").set_input_files(
        [{"name": name, "mimeType": kind, "buffer": text.encode()} for name, kind, text in files]
    )
    click(page, "a.html")
    expect(page.get_by_role("region", name="Preview")).to_have_text(script)
    click(page, "b.svg")
    expect(page.get_by_alt_text("Preview of b.svg")).to_have_js_property("naturalWidth", 90)
    check_accessibility(page, "attachments")
    with page.expect_download():  # even as the page's address
        page.evaluate("location.href = document.querySelector('img.preview').src")

    click(page, "Counters")
    press(page, "New counter")
    page.get_by_label("Name").fill("Likes")
    page.get_by_label("Amount").fill(str(LARGE - 1))
    confirm(page, "Create")
    press(page, "Increment")
    confirm(page, "Increment")
    expect(page.locator("td.number")).to_have_text(str(LARGE))
    check_accessibility(page, "counters")
    click(page, "Time series")
    expect(page.get_by_role("heading", level=2)).to_contain_text("averages of")
    expect(page.get_by_role("img", name="Chart of Tom's").locator("canvas")).to_be_visible()
    check_accessibility(page, "series")
    box = page.locator(".u-over").bounding_box()
    page.mouse.move(box["x"] + 100, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + 200, box["y"] + 20, steps=2)
    page.mouse.up()
    expect(page.get_by_role("heading", level=2)).to_have_text("Tom's")  # the entries themselves
    expect(page.get_by_role("columnheader", name="Pulse")).to_be_visible()
    press(page, "Append an entry")
    page.get_by_label("Values").fill("1.5 2")
    confirm(page, "Append")
    expect(page.get_by_role("cell", name="2,701")).to_be_visible()
    click(page, "Query")
    run_query(page, "from Notes select timeseries(from \"Tom's\" group by '1 hour' select max())")
    click(page, "Chart")
    expect(page.get_by_role("img", name="by From").locator("canvas")).to_be_visible()
    click(page, "Notes 1")
    click(page, "notes/1")
    write(page, "Document", json.dumps(note(Name="coffee")))
    page.keyboard.press("Control+s")
    expect(page.get_by_text("The document is saved")).to_be_visible()
    expect(page.get_by_role("navigation", name="View")).to_contain_text("Attachments 2Counters 1Time series 1")
    click(page, "Clone")
    expect(page.get_by_label("Copy attachments")).to_be_checked()
    press(page, "Save")
    expect(page.get_by_role("navigation", name="View")).to_contain_text("Attachments 2Counters 1Time series 1")
    assert page.get_by_role("heading").inner_text() != "notes/1"


def test_compare_exchange(page: Page, scenario: Scenario, db: str) -> None:
    """A value keeps its digits and gets an expiration; a change that comes second is refused."""
    visit(page, scenario.url(1), "databases/cmpxchg", database=db)
    press(page, "New value")
    page.get_by_label("Key", exact=True).fill("locks/a")
    write(page, "Value", str(LARGE))
    page.get_by_label("Expires").fill("2100-01-15T12:00")
    confirm(page, "Save")
    press(page, "Edit")
    (entry,) = scenario.ask(1, "GET", f"/databases/{db}/cmpxchg")["Results"]
    assert entry["Value"]["Object"] == LARGE and entry["Value"]["@metadata"]["@expires"].startswith("2100-01-1")
    scenario.ask(1, "PUT", f"/databases/{db}/cmpxchg?key=locks/a&index={entry['Index']}", {"Object": "theirs"})
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text('now has the value "theirs"')
    check_accessibility(page, "exchange")


def test_what_users_wrote(page: Page, scenario: Scenario, db: str) -> None:
    """Text stays text in names, ids, values, addresses, RQL and the shell; a document of 10 MB opens."""
    metadata, id = {"@metadata": {"@collection": MARKUP}}, MARKUP.rstrip("\\")
    scenario.ask(1, "PUT", f"/databases/{db}/docs?id=long", {"Text": ["x" * 100] * 100_000, **metadata})
    scenario.ask(1, "PUT", f"/databases/{db}/docs?id={quote(id)}", {MARKUP: MARKUP, "toString": LARGE, **metadata})
    visit(page, scenario.url(1), "databases/documents", database=db)
    click(page, "long")
    expect(editor(page)).to_contain_text("x" * 100)
    press(page, "Delete")
    confirm(page, "Delete")
    expect(page.locator("td[title]")).to_have_text([id, MARKUP, str(LARGE)])
    click(page, "Query these")
    expect(page.get_by_role("status")).to_contain_text("1 result")
    command = copied(page, "Copy as curl")
    assert json.loads(subprocess.run(["sh", "-c", command], capture_output=True).stdout)["TotalResults"] == 1
    page.get_by_role("link", name=id, exact=True).click()
    shown = json.loads(copied(page, "Copy JSON"))
    assert (shown[MARKUP], shown["toString"], page.locator("b").count()) == (MARKUP, LARGE, 0)
    write(page, "Document", json.dumps({**shown, "More": MARKUP}))
    subprocess.run(["sh", "-c", copied(page, "Copy as curl")], capture_output=True, check=True)
    assert scenario.ask(1, "GET", f"/databases/{db}/docs?id={quote(id)}")["Results"][0]["More"] == MARKUP


def test_awkward_ids(page: Page, scenario: Scenario, db: str) -> None:
    """A document with an unusual id can be opened, reloaded and saved. A CSV export contains no formula."""
    put_notes(scenario, db, [(id, {"Text": "=cmd|' /C calc'!A0"}) for id in IDS])
    visit(page, scenario.url(1), "databases/documents", database=db, collection="notes")
    with page.expect_download() as download:
        press(page, "Export CSV")
    cells = [cell for row in csv.reader(download.value.path().read_text("utf-8-sig").splitlines()[1:]) for cell in row]
    assert len(cells) >= 2 * len(IDS) and not [cell for cell in cells if cell.startswith("=")]
    check_accessibility(page, "awkward")
    for id in IDS:
        page.get_by_role("link", name=f'"{id}"' if id.endswith(" ") else id, exact=True).click()
        expect(editor(page)).to_contain_text("calc")
        write(page, "Document", json.dumps(note(Text=id)))
        press(page, "Save")
        expect(page.get_by_text("Not saved")).to_have_count(0)
        assert scenario.ask(1, "GET", f"/databases/{db}/docs?id={quote(id, safe='')}")["Results"][0]["Text"] == id
        if "#" in id:
            page.reload()
            expect(editor(page)).to_contain_text(id)
        click(page, f"Notes {len(IDS)}")


def test_a_long_table(page: Page, scenario: Scenario, db: str) -> None:
    """It gains the columns of rows further down, selects ranges, and is where it was after Back."""
    put_notes(scenario, db, [(f"notes/{n}", {"N": n, **({"Rare": "yes"} if n == 5 else {})}) for n in range(1_000)])
    visit(page, scenario.url(1), "databases/documents", database=db, collection="Notes", start="990")
    expect(page.get_by_role("columnheader", name="Rare")).to_be_visible()
    page.get_by_role("link", name="notes/5", exact=True).click()
    expect(editor(page)).to_contain_text("Rare")
    page.go_back()
    page.get_by_label("Select notes/6", exact=True).click()
    page.get_by_label("Select notes/2", exact=True).click(modifiers=["Shift"])
    expect(page.get_by_role("group", name="Selection")).to_contain_text("5 documents selected")
    check_accessibility(page, "selection")
    scenario.put(1, db, "notes/new", note())
    expect(page.get_by_role("main")).to_contain_text("1,001 documents")
    click(page, "All documents")
    click(page, "New document")
    page.get_by_label("Id", exact=True).fill("users/1")
    expect(editor(page)).to_contain_text('"@collection": "Users"')


def test_the_differences_of_long_documents(page: Page, scenario: Scenario, db: str) -> None:
    """Changes that lie thousands of lines apart, or far within a line, are all that is marked."""
    scenario.ask(1, "POST", f"/databases/{db}/admin/revisions/config", {"Default": {"Disabled": False}})
    numbers, words = list(range(5_000)), "word " * 2_000
    scenario.put(1, db, "notes/1", note(Numbers=numbers, Text=f"{words}old {words}"))
    scenario.put(1, db, "notes/1", note(Numbers=[-1, *numbers[:2_500], *numbers[2_501:]], Text=f"{words}new {words}"))
    visit(page, scenario.url(1), "databases/edit", database=db, id="notes/1", view="Revisions")
    expect(page.locator("del")).to_have_text(["2500,", re.compile("word old word")])
    expect(page.locator("ins")).to_have_text(["-1,", re.compile("word new word")])


def test_a_clone_waits_for_the_counters(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    refusals.add(500)
    scenario.put(1, db, "notes/1", note())
    increments = {"DocumentId": "notes/1", "Operations": [{"Type": "Increment", "CounterName": "Likes", "Delta": 3}]}
    scenario.ask(1, "POST", f"/databases/{db}/counters", {"Documents": [increments]})
    page.route(re.compile("/counters"), lambda route: route.fulfill(status=500, json={"Message": "no counters now"}))
    visit(page, scenario.url(1), "databases/edit", database=db, clone="notes/1")
    expect(page.get_by_role("alert")).to_have_text("no counters now")
    expect(page.get_by_role("button", name="Save")).to_have_count(0)


def test_a_range_says_which_rows_it_leaves_out(page: Page, scenario: Scenario, db: str) -> None:
    put_notes(scenario, db, [(f"notes/{number}", {}) for number in range(1_000)])
    visit(page, scenario.url(1), "databases/documents", database=db, collection="Notes")
    page.get_by_label("Select notes/999", exact=True).click()
    page.get_by_role("region", name="Table").evaluate("table => table.scrollTop = table.scrollHeight")
    page.get_by_label("Select notes/0", exact=True).click(modifiers=["Shift"])
    expect(page.get_by_role("alert")).to_contain_text("that the table had not loaded")
