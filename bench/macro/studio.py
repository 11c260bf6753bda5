"""How soon the Studio can be used, in Chromium with an empty cache: python bench/macro/studio.py [--ravendb URL]

The first page is usable when it shows its databases. With --documents it also times a collection of that size: the
first rows, a jump to the last row, the frames while the wheel turns, and the opening of a document of 10 MB.
"""

from __future__ import annotations

import argparse
import shutil
import statistics
import time

from harness import Served, fetch
from playwright.sync_api import Browser, Page, sync_playwright

NAME = "StudioBench"
BATCH_DOCUMENTS = 10_000
# The time since the navigation began at which an element that matches is there and a frame is drawn.
SHOWN = """([selector, text]) => new Promise((resolve) => {
    const has = (root) => [...root.querySelectorAll(selector)].some((each) => each.textContent.includes(text));
    const roots = () => [document, ...[...document.querySelectorAll(".code")].flatMap((each) => each.shadowRoot ?? [])];
    const look = () => (roots().some(has) ? resolve(performance.now()) : requestAnimationFrame(look));
    requestAnimationFrame(look);
})"""
TRANSFERRED = """(until) => [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")]
    .filter((each) => each.startTime < until).reduce((sum, each) => sum + each.encodedBodySize, 0)"""
FRAMES = """async (table) => {
    const times = [];
    for (let frame = 0; frame < 180; frame++) {
        table.scrollBy(0, 120);
        times.push(await new Promise(requestAnimationFrame));
    }
    return times.slice(1).map((each, index) => each - times[index]);
}"""


def first_page(browser: Browser, address: str, runs: int) -> tuple[float, int]:
    """The median time in milliseconds, and the bytes that came until then."""
    times = []
    for _ in range(runs):
        with browser.new_context() as context:
            page = context.new_page()
            page.add_init_script(f"window.shown = ({SHOWN})(['a', '{NAME}'])")
            page.goto(address, wait_until="commit")
            times.append(page.evaluate("window.shown"))
            size_bytes = page.evaluate(TRANSFERRED, times[-1])
    return statistics.median(times), size_bytes


def timed(page: Page, what: str, action: str, selector: str, text: str) -> None:
    began = time.perf_counter()
    page.evaluate(f"(wanted) => {{ {action}; return ({SHOWN})(wanted) }}", [selector, text])
    print(f"{what}: {1_000 * (time.perf_counter() - began):,.0f} ms")


def large(browser: Browser, server: Served, count: int) -> None:
    for first in range(0, count, BATCH_DOCUMENTS):
        metadata = {"@metadata": {"@collection": "Notes"}}
        numbers = range(first, min(count, first + BATCH_DOCUMENTS))
        puts = [{"Type": "PUT", "Id": f"notes/{n}.", "Document": {"N": n, "Text": "tea", **metadata}} for n in numbers]
        server.call("POST", f"/databases/{NAME}/bulk_docs", {"Commands": puts})
    lines = [{"Number": n, "Text": "x" * 70} for n in range(110_000)]
    server.call("PUT", f"/databases/{NAME}/docs?id=long", {"Lines": lines, "@metadata": {"@collection": "Long"}})
    page = browser.new_page()
    page.goto(server.url)
    opens = f"location.hash = '#databases/{{}}?&database={NAME}&{{}}'".format
    timed(page, f"first rows of {count:,}", opens("documents", "collection=Notes"), "td", f"notes/{count - 1}.")
    page.get_by_text(f"{count:,} documents").wait_for()
    frames = sorted(page.locator(".rows").evaluate(FRAMES))
    print(f"frames while scrolling: median {statistics.median(frames):.0f} ms, longest {frames[-1]:.0f} ms")
    timed(page, "last row", "document.querySelector('.rows').scrollTo(0, 1e9)", "td", "notes/0.")
    timed(page, "document of 10 MB", opens("edit", "id=long"), ".cm-line", "xxxx")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=9)
    parser.add_argument("--documents", type=int, default=0)
    parser.add_argument("--ravendb", metavar="URL", help="also time the list of databases of this server")
    arguments = parser.parse_args()
    with Served("--RunInMemory=true") as server, sync_playwright() as playwright:
        program = shutil.which("chromium") or shutil.which("chromium-headless-shell")
        browser = playwright.chromium.launch(executable_path=program)
        server.call("PUT", f"/admin/databases?name={NAME}", {"DatabaseName": NAME})
        ours, size_bytes = first_page(browser, server.url, arguments.runs)
        print(f"first page: {ours:,.0f} ms, {size_bytes / 1_000:,.0f} KB")
        if peer := arguments.ravendb:
            fetch("PUT", f"{peer}/admin/databases?name={NAME}", {"DatabaseName": NAME})
            try:
                theirs, size_bytes = first_page(browser, f"{peer}/studio/index.html#databases", arguments.runs)
            finally:
                fetch("DELETE", f"{peer}/admin/databases", {"DatabaseNames": [NAME], "HardDelete": True})
            print(f"RavenDB: {theirs:,.0f} ms, {size_bytes / 1_000:,.0f} KB; {theirs / ours:.1f} times as long")
        if arguments.documents:
            large(browser, server, arguments.documents)


if __name__ == "__main__":
    main()
