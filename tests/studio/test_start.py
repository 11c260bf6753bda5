"""Drives the Studio's start page, imports and exports in a browser, against a real server."""

import json
import re
from pathlib import Path

import openpyxl
import pytest
from playwright.sync_api import Page, expect

from pynori.server.sample.trading_house import COUNTS
from tests.studio.conftest import (
    LARGE,
    MARKUP,
    check_accessibility,
    click,
    confirm,
    press,
    visit,
)
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("refusals")
DROP = """async (target, [name, text]) => {
    const dataTransfer = new DataTransfer();
    dataTransfer.items.add(new File([text], name));
    target.dispatchEvent(new DragEvent("drop", { dataTransfer, bubbles: true, cancelable: true }));
}"""


def test_the_first_minute(page: Page, scenario: Scenario, tmp_path: Path) -> None:
    """A dropped file becomes a database, which is exported, imported again, disabled and deleted; the sample loads."""
    page.goto(scenario.url(1))
    table = f"zip;name;price\n01234;{MARKUP[:6]};1,5\n75001;Ann;2,5\n"
    expect(page.get_by_role("button", name="Create database")).to_be_visible()
    check_accessibility(page, "start")
    page.get_by_role("heading", name="Databases").evaluate(DROP, ["people.csv", table])
    confirm(page, "Create and preview")
    expect(page.get_by_role("region", name="Table")).to_contain_text("01234")
    page.get_by_text("How the file is read").click()
    page.get_by_label("Numbers").select_option("comma")
    page.get_by_label("Id column").select_option("name")
    expect(page.get_by_role("region", name="Table")).to_contain_text("people/Ann")
    check_accessibility(page, "import")
    press(page, "Import")
    expect(page.get_by_text("Imported 2 documents")).to_be_visible()
    assert scenario.field(1, "People", "people/Ann", "price") == 2.5
    click(page, "Export")
    check_accessibility(page, "export")
    with page.expect_download() as download:
        press(page, "Export a dump")
    download.value.save_as(dump := tmp_path / "people.ravendbdump")
    scenario.delete(1, "People", "people/Ann")
    click(page, "Import")
    page.get_by_label("Drop or choose a file").set_input_files(dump)
    expect(page.get_by_role("main")).to_contain_text("The dump has 2 documents")
    expect(page.get_by_role("group", name="Columns and types")).to_contain_text("pricenumber")
    check_accessibility(page, "import-dump")
    press(page, "Import")
    click(page, "Show the documents")
    expect(page.get_by_role("link", name="people/Ann")).to_be_visible()

    click(page, "Databases")
    press(page, "Load the sample")
    expect(page.get_by_role("link", name=f"Orders {COUNTS['Orders']:,}")).to_be_visible()
    expect(page).to_have_title("[A] All documents · Sample · Pynori")
    click(page, "Databases")
    card = page.get_by_role("listitem").filter(has_text="People")
    expect(card).to_contain_text("No backup yet")
    backup = {"BackupType": "Backup", "LocalSettings": {"FolderPath": str(tmp_path)}}
    scenario.ask(1, "POST", "/databases/People/admin/backup", backup)
    expect(card).to_contain_text(re.compile("Backed up .* ago"))
    press(card, "Disable")
    confirm(page, "Disable")
    expect(card).to_contain_text("disabled")
    check_accessibility(page, "databases")
    click(card, "People")
    expect(page.get_by_role("main")).to_contain_text("This database is disabled")
    check_accessibility(page, "disabled")
    page.go_back()
    press(card, "Delete")
    expect(page.get_by_role("dialog").get_by_role("button", name="Delete")).to_be_disabled()
    page.get_by_label("Type People to confirm").fill("People")
    check_accessibility(page, "dialog")
    confirm(page, "Delete")
    expect(card).to_have_count(0)


def test_workbooks_and_exports(page: Page, scenario: Scenario, db: str, tmp_path: Path) -> None:
    """A workbook gets the chosen types; an export keeps its own collections; a row that does not fit is listed."""
    workbook = openpyxl.Workbook()
    for row in (["name", "age"], ["Ann", 7], ["Bo", "unknown"]):
        workbook.active.append(row)
    workbook.save(tmp_path / "pets.xlsx")
    (tmp_path / "export.jsonl").write_text(json.dumps({"@metadata": {"@id": "notes/1", "@collection": "Notes"}}))
    visit(page, scenario.url(1), "databases/import", database=db)
    page.get_by_label("Drop or choose a file").set_input_files(tmp_path / "pets.xlsx")
    page.get_by_role("combobox", name="age", exact=True).select_option("number")
    expect(page.get_by_role("region", name="Rejected rows")).to_contain_text("unknown")
    press(page, "Import")
    expect(page.get_by_role("link", name="Pets 1")).to_be_visible()
    page.get_by_label("Drop or choose another file").set_input_files(tmp_path / "export.jsonl")
    expect(page.get_by_label("Collection")).to_have_value("")
    press(page, "Import")
    expect(page.get_by_role("link", name="Notes 1")).to_be_visible()


def test_files_as_people_save_them(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    """Several files are dropped at once. Advice has buttons in the place of flags, and a wrong file says what it is."""
    files = {
        "Preise 2024.csv": "sep=;\r\nName;Preis;Datum\r\nKäse --sheet;1.234,5;24.12.2024\r\n\r\n".encode("cp1252"),
        "excel.txt": "Name\tCity\r\nZoë\tŁódź\r\n".encode("utf-16"),
        "wrapped.json": b'{"people": [{"n": 9223372036854775807}], "pets": [{"n": 2}]}',
        "paper.pdf": b"%PDF-1.7",
    }
    refusals.add(400)
    page.goto(scenario.url(1))
    dropped = [{"name": name, "mimeType": "", "buffer": content} for name, content in files.items()]
    page.get_by_label("Drop or choose a file").set_input_files(dropped)
    confirm(page, db)
    table = page.get_by_role("region", name="Table")
    page.get_by_role("combobox", name="Encoding").select_option("windows-1252")
    expect(table).to_contain_text("Käse --sheet")
    check_accessibility(page, "import-advice")
    press(page, "Numbers: 1.234,5")
    expect(table).to_contain_text("1234.5")
    press(page, "Date formats: %d.%m.%Y")
    expect(table).to_contain_text("2024-12-24")
    press(page, "Import")
    expect(page.get_by_role("link", name="Preise2024 1")).to_be_visible()
    press(page, "excel.txt")
    expect(table).to_contain_text("ZoëŁódź")
    press(page, "wrapped.json")
    press(page, "Path of the rows in JSON: people")
    expect(table).to_contain_text(str(LARGE))
    press(page, "paper.pdf")
    expect(page.get_by_role("alert")).to_contain_text("this is a PDF document")
    expect(page.get_by_role("button", name="Import", exact=True)).to_be_disabled()
    check_accessibility(page, "import-broken")


def test_a_file_beyond_the_preview(page: Page, scenario: Scenario, db: str, tmp_path: Path) -> None:
    """Only its beginning is sent for the preview, and all of it is imported."""
    (tmp_path / "long.csv").write_text("n,text\n" + "".join(f"{n},{'x' * 4_000}\n" for n in range(4_500)))
    visit(page, scenario.url(1), "databases/import", database=db)
    page.get_by_label("Drop or choose a file").set_input_files(tmp_path / "long.csv")
    expect(page.get_by_role("main")).to_contain_text("more than")
    press(page, "Import")
    expect(page.get_by_text("Imported 4,500 documents")).to_be_visible()
