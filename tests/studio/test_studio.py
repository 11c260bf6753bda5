"""Tests the Studio when its server goes away, behind a proxy and for an embedded database, and cross-site requests."""

import json
import re

import pytest
from playwright.sync_api import Browser, Page, Route, expect

import pynori
from tests.studio.conftest import (
    check_accessibility,
    click,
    editor,
    note,
    press,
    visit,
    write,
)
from tests.system.scenarios.scenario import Scenario


def test_a_server_that_goes_away(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    """The page says so and keeps what was typed. When the server is back, the page goes on without a reload."""
    scenario.put(1, db, "notes/1", note(Name="tea"))
    visit(page, scenario.url(1), "databases/edit", database=db, id="notes/1")
    write(page, "Document", json.dumps(note(Name="coffee")))
    scenario.kill(1)
    try:
        press(page, "Save")
        expect(page.get_by_text("This page may be out of date")).to_be_visible()
        expect(page.get_by_text("Your changes stay in the editor")).to_be_visible()
        expect(page.get_by_role("link", name="Notes 1")).to_be_visible()
        check_accessibility(page, "gone")
    finally:
        refusals.add(503)  # while it starts
        scenario.start(1)
    expect(page.get_by_text("This page may be out of date")).to_have_count(0)
    press(page, "Save")
    expect(page.get_by_text("The document is saved")).to_be_visible()
    assert scenario.field(1, db, "notes/1", "Name") == "coffee"
    refusals.add(404)
    visit(page, scenario.url(1), "databases/documents", database="None")
    expect(page.get_by_role("main")).to_contain_text("There is no database None")
    check_accessibility(page, "no-database")


def test_another_site(browser: Browser, scenario: Scenario, db: str) -> None:
    """A page of another origin writes nothing to a server without TLS, not even by a GET."""
    attempts = """async (url) => {
        const body = JSON.stringify({ Commands: [{ Type: "PUT", Id: "a", Document: {} }] });
        await fetch(`${url}/bulk_docs`, { method: "POST", body, mode: "no-cors" });
        await fetch(`${url}/hilo/next?tag=notes`, { mode: "no-cors" });
    }"""
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(f"{scenario.url(1).replace('127.0.0.1', 'localhost')}/build/version")
        page.evaluate(attempts, f"{scenario.url(1)}/databases/{db}")
    assert scenario.ask(1, "GET", f"/databases/{db}/collections/stats")["CountOfDocuments"] == 0


def test_below_a_path(page: Page, scenario: Scenario, db: str) -> None:
    """Behind a proxy that serves the node below a path, every request has that path."""

    def forward(route: Route) -> None:
        paths.add(route.request.url.split("/")[3])
        route.fulfill(response=route.fetch(url=route.request.url.replace("/proxied/", "/")))

    paths: set[str] = set()
    page.route("**/*", forward)
    visit(page, f"{scenario.url(1)}/proxied", "databases/edit", database=db)
    write(page, "Document", json.dumps(note()))
    press(page, "Save")
    expect(page.get_by_role("link", name="Notes 1")).to_be_visible()
    page.unroute_all(behavior="ignoreErrors")
    assert paths == {"proxied"}


@pytest.mark.usefixtures("refusals")
def test_an_embedded_database(page: Page) -> None:
    """The page that a program serves for its own database lists, shows and queries it, and offers no change."""
    with pynori.open("mem://") as db:
        id = db.collection("Notes").put({"text": "tea"})
        page.goto(db.studio())
        click(page, "Notes 1")
        click(page, "Query these")
        expect(page.get_by_role("status")).to_contain_text("1 result")
        click(page, id)
        expect(editor(page)).to_contain_text('"text": "tea"')
        expect(page.get_by_role("button", name=re.compile("Save|Delete"))).to_have_count(0)
        expect(page.get_by_role("link", name="Conflicts")).to_have_count(0)
