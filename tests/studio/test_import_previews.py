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
    expect(main(page)).to_contain_text("pets already has 1 document. 1 row will replace a stored document")
    press(page, "Import")
    expect(page.get_by_role("link", name="pets 2")).to_be_visible()
