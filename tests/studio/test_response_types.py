"""The Studio's types allow what the server sends about queries that end in unusual ways."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.studio.administering import main, row
from tests.studio.conftest import click, press, put_notes, visit, watched_page
from tests.studio.operator_session import until
from tests.studio.response_types import ResponseTypes
from tests.system.scenarios.scenario import Refused, Scenario

ENDLESS = """declare function wait(note) { const end = Date.now() + 100; while (Date.now() < end); return true }
from Notes as n filter wait(n)"""


def slow_queries(scenario: Scenario, db: str) -> list[dict]:
    return scenario.ask(1, "GET", f"/databases/{db}/admin/slow-queries")["Entries"]


@pytest.mark.usefixtures("response_types")
def test_a_cancelled_query_does_not_break_the_slow_queries(page: Page, scenario: Scenario, db: str) -> None:
    put_notes(scenario, db, [(f"notes/{number}", {}) for number in range(1_000)])
    visit(page, scenario.url(1), "databases/activity", database=db, view="Running queries")
    with ThreadPoolExecutor() as pool:
        query = pool.submit(scenario.ask, 1, "POST", f"/databases/{db}/queries", {"Query": ENDLESS}, 120)
        expect(row(page, "from Notes")).to_contain_text(re.compile(r"\d s"))  # long enough to count as slow
        press(row(page, "from Notes"), "Cancel")
        with pytest.raises(Refused):
            query.result()
    until(lambda: slow_queries(scenario, db))
    assert slow_queries(scenario, db)[0]["Results"] is None
    click(page, "Slow queries")
    expect(page.get_by_role("region", name="Slow queries")).to_contain_text("not known")
    visit(page, scenario.url(1), "server", view="Slow queries")
    expect(page.get_by_role("region", name="Slow queries")).to_contain_text("not known")


def test_a_response_that_its_type_does_not_allow_is_noticed(
    browser: Browser, scenario: Scenario, db: str, tmp_path: Path
) -> None:
    types = ResponseTypes(tmp_path)
    with watched_page(browser) as page:
        types.watch(page.context)
        page.route("**/indexes/stats", lambda route: route.fulfill(body=json.dumps({"Results": None})))
        visit(page, scenario.url(1), "databases/indexes", database=db)
        expect(main(page)).to_contain_text("This database has no indexes")
        page.evaluate("() => window.reportResponse('[]')")  # Its return shows that the earlier reports have arrived.
    (mismatch,) = types.mismatches()
    assert re.match(r"src/pages/indexes/Indexes.tsx:\d+ Results: Type 'null' is not assignable", mismatch)
