"""The tab Schemas of a database's settings."""

import json

from playwright.sync_api import Page, expect

from tests.studio.administering import main, row
from tests.studio.conftest import MARKUP, check_accessibility, click, confirm, press, put_notes, visit, write
from tests.system.scenarios.scenario import Scenario


def test_a_schema_is_added_checked_and_removed(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    path = f"/databases/{db}/schema-validation/config"
    put_notes(scenario, db, [("notes/1", {"n": 1}), (MARKUP, {"n": "one"})])
    visit(page, scenario.url(1), "databases/settings", database=db)
    click(page, "Schemas")
    press(page, "Add schema")
    page.get_by_label("Collection", exact=True).fill("Notes")
    refusals.add(400)
    write(page, "JSON Schema", '{"type": "text"}')
    press(page.get_by_role("dialog"), "Save")
    expect(page.get_by_role("dialog")).to_contain_text("the schema is invalid at #/type")
    schema = json.dumps({"properties": {"n": {"type": "integer"}}})
    write(page, "JSON Schema", schema)
    check_accessibility(page, "schema-dialog")
    confirm(page, "Save")
    press(row(page, "Notes"), "Check documents")
    assert scenario.ask(1, "GET", path)["ValidatorsPerCollection"] == {"Notes": {"Schema": schema, "Disabled": False}}
    expect(main(page)).to_contain_text("Notes: 2 checked, 1 not fitting.")
    expect(main(page).get_by_role("link", name=MARKUP)).to_be_visible()
    check_accessibility(page, "schemas")
    press(row(page, "Notes"), "Remove")
    confirm(page, "Remove")
    expect(main(page)).to_contain_text("No collection has a schema")


def test_a_removal_does_not_follow_a_concurrent_change(page, scenario, db, refusals):
    def set_schemas(*collections):
        validators = {collection: {"Schema": "{}"} for collection in collections}
        scenario.ask(
            1, "POST", f"/databases/{db}/admin/schema-validation/config", {"ValidatorsPerCollection": validators}
        )

    set_schemas("Notes")
    visit(page, scenario.url(1), "databases/settings", database=db, view="Schemas")
    press(page, "Remove")
    set_schemas("Notes", "Orders")
    expect(main(page)).to_contain_text("Orders")
    refusals.add(412)
    press(page.get_by_role("dialog"), "Remove")
    expect(page.get_by_role("dialog")).to_contain_text("Nothing was removed")
