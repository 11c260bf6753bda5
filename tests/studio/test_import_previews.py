"""The import page offers the sheets of a workbook, keeps its options, and says what happens to stored documents."""

from pathlib import Path

import pytest
from openpyxl import Workbook
from playwright.sync_api import Page, expect

from tests.studio.administering import main, menu
from tests.studio.conftest import check_accessibility, click, press, visit
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("refusals")


def test_a_workbook_offers_its_sheets(page: Page, scenario: Scenario, db: str, tmp_path: Path) -> None:
    book = Workbook()
    for title, name in (("people", "Ada"), ("<b>pets", "Rex")):
        sheet = book.create_sheet(title)
        sheet.append(["Name", "Age"])
        sheet.append([name, 7])
    book.save(tmp_path / "home.xlsx")
    visit(page, scenario.url(1), "databases/import", database=db)
    page.get_by_label("Drop or choose a file").set_input_files(tmp_path / "home.xlsx")
    table = page.get_by_role("region", name="Table")
    expect(table).to_contain_text("Ada")
    expect(page.get_by_label("Sheet").get_by_role("option")).to_have_text(["Sheet (empty)", "people", "<b>pets"])
    check_accessibility(page, "import-sheets")
    page.get_by_label("Sheet").select_option("<b>pets")
    expect(table).to_contain_text("Rex")
    page.get_by_label("Collection", exact=True).fill("Animals")
    click(page, "All documents")
    menu(page, "Import")
    expect(table).to_contain_text("Rex")
    press(page, "Import")
    expect(page.get_by_role("link", name="Animals 1")).to_be_visible()


def test_a_second_import_is_announced(page: Page, scenario: Scenario, db: str, tmp_path: Path) -> None:
    (tmp_path / "pets.csv").write_text("Name,Age\nRex,7\nTom,3\n")
    scenario.put(1, db, "pets/Rex", {"@metadata": {"@collection": "pets"}})
    visit(page, scenario.url(1), "databases/import", database=db)
    page.get_by_label("Drop or choose a file").set_input_files(tmp_path / "pets.csv")
    expect(main(page)).to_contain_text("pets already has 1 document. 2 rows without an id will be added")
    check_accessibility(page, "import-again")
    page.get_by_label("Id column").select_option("Name")
    expect(page.get_by_role("alert")).to_contain_text("1 row would overwrite a stored document that differs")
    check_accessibility(page, "import-refused")
    press(page, "Merge")
    expect(main(page)).to_contain_text("pets already has 1 document. 1 row will be merged into a stored document")
    page.get_by_label("If a stored document differs").select_option("replace")
    expect(main(page)).to_contain_text("pets already has 1 document. 1 row will replace a stored document")
    press(page, "Import")
    expect(page.get_by_role("link", name="pets 2")).to_be_visible()


def choose(page: Page, scenario: Scenario, db: str, name: str, content: bytes) -> None:
    visit(page, scenario.url(1), "databases/import", database=db)
    page.get_by_label("Drop or choose").set_input_files({"name": name, "mimeType": "", "buffer": content})


def test_a_refusal_beyond_the_preview_offers_the_choice(
    page: Page, scenario: Scenario, db: str, refusals: set[int]
) -> None:
    refusals.add(400)
    scenario.put(1, db, "pets/900", {"@metadata": {"@collection": "Pets"}})
    choose(page, scenario, db, "pets.csv", b"_id,n\n" + b"".join(b"%d,1\n" % number for number in range(1_000)))
    expect(main(page)).to_contain_text("None of the first 500 rows")
    press(page, "Import")
    expect(page.get_by_role("alert")).to_contain_text("Nothing was stored")
    press(page, "Replace")
    press(page, "Import")
    expect(main(page)).to_contain_text("Imported 1,000 documents; 1 replaced a stored one")


def test_a_second_click_does_not_import_again(page: Page, scenario: Scenario, db: str) -> None:
    choose(page, scenario, db, "pets.csv", b"Name,Mail\nRex,info@collection.org\n")
    expect(page.get_by_role("region", name="Table")).to_contain_text("info@collection.org")
    expect(page.get_by_label("Collection", exact=True)).to_have_value("Pets")
    button = page.get_by_role("button", name="Import", exact=True)
    button.evaluate("button => { button.click(); button.click(); }")
    expect(main(page)).to_contain_text("Imported 1 document")
    expect(button).to_be_disabled()
    assert scenario.ask(1, "GET", f"/databases/{db}/collections/stats")["Collections"]["Pets"] == 1


def test_an_edit_survives_the_corrected_file(page: Page, scenario: Scenario, db: str) -> None:
    choose(page, scenario, db, "pets.csv", b"Name,Age\nRex,7\nTom\n")
    expect(page.get_by_role("region", name="Table")).to_contain_text("Rex")
    press(page, "Import")
    expect(main(page)).to_contain_text("Imported 1 document")
    scenario.put(1, db, "pets/1-A", {"Name": "Rex", "Age": 8, "@metadata": {"@collection": "Pets"}})
    choose(page, scenario, db, "pets.csv", b"Name,Age\nRex,7\nTom,3\n")
    expect(main(page)).to_contain_text("1 row will be skipped as imported already. 1 row without an id will be added")
    press(page, "Import")
    expect(page.get_by_role("link", name="Pets 2")).to_be_visible()
    assert scenario.ask(1, "GET", f"/databases/{db}/docs?id=pets/1-A")["Results"][0]["Age"] == 8


def test_another_encoding_is_asked_for(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    refusals.add(400)
    choose(page, scenario, db, "people.csv", "name,city\nDvořák,Plzeň\n".encode("cp1250"))
    expect(page.get_by_role("alert")).to_contain_text("line 2 is not UTF-8")
    page.get_by_role("combobox", name="Encoding").select_option("windows-1250")
    expect(page.get_by_role("region", name="Table")).to_contain_text("DvořákPlzeň")
