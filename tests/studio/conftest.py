"""Chromium, and a page that fails its test on a script error, a broken rule of its policy or a request to elsewhere."""

import os
import shutil
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

WAIT_MS = 60_000


@pytest.fixture(scope="module")  # Playwright holds the thread's event loop while it runs
def browser() -> Iterator[Browser]:
    program = shutil.which(os.environ.get("PYNORI_CHROMIUM", "chromium"))
    if program is None:
        pytest.fail("Chromium is not installed (Debian: apt-get install chromium); PYNORI_CHROMIUM names another one")
    expect.set_options(timeout=WAIT_MS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=program)


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    errors: list[str] = []
    hosts: set[str] = set()
    with browser.new_context(permissions=["clipboard-read", "clipboard-write"]) as context:
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on("console", lambda message: errors.append(message.text))
        page.on("request", lambda request: hosts.add(request.url.split("/")[2]))
        yield page
    # The page shows the answers that failed, and the tests look at that.
    assert [each for each in errors if not each.startswith("Failed to load resource")] == []
    assert len(hosts) == 1
