"""The Studio's start page, documents and queries in a real browser, before a real server process."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import quote

import openpyxl
import pytest
from playwright.sync_api import Browser, Page, Route, expect

import pynori
from tests.e2e.conftest import ROOT
from tests.studio.conftest import check_accessibility, click, confirm, press, run_query, visit, write
from tests.walk.stage import Stage

MARKUP = '<b>Tom & "Jerry\'s"</b> ?#%+\\'
VITE_NODE_MIN = (20, 19)
LARGE = 2**63 - 1
DROP = """async (target, [name, text]) => {
    const dataTransfer = new DataTransfer();
    dataTransfer.items.add(new File([text], name));
    target.dispatchEvent(new DragEvent("drop", { dataTransfer, bubbles: true, cancelable: true }));
}"""


@pytest.fixture(scope="module")
def shop(stage: Stage) -> str:
    """A database with the sample, which tests only read."""
    stage.create(1, "Shop")
    stage.ask(1, "POST", "/databases/Shop/studio/sample-data?operateOnTypes=Documents", timeout_s=120)
    return "Shop"


@pytest.fixture
def db(stage: Stage, request: pytest.FixtureRequest) -> str:
    stage.create(1, name := request.node.name.removeprefix("test_"))
    return name


def note(**fields: Any) -> dict[str, Any]:
    return {**fields, "@metadata": {"@collection": "Notes"}}


def copied(page: Page, label: str) -> str:
    press(page, label)
    return page.evaluate("navigator.clipboard.readText()")


def test_the_first_minute(page: Page, stage: Stage, tmp_path: Path) -> None:
    """A dropped file becomes a database, which is exported, imported again, disabled and deleted; the sample loads."""
    page.goto(stage.url(1))
    table = f"zip;name;price\n01234;{MARKUP[:6]};1,5\n75001;Ann;2,5\n"
    expect(page.get_by_role("button", name="Create database")).to_be_visible()
    check_accessibility(page, "start")
    page.get_by_text("Drop or choose a file").evaluate(DROP, ["people.csv", table])
    confirm(page, "Create and preview")
    expect(page.get_by_role("region", name="Table")).to_contain_text("01234")
    page.get_by_text("How the file is read").click()
    page.get_by_label("Numbers").select_option("comma")
    page.get_by_label("Id column").select_option("name")
    expect(page.get_by_role("region", name="Table")).to_contain_text("people/Ann")
    check_accessibility(page, "import")
    press(page, "Import")
    expect(page.get_by_text("Imported 2 documents")).to_be_visible()
    assert stage.field(1, "People", "people/Ann", "price") == 2.5
    page.reload()
    with page.expect_download() as download:
        press(page, "Export a dump")
    download.value.save_as(dump := tmp_path / "people.ravendbdump")
    stage.delete(1, "People", "people/Ann")
    page.get_by_label("Drop or choose a file").set_input_files(dump)
    press(page, "Import")
    click(page, "Show the documents")
    expect(page.get_by_role("link", name="people/Ann")).to_be_visible()

    click(page, "Databases")
    press(page, "Load the sample")
    expect(page.get_by_role("link", name="Orders 830")).to_be_visible()
    expect(page).to_have_title("[A] All documents · Sample · Pynori")
    click(page, "Databases")
    card = page.get_by_role("listitem").filter(has_text="People")
    press(card, "Disable")
    confirm(page, "Disable")
    expect(card).to_contain_text("disabled")
    check_accessibility(page, "databases", ("dark",))
    press(card, "Delete")
    expect(page.get_by_role("dialog").get_by_role("button", name="Delete")).to_be_disabled()
    page.get_by_label("Type People to confirm").fill("People")
    check_accessibility(page, "dialog")
    confirm(page, "Delete")
    expect(card).to_have_count(0)


def test_workbooks_and_exports(page: Page, stage: Stage, db: str, tmp_path: Path) -> None:
    """A workbook gets the chosen types; an export keeps its own collections; a row that does not fit is listed."""
    workbook = openpyxl.Workbook()
    for row in (["name", "age"], ["Ann", 7], ["Bo", "unknown"]):
        workbook.active.append(row)
    workbook.save(tmp_path / "pets.xlsx")
    (tmp_path / "export.jsonl").write_text(json.dumps({"@metadata": {"@id": "notes/1", "@collection": "Notes"}}))
    visit(page, stage.url(1), "databases/import", database=db)
    page.get_by_label("Drop or choose a file").set_input_files(tmp_path / "pets.xlsx")
    page.get_by_label("age", exact=True).select_option("number")
    expect(page.get_by_role("region", name="Rejected rows")).to_contain_text("unknown")
    press(page, "Import")
    expect(page.get_by_role("link", name="Pets 1")).to_be_visible()
    page.get_by_label("Drop or choose another file").set_input_files(tmp_path / "export.jsonl")
    expect(page.get_by_label("Collection")).to_have_value("")
    press(page, "Import")
    expect(page.get_by_role("link", name="Notes 1")).to_be_visible()


def test_browsing(page: Page, stage: Stage, shop: str) -> None:
    """From a collection to its last row, its schema, chosen columns, a document and the one that it names."""
    visit(page, stage.url(1), "databases/documents", database=shop)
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
        re.compile(r"number100 %1 to \d+")
    )
    check_accessibility(page, "schema")
    click(page, "Table")
    page.get_by_role("region", name="Table").evaluate("table => table.scrollTo(0, table.scrollHeight)")
    click(page, "orders/1-A")
    company = stage.field(1, shop, "orders/1-A", "Company")
    expect(page.get_by_role("textbox", name="Document", exact=True)).to_contain_text(company)
    check_accessibility(page, "document", ("dark", "light"))
    click(page, company)
    expect(page.get_by_role("heading")).to_have_text(company)
    page.keyboard.press("Control+k")
    page.keyboard.type("none\n")
    expect(page.get_by_text("There is no document with this id")).to_be_visible()
    page.context.set_offline(True)
    click(page, "Orders 830")
    expect(page.get_by_role("alert")).to_have_text("The server does not respond.")
    check_accessibility(page, "offline")


def test_editing(page: Page, stage: Stage, db: str) -> None:
    """A save keeps digits and order, refuses bad JSON, and merges with a concurrent change; a revision comes back."""
    stage.ask(1, "POST", f"/databases/{db}/admin/revisions/config", {"Default": {"Disabled": False}})
    visit(page, stage.url(1), "databases/documents", database=db, withStop="true")
    click(page, "New document")
    write(page, "Document", '{\n"a": 1,\n}')
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Line 3 is not valid JSON")
    first = note(**{"Name": "tea", "7": LARGE, "Price": 1.0})
    write(page, "Document", json.dumps(first))
    press(page, "Save")
    expect(page.get_by_role("heading")).to_have_text(re.compile("notes/0+1-A"))
    id = page.get_by_role("heading").inner_text()
    expect(page.get_by_role("textbox", name="Document", exact=True)).to_contain_text("tea")
    write(page, "Document", copied(page, "Copy JSON").replace("tea", "coffee"))
    stage.put(1, db, id, {**first, "Size": "large"})
    press(page, "Save")
    expect(page.get_by_role("region", name="Concurrent change").locator("del").last).to_contain_text("large")
    check_accessibility(page, "clash")
    press(page, "Merge both changes")
    press(page, "Save")
    expect(page.get_by_text("Not saved")).to_have_count(0)
    stored = stage.ask(1, "GET", f"/databases/{db}/docs?id={id}")["Results"][0]
    del stored["@metadata"]
    assert json.dumps(stored) == json.dumps({"Name": "coffee", "7": LARGE, "Price": 1.0, "Size": "large"})

    click(page, "Revisions")
    expect(page.locator("ins")).to_have_text('"Name": "coffee",')
    check_accessibility(page, "revisions")
    press(page.get_by_role("region", name="Revisions").get_by_role("row").last, "Revert")
    confirm(page, "Revert")
    expect(page.get_by_role("textbox", name="Document", exact=True)).to_contain_text("tea")
    click(page, "Clone")
    expect(page.get_by_role("heading")).to_have_text("New document")
    press(page, "Save")
    click(page, "Notes 2")
    page.get_by_label("Select the first 2 documents").check()
    press(page, "Clone")
    page.get_by_label("Select the first 4 documents").check()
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
    click(page, id)
    press(page, "Revert")
    confirm(page, "Revert")
    assert stage.field(1, db, id, "Name") == "tea"
    press(page, "Continue test")
    expect(page.get_by_text("The test continues")).to_be_visible()
    assert stage.get(1, db, "Debug/Done") is not None


def test_extensions(page: Page, stage: Stage, db: str) -> None:
    """Attachments are shown and never run; the other extensions change, and a save keeps them."""
    stage.put(1, db, "notes/1", note(Name="tea"))
    beats = [
        {"Timestamp": f"2026-01-01T{n // 60:02}:{n % 60:02}:{s}Z", "Values": [n % 90]}
        for n in range(900)
        for s in (10, 20, 30)
    ]
    stage.ask(1, "POST", f"/databases/{db}/timeseries?docId=notes/1", {"Name": "Tom's", "Appends": beats})
    visit(page, stage.url(1), "databases/edit", database=db, id="notes/1", view="Attachments")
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
    click(page, "Time series")
    expect(page.get_by_role("heading", level=2)).to_contain_text("averages of")
    expect(page.get_by_role("img", name="Chart of Tom's").locator("canvas")).to_be_visible()
    check_accessibility(page, "series")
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

    click(page, "Compare-exchange")
    press(page, "New value")
    page.get_by_label("Key", exact=True).fill("locks/a")
    write(page, "Value", str(LARGE))
    confirm(page, "Save")
    press(page, "Edit")
    (entry,) = stage.ask(1, "GET", f"/databases/{db}/cmpxchg")["Results"]
    assert entry["Value"]["Object"] == LARGE
    stage.ask(1, "PUT", f"/databases/{db}/cmpxchg?key=locks/a&index={entry['Index']}", {"Object": "theirs"})
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text('now has the value "theirs"')
    check_accessibility(page, "exchange")


def test_querying(page: Page, stage: Stage, shop: str) -> None:
    """Completion, every view, export and history; results survive a reload, and an error is marked in place."""

    def found(query: str) -> list[dict[str, Any]]:
        return stage.ask(1, "POST", f"/databases/{shop}/queries", {"Query": query})["Results"]

    visit(page, stage.url(1), "databases/query", database=shop)
    page.get_by_role("textbox", name="RQL").click()
    for typed, offered in (("from Comp", "Companies"), (" where Address.Cou", "Address.Country")):
        page.keyboard.type(typed)
        page.get_by_role("option", name=offered).click()
    page.keyboard.type(" != 'Spain'")
    press(page, "Run")
    click(page, "Map")
    expect(page.locator("circle")).to_have_count(len(found("from Companies where Address.Country != 'Spain'")))
    check_accessibility(page, "map")
    click(page, "Plan")
    expect(page.get_by_role("main")).to_contain_text("uses the field 'Address.Country'")
    expect(page.get_by_role("region", name="Timings")).to_contain_text("Match")
    click(page, "Table")
    groups = "from Orders group by ShipTo.Country where count() > $n order by count() desc select key() as C, count()"
    first, second = found(groups.replace("$n", "1"))[:2]
    cells = [first["C"], str(first["Count"]), second["C"], str(second["Count"])]
    run_query(page, f"{groups} limit 2", '{"n": 1}')
    page.reload()
    expect(page.locator("td[title]")).to_have_text(cells)
    with page.expect_download() as download:
        click(page, "Export CSV")
    assert f'"{cells[0]}",{cells[1]}' in download.value.path().read_text()
    click(page, "Chart")
    expect(page.get_by_role("region", name="Count by C")).to_have_text("".join(cells))
    check_accessibility(page, "chart")
    run_query(page, "from Orders select facet(ShipTo.Country)")
    expect(page.get_by_role("region", name="Count by Range")).to_contain_text(f"{cells[0].lower()}{cells[1]}")
    run_query(page, "from Orders select OrderedAt, Freight")
    expect(page.get_by_role("img", name="Freight by OrderedAt").locator("canvas")).to_be_visible()
    click(page, "Table")
    run_query(page, "from Orders select Freight limit 20, 103")
    click(page, "Next")
    expect(page.locator("td.id")).to_have_count(3)
    run_query(page, "from Products where id() = 'products/1-A' include Category")
    click(page, "Includes")
    expect(page.get_by_role("region", name="JSON")).to_contain_text('"@collection": "Categories"')
    run_query(page, "from Orders", "{n}")
    expect(page.get_by_role("alert")).to_contain_text("not JSON")
    run_query(page, "from Orders\nwhere Freight > 1 ordr by Freight")
    expect(page.locator(".cm-lintRange-error")).to_have_text("ordr")
    check_accessibility(page, "query-error")
    press(page, "History")
    click(page, "from Companies where Address.Country != 'Spain'")
    expect(page.get_by_role("status")).to_contain_text("from Auto/Companies")


def test_patching(page: Page, stage: Stage, db: str) -> None:
    """A patch and a deletion show what they would hit, and change nothing before they are confirmed."""
    stage.put(1, db, "tags/1", {"Name": "hot"})
    for number in range(3):
        stage.put(1, db, f"notes/{number}", note(N=number, Tag="tags/1"))
    visit(page, stage.url(1), "databases/query", database=db)
    patch = "declare function twice(x) { return 2 * x }\nfrom Notes as n where n.N > 0 load n.Tag as t"
    run_query(page, f"{patch} update {{ n.N = twice(n.N) + $more; n.Tag = t.Name + '}}' }}", '{"more": 10}')
    expect(page.get_by_role("status")).to_contain_text("It would patch 2 documents")
    page.get_by_label("Tried on").select_option("notes/2")
    expect(page.locator("ins")).to_have_text(['"N": 14,', '"Tag": "hot}",'])
    check_accessibility(page, "patch")
    assert stage.field(1, db, "notes/2", "N") == 2
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(page.get_by_text("The patch is complete: 2 documents")).to_be_visible()
    assert stage.field(1, db, "notes/2", "N") == 14
    run_query(page, "from Notes where id() = 'notes/0'")
    press(page, "Delete these")
    expect(page.get_by_role("dialog", name="Delete 1 document of Notes?")).to_be_visible()
    confirm(page, "Delete")
    expect(page.get_by_text("The deletion is complete: 1 document")).to_be_visible()
    assert stage.get(1, db, "notes/0") is None

    puts = [{"Type": "PUT", "Id": f"notes/{number}", "Document": note()} for number in range(300)]
    stage.ask(1, "POST", f"/databases/{db}/bulk_docs", {"Commands": puts})
    page.route(re.compile("staleTimeout"), lambda route: route.continue_(url=f"{route.request.url}&maxOpsPerSec=1"))
    run_query(page, "from Notes update { this.Seen = true }")
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(page.get_by_role("progressbar")).to_have_attribute("max", "300")
    press(page, "Cancel")
    expect(page.get_by_text("The patch was cancelled")).to_be_visible()


def test_what_users_wrote(page: Page, stage: Stage, db: str) -> None:
    """Text stays text in names, ids, values, addresses, RQL and the shell; a document of 10 MB opens."""
    metadata, id = {"@metadata": {"@collection": MARKUP}}, MARKUP.rstrip("\\")
    stage.ask(1, "PUT", f"/databases/{db}/docs?id=long", {"Text": ["x" * 100] * 100_000, **metadata})
    stage.ask(1, "PUT", f"/databases/{db}/docs?id={quote(id)}", {MARKUP: MARKUP, "toString": LARGE, **metadata})
    visit(page, stage.url(1), "databases/edit", database=db, id="long")
    expect(page.get_by_role("textbox", name="Document", exact=True)).to_contain_text("x" * 100)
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
    assert stage.ask(1, "GET", f"/databases/{db}/docs?id={quote(id)}")["Results"][0]["More"] == MARKUP


def test_another_site(browser: Browser, stage: Stage, db: str) -> None:
    """A page of another origin writes nothing to a server without TLS, not even by a GET."""
    attempts = """async (url) => {
        const body = JSON.stringify({ Commands: [{ Type: "PUT", Id: "a", Document: {} }] });
        await fetch(`${url}/bulk_docs`, { method: "POST", body, mode: "no-cors" });
        await fetch(`${url}/hilo/next?tag=notes`, { mode: "no-cors" });
    }"""
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(f"{stage.url(1).replace('127.0.0.1', 'localhost')}/build/version")
        page.evaluate(attempts, f"{stage.url(1)}/databases/{db}")
    assert stage.ask(1, "GET", f"/databases/{db}/collections/stats")["CountOfDocuments"] == 0


def test_below_a_path(page: Page, stage: Stage, db: str) -> None:
    """Behind a proxy that serves the node below a path, every request has that path."""

    def forward(route: Route) -> None:
        paths.add(route.request.url.split("/")[3])
        route.fulfill(response=route.fetch(url=route.request.url.replace("/proxied/", "/")))

    paths: set[str] = set()
    page.route("**/*", forward)
    visit(page, f"{stage.url(1)}/proxied", "databases/edit", database=db)
    write(page, "Document", json.dumps(note()))
    press(page, "Save")
    expect(page.get_by_role("link", name="Notes 1")).to_be_visible()
    page.unroute_all(behavior="ignoreErrors")
    assert paths == {"proxied"}


def test_an_embedded_database(page: Page) -> None:
    """The page that a program serves for its own database lists, shows and queries it, and offers no change."""
    with pynori.open("mem://") as db:
        id = db.collection("Notes").put({"text": "tea"})
        page.goto(db.studio())
        click(page, "Notes 1")
        click(page, "Query these")
        expect(page.get_by_role("status")).to_contain_text("1 result")
        click(page, id)
        expect(page.get_by_role("textbox", name="Document", exact=True)).to_contain_text('"text": "tea"')
        expect(page.get_by_role("button", name=re.compile("Save|Delete"))).to_have_count(0)
        expect(page.get_by_role("link", name="Conflicts")).to_have_count(0)


def test_the_built_files_are_those_of_the_sources() -> None:
    """The types hold, and a new build gives the committed bytes."""
    version = subprocess.check_output(["node", "--version"], text=True)
    if tuple(map(int, version[1:].split(".")[:2])) < VITE_NODE_MIN:
        pytest.skip(f"NOT CHECKED: Vite does not run on Node {version.strip()}")
    done = subprocess.run([ROOT / "ci" / "studio", "check"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
