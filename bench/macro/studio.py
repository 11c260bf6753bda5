"""How soon the Studio can be used, in Chromium with an empty cache: python bench/macro/studio.py [--ravendb URL]

The first page is usable when it shows its databases. With --documents it also times a collection of that size: the
first rows, a jump to the last row, the frames while the wheel turns, and the opening of a document of 10 MB. Then
it stores as many orders, and times each click of the data explorer's tour (tests/studio/exploring.py).
"""

from __future__ import annotations

import argparse
import shutil
import statistics
import sys
import time
from itertools import islice
from pathlib import Path

from harness import Served, fetch
from playwright.sync_api import Browser, Page, expect, sync_playwright

NAME = "StudioBench"
BATCH_DOCUMENTS = 10_000
ASKING_DOCUMENTS_MIN = 50_000  # For fewer, the Studio does not ask before it creates an index.
ORDERS_PER_CUSTOMER = 200
WAIT_MS = 300_000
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


def explore(browser: Browser, server: Served, count: int) -> None:
    """By mouse, find a customer's three largest orders of a month, correct one and export them."""
    sys.path.insert(0, str(Path(__file__).parents[2]))
    from tests.studio.exploring import Tour, largest_of_march, make_orders

    customer_count = count // ORDERS_PER_CUSTOMER
    customer = 2 * customer_count // 3
    puts = ({"Type": "PUT", "Id": id, "Document": order} for id, order in make_orders(count, customer_count, 12))
    while batch := list(islice(puts, BATCH_DOCUMENTS)):
        server.call("POST", f"/databases/{NAME}/bulk_docs", {"Commands": batch})
    largest = largest_of_march(make_orders(count, customer_count, 12), customer)
    page = browser.new_page()
    page.set_default_timeout(WAIT_MS)
    expect.set_options(timeout=WAIT_MS)
    page.goto(server.url)
    tour = Tour(page)
    exported = tour.run(NAME, customer, largest)
    assert [row["@id"] for row in exported] == [largest[2], *largest[:2]]
    for number, (purpose, seconds) in enumerate(tour.steps, 1):
        print(f"click {number}, {purpose}: after {1_000 * seconds:,.0f} ms")
    print(f"{len(tour.steps)} clicks on {count:,} orders: {sum(seconds for _, seconds in tour.steps):.1f} s")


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
        if arguments.documents >= ASKING_DOCUMENTS_MIN:
            explore(browser, server, arguments.documents)


if __name__ == "__main__":
    main()
