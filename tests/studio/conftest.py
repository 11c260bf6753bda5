"""Fixtures and helpers for the tests that drive the Studio in Chromium through Playwright.

A watched page fails its test on a script error, a violation of its content security policy, or a request to a second
host.
"""

import os
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from axe_playwright_python.base import AXE_SCRIPT, AxeResults
from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright

from tests.studio.response_types import ResponseTypes
from tests.system.scenarios.scenario import Scenario

WAIT_MS = int(os.environ.get("PYNORI_BROWSER_WAIT_MS", 60_000))
BROWSERS = ["chromium-headless-shell", "chromium"]  # the first one takes less CPU time
MARKUP = '<b>Tom & "Jerry\'s"</b> ?#%+\\'
LARGE = 2**63 - 1
# A table takes seconds, so this leaves out each row whose elements, classes and attributes repeat those of two others.
RUN_AXE = """async options => {
    const shapeOf = element => [element.tagName, element.className, element.getAttributeNames(), !element.textContent];
    const counts = new Map();
    const exclude = [...document.querySelectorAll("tbody tr")].filter(row => {
        const shape = JSON.stringify([row, ...row.querySelectorAll("*")].map(shapeOf));
        counts.set(shape, (counts.get(shape) ?? 0) + 1);
        return counts.get(shape) > 2;
    });
    return {violations: (await axe.run(exclude.length ? {exclude} : document, options)).violations};
}"""
# Axe parses the few colors of the Studio again for each element, which takes a third of its time.
CACHE_AXE_COLORS = """() => {
    const {Color} = axe.commons.color;
    const parse = Color.prototype.parseString;
    const parsed = new Map();
    Color.prototype.parseString = function (text) {
        if (!parsed.has(text)) parsed.set(text, parse.call(new Color(), text));
        const {r, g, b, alpha} = parsed.get(text);
        return Object.assign(this, {r, g, b, alpha});
    };
}"""
SCREENSHOTS = os.environ.get("PYNORI_SCREENSHOTS")
CHECKS_ALL_RESPONSES = bool(os.environ.get("PYNORI_RESPONSE_TYPES"))


@pytest.fixture(scope="module")  # Playwright holds the thread's event loop while it runs
def browser() -> Iterator[Browser]:
    names = [os.environ["PYNORI_CHROMIUM"]] if "PYNORI_CHROMIUM" in os.environ else BROWSERS
    program = next(filter(None, map(shutil.which, names)), None)
    if program is None:
        pytest.fail(f"{names[0]} is not installed; PYNORI_CHROMIUM names another browser")
    expect.set_options(timeout=WAIT_MS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=program)


@pytest.fixture(scope="module")
def scenario() -> Iterator[Scenario]:
    """Server processes for a module. Node 1 runs."""
    servers = Scenario("studio", quiet=True)
    try:
        servers.start(1)
        yield servers
    finally:
        servers.end()


@contextmanager
def watched_page(browser: Browser, **options: Any) -> Iterator[Page]:
    """Yield a page in a new browser context. Afterwards, assert that it had no errors and talked to only one host."""
    errors: list[str] = []
    hosts: set[str] = set()
    with browser.new_context(permissions=["clipboard-read", "clipboard-write"], **options) as context:
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on("console", lambda message: errors.append(message.text))
        page.on("request", lambda request: request.url.startswith("data:") or hosts.add(request.url.split("/")[2]))
        yield page
    # Failed responses are ignored here: the page displays them, and the tests check that.
    assert [line for line in errors if not line.startswith("Failed to load resource")] == []
    assert len(hosts) == 1


@pytest.fixture(scope="module")
def response_types(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ResponseTypes]:
    """Afterwards, assert that the responses of the pages that it has watched have the types that the Studio expects."""
    types = ResponseTypes(tmp_path_factory.mktemp("response-types"))
    yield types
    if mismatches := types.mismatches():
        pytest.fail("\n".join(mismatches), pytrace=False)


@pytest.fixture
def page(browser: Browser, request: pytest.FixtureRequest) -> Iterator[Page]:
    """A watched page. The types of its responses are checked if the test uses `response_types`."""
    with watched_page(browser) as watched:
        if CHECKS_ALL_RESPONSES or "response_types" in request.fixturenames:
            request.getfixturevalue("response_types").watch(watched.context)
        yield watched


@pytest.fixture
def refusals(page: Page) -> Iterator[set[int]]:
    """Yield a set for the error statuses that the test expects. Any other error response fails the test."""
    expected: set[int] = set()
    seen: list[tuple[int, str]] = []
    page.on("response", lambda response: seen.append((response.status, response.url)))
    yield expected
    assert [
        response_seen for response_seen in seen if response_seen[0] >= 400 and response_seen[0] not in expected
    ] == []


@pytest.fixture
def db(scenario: Scenario, request: pytest.FixtureRequest) -> str:
    """Create an empty database that is named after the test, and return its name."""
    scenario.create(1, name := request.node.name.removeprefix("test_"))
    return name


@pytest.fixture(scope="module")
def shop(scenario: Scenario) -> str:
    """A database with RavenDB's example shop, whose documents tests only read."""
    scenario.create(1, "Shop")
    scenario.ask(1, "POST", "/databases/Shop/studio/sample-data?operateOnTypes=Documents", timeout_s=120)
    return "Shop"


def note(**fields: Any) -> dict[str, Any]:
    return {**fields, "@metadata": {"@collection": "Notes"}}


def put_notes(scenario: Scenario, db: str, documents: Iterable[tuple[str, dict[str, Any]]]) -> None:
    commands = [{"Type": "PUT", "Id": id, "Document": note(**fields)} for id, fields in documents]
    scenario.ask(1, "POST", f"/databases/{db}/bulk_docs", {"Commands": commands}, timeout_s=120)


def copied(page: Page, label: str) -> str:
    """Press a button that copies something, and return the content of the clipboard."""
    press(page, label)
    return page.evaluate("navigator.clipboard.readText()")


def editor(page: Page, name: str = "Document") -> Locator:
    return page.get_by_role("textbox", name=name, exact=True)


def visit(page: Page, url: str, address: str, **given: str) -> None:
    """Open a route of the Studio, with the keyword arguments as its query parameters."""
    page.goto(f"{url}/studio/index.html#{address}?&{urlencode(given)}")


def click(within: Page | Locator, link: str) -> None:
    within.get_by_role("link", name=link).first.click()


def press(within: Page | Locator, button: str) -> None:
    within.get_by_role("button", name=button, exact=True).first.click()


def confirm(page: Page, button: str) -> None:
    """Press a button of the open dialog, and wait until that closes."""
    press(page.get_by_role("dialog"), button)
    expect(page.get_by_role("dialog")).to_have_count(0)


def write(page: Page, name: str, text: str) -> None:
    """Replace the text of a code editor."""
    editor(page, name).click()
    page.keyboard.press("Control+a")
    page.keyboard.insert_text(text) if text else page.keyboard.press("Delete")


def run_query(page: Page, query: str, parameters: str = "") -> None:
    write(page, "RQL", query)
    page.get_by_label("Parameters").fill(parameters)
    page.keyboard.press("Control+Enter")


def check_accessibility(page: Page, name: str = "", schemes: tuple[str, ...] = ("dark", "light")) -> None:
    """Run axe. If PYNORI_SCREENSHOTS names a folder, also save pictures of the page there, wide and narrow."""
    if SCREENSHOTS and name:
        for width in (400, 1280):
            page.set_viewport_size({"width": width, "height": 720})
            page.screenshot(path=Path(SCREENSHOTS, f"{name}-{width}.png"))
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE_SCRIPT)
        page.evaluate(CACHE_AXE_COLORS)
    for scheme in schemes:
        page.emulate_media(color_scheme=scheme)
        options = {"resultTypes": ["violations"], "preload": False}
        if scheme != schemes[-1]:
            options["runOnly"] = ["color-contrast", "link-in-text-block"]  # all that differs between themes
        results = AxeResults(page.evaluate(RUN_AXE, options))
        assert results.violations_count == 0, results.generate_report()
