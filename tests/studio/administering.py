"""Steps that the tests of the pages for administration share."""

import re

from playwright.sync_api import Locator, Page

from tests.studio.conftest import click, confirm, press


def main(page: Page) -> Locator:
    return page.get_by_role("main")


def row(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


def node_row(page: Page, tag: str) -> Locator:
    """The row of a node, in the list of the cluster or of a group."""
    cell = page.get_by_role("cell", name=re.compile(f"^(Node )?{tag}$"))
    return page.get_by_role("region", name=re.compile("^Nodes")).get_by_role("row").filter(has=cell)


def fill(within: Page | Locator, **values: str) -> None:
    for label, value in values.items():
        within.get_by_label(label.replace("_", " "), exact=True).fill(value)


def menu(page: Page, name: str) -> None:
    """Open a page of the server, or of the database that is open."""
    links = page.get_by_role("navigation", name=re.compile("^(Server|Database)$")).get_by_role("link")
    links.filter(has_text=re.compile(rf"^{name}( \d+)?$")).first.click()


def new_task(page: Page, kind: str) -> None:
    click(page, "New task")
    page.get_by_role("link", name=kind, exact=True).click()


def new_connection(page: Page, **values: str) -> None:
    press(page, "New connection string")
    fill(page.get_by_role("dialog"), **values)
    confirm(page, "Save")
