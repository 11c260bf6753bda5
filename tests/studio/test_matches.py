"""Finds, sorts, changes and deletes the matches of the explorer, in a plain and in a sharded database."""

import pytest
from playwright.sync_api import Page, expect

from tests.studio.administering import main, row
from tests.studio.conftest import click, confirm, editor, press, put_notes, run_query, visit
from tests.studio.test_guided_pages import find
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("response_types")
NAMES = ["Ada Lee", "Ân Lee", "Bo Lee", "Pat O'Brien", "Will"]


@pytest.fixture(params=["plain", "sharded"])
def people(page: Page, scenario: Scenario, request: pytest.FixtureRequest) -> str:
    """Open the explorer on a collection with `NAMES`, and return the name of its database."""
    db = f"{request.node.originalname[5:40]}-{request.param}"
    sharding = {"Shards": {"0": {}, "1": {}, "2": {}}} if request.param == "sharded" else None
    scenario.ask(1, "PUT", f"/admin/databases?name={db}", {"DatabaseName": db, "Sharding": sharding})
    put_notes(scenario, db, [(f"notes/{number}", {"Name": name}) for number, name in enumerate(NAMES)])
    visit(page, scenario.url(1), "databases/documents", database=db, collection="Notes")
    return db


def stored_names(scenario: Scenario, db: str) -> list[str]:
    return sorted(document["Name"] for document in scenario.ask(1, "GET", f"/databases/{db}/docs")["Results"])


def test_accents_and_apostrophes_hide_no_name(page: Page, people: str) -> None:
    press(page, "Name")
    expect(page.locator("td.id")).to_have_text([f"notes/{number}" for number in range(5)])
    press(page, "Name")
    expect(page.locator("td.id")).to_have_text([f"notes/{number}" for number in reversed(range(5))])
    find(page, "brien", ["notes/3"])


def test_all_matches_are_deleted(page: Page, scenario: Scenario, people: str) -> None:
    find(page, "lee", ["notes/0", "notes/1", "notes/2"])
    press(page, "Delete the matches")
    expect(page.get_by_role("dialog")).to_contain_text("Delete 3 documents of Notes?")
    confirm(page, "Delete")
    expect(main(page)).to_contain_text("The deletion is complete: 3 documents.")
    assert stored_names(scenario, people) == NAMES[3:]


def test_a_patch_of_all_matches_gives_both_counts(page: Page, scenario: Scenario, people: str) -> None:
    find(page, "lee", ["notes/0", "notes/1", "notes/2"])
    click(page, "Change the matches")
    expect(editor(page, "RQL")).to_contain_text("update")
    selection = editor(page, "RQL").inner_text().partition("update")[0]
    run_query(page, selection + "update { if (this.Name == 'Bo Lee') this.Name = 'Bo Li' }")
    expect(main(page)).to_contain_text("It would patch 3 documents")
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(main(page)).to_contain_text("The patch is complete: 3 documents matched, and 1 changed.")
    assert "Bo Li" in stored_names(scenario, people)


def test_a_failed_patch_names_its_document(page: Page, scenario: Scenario, people: str) -> None:
    visit(page, scenario.url(1), "databases/query", database=people)
    run_query(page, "from Notes update { if (this.Name == 'Will') throw new Error('no') }")
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(main(page).get_by_role("alert").filter(has_text="The patch failed")).to_contain_text("'notes/4'")


def test_ticked_rows_are_deleted_after_an_own_edit(page: Page, scenario: Scenario, people: str) -> None:
    for id in ("notes/3", "notes/4"):
        row(page, id).get_by_role("checkbox").check()
    for old, new in (("Will", "William"), ("William", "Bill")):
        cell = page.locator("td.is-string", has_text=old)
        cell.hover()
        cell.locator(".pencil").click()
        page.get_by_label("Value", exact=True).fill(new)
        press(page, "Save")
        expect(row(page, "notes/4")).to_contain_text(new)
    press(page.get_by_role("group", name="Selection"), "Delete")
    confirm(page, "Delete")
    assert stored_names(scenario, people) == sorted(NAMES[:3])
