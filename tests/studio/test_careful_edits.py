"""No edit is lost in the editor of documents, and revisions keep what was replaced."""

import json
from datetime import UTC, datetime

import pytest
from playwright.sync_api import Page, expect

from tests.studio.administering import main
from tests.studio.conftest import click, confirm, copied, editor, note, press, put_notes, visit, write
from tests.studio.operator_session import until
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("response_types")
AGE_S = 5


def line(product: str, quantity: int) -> dict:
    return {"Product": product, "Quantity": quantity}


def test_an_old_document_is_kept_after_its_deletion(page: Page, scenario: Scenario, db: str) -> None:
    rule = {"MinimumRevisionAgeToKeep": f"00:00:{AGE_S:02}"}
    scenario.ask(1, "POST", f"/databases/{db}/admin/revisions/config", {"Default": rule})
    put_notes(scenario, db, [("notes/1", {"Text": "precious"})])
    written = datetime.now(UTC)
    visit(page, scenario.url(1), "databases/edit", database=db, id="notes/1")
    until(lambda: (datetime.now(UTC) - written).total_seconds() > AGE_S + 1)
    press(page, "Delete")
    confirm(page, "Delete")
    visit(page, scenario.url(1), "databases/deleted", database=db)
    click(page, "notes/1")
    expect(main(page)).to_contain_text("precious")


def test_a_merge_keeps_the_edits_of_two_items(page: Page, scenario: Scenario, db: str) -> None:
    put_notes(scenario, db, [("orders/1", {"Lines": [line("tea", 1), line("milk", 1)]})])
    visit(page, scenario.url(1), "databases/edit", database=db, id="orders/1")
    write(page, "Document", json.dumps(note(Lines=[line("tea", 2), line("milk", 1)])))
    scenario.put(1, db, "orders/1", note(Lines=[line("salt", 9), line("tea", 1), line("milk", 3)]))
    press(page, "Merge both changes")
    press(page, "Save")
    expect(page.get_by_text("Not saved")).to_have_count(0)
    assert scenario.field(1, db, "orders/1", "Lines") == [line("salt", 9), line("tea", 2), line("milk", 3)]


def test_a_merge_puts_no_edit_on_a_similar_item(page: Page, scenario: Scenario, db: str) -> None:
    put_notes(scenario, db, [("orders/1", {"Lines": [line("tea", 1), line("milk", 1)]})])
    visit(page, scenario.url(1), "databases/edit", database=db, id="orders/1")
    mine = [line("tea", 1) | {"Note": "green"}, line("milk", 1)]
    write(page, "Document", json.dumps(note(Lines=mine)))
    scenario.put(1, db, "orders/1", note(Lines=[line("salt", 1), line("tea", 2), line("milk", 1)]))
    expect(main(page)).to_contain_text("You both changed Lines. A merge keeps your value there.")
    press(page, "Merge both changes")
    press(page, "Save")
    until(lambda: scenario.field(1, db, "orders/1", "Lines") == mine)


def test_discarded_changes_come_back(page: Page, scenario: Scenario, db: str) -> None:
    put_notes(scenario, db, [("notes/1", {"Text": "stored"})])
    visit(page, scenario.url(1), "databases/edit", database=db, id="notes/1")
    write(page, "Document", json.dumps(note(Text="typed")))
    press(page, "Discard changes")
    expect(editor(page)).to_contain_text("stored")
    press(page, "Bring back my changes")
    assert json.loads(copied(page, "Copy JSON")) == note(Text="typed")


def test_a_repeated_name_is_not_saved(page: Page, scenario: Scenario, db: str) -> None:
    put_notes(scenario, db, [("notes/1", {"Text": "stored"})])
    visit(page, scenario.url(1), "databases/edit", database=db, id="notes/1")
    write(page, "Document", '{"Text": "first",\n"Text": "second", "@metadata": {"@collection": "Notes"}}')
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text('Line 2 is not valid JSON: The name "Text" appears twice')
    assert scenario.field(1, db, "notes/1", "Text") == "stored"
