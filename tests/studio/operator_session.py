"""The fixture `person`, which uses the Studio of a real cluster as an operator would, by clicking and typing.

A scenario fails on a script error, on a request to anything but its nodes, and on a response with an error that it
has not announced. Status 503 and lost connections are no such errors, since nodes are killed.
"""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from playwright.sync_api import Browser, Locator, Page, Response, expect

from tests.studio.administering import fill, main, menu, new_connection, new_task, node_row
from tests.studio.conftest import WAIT_MS, click, confirm, press, write
from tests.system.scenarios.scenario import Refused, Scenario
from tests.waiting import wait_until

TAGS = "ABCDEFGH"


class Nodes(Scenario):
    """A scenario whose cluster does not replace a lost node while a slow browser is still looking at it."""

    def serve_command(self, node: int) -> list[str]:
        return [*super().serve_command(node), "--replace-after", "900", "--slow-query-ms", "100"]


def until(holds: Callable[[], object]) -> None:
    wait_until(holds, 2 * WAIT_MS / 1_000, ignore=(Refused, OSError))


class Person:
    """Performs an operator's steps in the browser, and collects unexpected errors in `errors`."""

    def __init__(self, scenario: Scenario, page: Page) -> None:
        self.scenario, self.page = scenario, page
        self.errors: list[str] = []
        self._announced = 0
        page.context.on("weberror", lambda error: self.errors.append(str(error.error)))
        page.context.on("console", lambda message: self._note_line(message.text))
        page.context.on("request", lambda request: self._note_request(request.url))
        page.context.on("response", self._note_response)

    def _note_line(self, text: str) -> None:
        if not text.startswith("Failed to load resource"):
            self.errors.append(text)

    def _note_request(self, url: str) -> None:
        if not url.startswith(("data:", *(f"{self.scenario.url(node)}/" for node in range(1, 9)))):
            self.errors.append(f"a request to {url}")

    def _note_response(self, response: Response) -> None:
        if response.status >= 400 and response.status not in (503, self._announced):
            self.errors.append(f"status {response.status} of {response.url}")

    @contextmanager
    def expecting(self, status: int) -> Iterator[None]:
        """Accept responses with this error status during the block."""
        self._announced = status
        yield
        self._announced = 0

    # ---- pages

    def open(self, node: int, page: str = "") -> None:
        """Type the address of a node into the browser."""
        self.page.goto(self.scenario.url(node))
        if page:
            menu(self.page, page)

    def card(self, database: str) -> Locator:
        heading = self.page.get_by_role("heading", name=database, exact=True)
        return self.page.get_by_role("listitem").filter(has=heading)

    def enter(self, node: int, database: str, page: str = "") -> None:
        self.open(node)
        self.card(database).get_by_role("heading").get_by_role("link").click()
        if page:
            menu(self.page, page)

    def group(self, node: int, database: str) -> None:
        """Open the page of a database's group, which also works on a node that does not hold the database."""
        self.open(node)
        click(self.card(database), "Manage group")

    def sees_group(self, roles: str) -> None:
        """Wait until the group's diagram matches a regular expression such as "A member, B rehab"."""
        expect(self.page.get_by_role("img", name=re.compile(f"^Group: {roles}$"))).to_be_visible(timeout=2 * WAIT_MS)

    def is_refused(self, button: str, reason: str) -> None:
        """Press a button of the open dialog or else of the page, read the reason, and close the dialog."""
        dialog = self.page.get_by_role("dialog")
        within = dialog if dialog.count() else main(self.page)
        press(within, button)
        expect(within.get_by_role("alert").last).to_contain_text(reason)
        if within is dialog:
            press(dialog, "Close")

    # ---- the cluster

    def add_node(self, node: int, is_watcher: bool = False) -> None:
        press(self.page, "Add node")
        fill(self.page, URL=self.scenario.url(node))
        if is_watcher:
            self.page.get_by_label("As a watcher").check()
        confirm(self.page, "Add node")
        expect(main(self.page).get_by_role("row").filter(has_text=self.scenario.url(node))).to_contain_text(
            "watcher" if is_watcher else re.compile("member|leader")
        )

    def form_cluster(self, first: int, *others: int) -> None:
        self.scenario.start(first, *others)
        self.open(first, "Cluster")
        for node in others:
            self.add_node(node)

    def create(self, database: str, on: str = "", factor: int = 0) -> None:
        """Create a database, either on the nodes whose tags are the letters of `on` or with a replication factor."""
        menu(self.page, "Databases")
        press(self.page, "Create database")
        fill(self.page, Name=database)
        if factor or on:
            self.page.get_by_label("Replication factor").select_option(str(factor or len(on)))
            # The scenarios write in a minority, and make conflicts.
            self.page.get_by_role("dialog").get_by_label("Consistency").select_option("Eventual")
        for tag in on:
            self.page.get_by_label(f"On node {tag}").check()
        confirm(self.page, "Create")
        menu(self.page, "Databases")
        expect(self.card(database)).to_be_visible()
        if not (factor or on):  # A single server's form does not offer the choice.
            self.scenario.ask(1, "POST", f"/admin/databases/consistency?name={database}&mode=eventual")

    def add_to_group(self, tag: str) -> None:
        press(self.page, "Add node")
        self.page.get_by_role("dialog").get_by_role("combobox").select_option(tag)
        confirm(self.page, "Add node")
        expect(node_row(self.page, tag)).to_be_visible()

    def fill_replication(self, target: str, *nodes: int) -> None:
        """Fill in the form for an external replication to the database `target` on these nodes, without saving it."""
        new_task(self.page, "External replication")
        fill(self.page, Name=f"To {target}")
        new_connection(self.page, Name=target, URLs=", ".join(map(self.scenario.url, nodes)), Database=target)

    def save_task(self) -> None:
        press(self.page, "Save")
        expect(self.page.get_by_role("region", name="Tasks")).to_be_visible()

    # ---- documents

    def put(self, id: str, collection: str, **fields: Any) -> None:
        """A new document, in the database that is open."""
        click(self.page, "All documents")
        click(self.page, "New document")
        fill(self.page, Id=id)
        self._save(collection, fields)
        expect(self.page.get_by_role("heading", name=id)).to_be_visible()

    def show(self, id: str) -> Locator:
        click(self.page, "All documents")
        main(self.page).get_by_role("link", name=id, exact=True).click()
        return self.page.get_by_role("textbox", name="Document", exact=True)

    def change(self, id: str, collection: str, **fields: Any) -> None:
        self.show(id)
        self._save(collection, fields)

    def _save(self, collection: str, fields: dict[str, Any]) -> None:
        write(self.page, "Document", json.dumps({**fields, "@metadata": {"@collection": collection}}))
        with self.page.expect_response(lambda response: response.request.method == "PUT") as saved:
            press(self.page, "Save")
        assert saved.value.ok
        expect(self.page.get_by_label("Notices")).to_contain_text("saved")


@pytest.fixture
def person(browser: Browser) -> Iterator[Person]:
    scenario = Nodes("studio-scenario", quiet=True)
    try:
        with browser.new_context() as context:
            context.set_default_timeout(WAIT_MS)
            operator = Person(scenario, context.new_page())
            operator.page.on("dialog", lambda dialog: dialog.accept())  # "Discard the unsaved changes?"
            yield operator
    finally:
        scenario.end()
    assert not operator.errors, operator.errors
    assert not scenario.failures, scenario.failures
