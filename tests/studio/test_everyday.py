"""Everyday jobs, each from the start page: by the clicks that docs/studio.md states, and by keyboard."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.studio.conftest import click, confirm, editor, note, press
from tests.system.e2e.conftest import ROOT
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("refusals")
COUNT_CLICKS = "window.clicks = 0; addEventListener('pointerdown', () => window.clicks++, true)"
TABS_MAX = 60


def prepare(scenario: Scenario, db: str) -> None:
    """Turn revisions on, and store a document after pausing the index that should have it."""
    scenario.ask(1, "POST", f"/databases/{db}/admin/revisions/config", {"Default": {"Disabled": False}})
    index = {"Name": "Names", "Maps": ["map('Notes', note => ({ Name: note.Name }))"]}
    scenario.ask(1, "PUT", f"/databases/{db}/admin/indexes", {"Indexes": [index]})
    scenario.ask(1, "POST", f"/databases/{db}/admin/indexes/stop?name=Names")
    scenario.put(1, db, "notes/1", note(Name="tea"))


@pytest.fixture
def pets(tmp_path: Path) -> Path:
    (path := tmp_path / "pets.csv").write_text("name,age\nRex,3\n")
    return path


def test_clicks(page: Page, scenario: Scenario, pets: Path) -> None:
    """Each job takes the clicks that the manual states, and no more than in RavenDB's Studio."""
    table = re.findall(r"^\| ([\w ]+) \| (\d+) \| (\d+)", (ROOT / "docs/studio.md").read_text(), re.MULTILINE)
    assert len(table) == 10 and all(int(ours) <= int(theirs) for _, ours, theirs in table)
    page.add_init_script(COUNT_CLICKS)

    @contextmanager
    def job(name: str) -> Iterator[None]:
        page.goto(scenario.url(1))
        yield
        assert (name, str(page.evaluate("clicks"))) in [row[:2] for row in table]

    with job("create a database"):
        press(page, "Create database")
        page.keyboard.type("Mouse")
        confirm(page, "Create")
    prepare(scenario, "Mouse")
    card = page.get_by_role("listitem").filter(has_text="Mouse")
    with job("import a CSV file"):
        with page.expect_file_chooser() as chooser:
            page.get_by_text("Drop or choose a file").click()
        chooser.value.set_files(pets)
        confirm(page, "Mouse")
        press(page, "Import")
        expect(page.get_by_text("Imported 1 document")).to_be_visible()
    with job("edit a document"):
        click(page, "Mouse")
        click(page, "notes/1")
        editor(page).press("Control+a")
        page.keyboard.insert_text(json.dumps(note(Name="coffee")))
        press(page, "Save")
        expect(page.get_by_text("The document is saved")).to_be_visible()
    assert scenario.field(1, "Mouse", "notes/1", "Name") == "coffee"
    with job("revert it"):
        click(page, "Mouse")
        click(page, "notes/1")
        click(page, "Revisions")
        press(page, "Revert")
        confirm(page, "Revert")
    assert scenario.field(1, "Mouse", "notes/1", "Name") == "tea"
    with job("run a query"):
        click(card, "Query")
        expect(editor(page, "RQL")).to_be_focused()
        page.keyboard.insert_text("from Notes limit 5")
        press(page, "Run")
        expect(page.get_by_role("status")).to_contain_text("1 result")
    with job("find why an index is stale"):
        click(card, "Indexes")
        click(page, "Names")
        expect(page.get_by_label("Why it is stale")).to_contain_text("It is paused")


def test_the_keyboard_alone(page: Page, scenario: Scenario, pets: Path) -> None:
    """Tab reaches every control that the jobs need, and shows where it is."""
    page.add_init_script(COUNT_CLICKS)
    keys = page.keyboard
    # Playwright turns on the interception of file choosers in the background, and a key press can overtake that.
    page.on("filechooser", lambda chooser: None)

    def reach(target: Locator) -> None:
        expect(target).to_be_visible()
        for _ in range(TABS_MAX):
            if target.evaluate("element => element.matches(':focus-visible')"):
                return
            keys.press("Tab")
        pytest.fail(f"Tab does not reach {target}")

    def use(role: str, name: str, within: Page | Locator = page) -> None:
        reach(within.get_by_role(role, name=name, exact=True).first)
        keys.press("Enter")

    def go_to(name: str) -> None:
        keys.press("Control+k")
        keys.insert_text(name)
        expect(page.get_by_role("listbox").get_by_role("option").first).not_to_contain_text("open this id")
        keys.press("Enter")

    page.goto(scenario.url(1))
    use("button", "Create database")
    expect(page.get_by_label("Name")).to_be_focused()
    keys.type("Keys\n")
    expect(page.get_by_role("button", name="Create database")).to_be_focused()
    prepare(scenario, "Keys")
    go_to("Keys")

    go_to("Import")
    reach(page.get_by_label("Drop or choose a file"))
    with page.expect_file_chooser() as chooser:
        expect(page.get_by_label("Drop or choose a file")).to_be_focused()
        keys.press("Space")
    chooser.value.set_files(pets)
    use("button", "Import")
    use("link", "Show the documents")
    reach(page.get_by_label("Select all 1 document"))
    keys.press("Space")
    use("button", "Delete")
    use("button", "Delete", page.get_by_role("dialog"))
    expect(page.get_by_text("There are no documents here")).to_be_visible()

    go_to("notes/1")
    reach(editor(page))
    keys.press("Control+a")
    keys.insert_text(json.dumps(note(Name="coffee")))
    keys.press("Control+s")
    expect(page.get_by_text("The document is saved")).to_be_visible()
    use("link", "Revisions")
    use("button", "Revert")
    use("button", "Revert", page.get_by_role("dialog"))
    expect(editor(page)).to_contain_text("tea")

    go_to("Query")
    expect(editor(page, "RQL")).to_be_focused()
    keys.insert_text("from Notes limit 5")
    keys.press("Control+Enter")
    expect(page.get_by_role("status")).to_contain_text("1 result")

    go_to("Indexes")
    use("link", "Names")
    expect(page.get_by_label("Why it is stale")).to_contain_text("It is paused")
    assert page.evaluate("clicks") == 0
