"""Charts of query results."""

from playwright.sync_api import expect

from tests.studio.conftest import click, put_notes, run_query, visit, watched_page


def test_days_are_not_moved_by_the_time_zone_of_the_browser(browser, scenario, db):
    put_notes(scenario, db, [(f"n{day}", {"Day": f"2024-03-0{day}", "Sum": day}) for day in (1, 2)])
    with watched_page(browser, timezone_id="America/New_York") as page:
        visit(page, scenario.url(1), "databases/query", database=db)
        run_query(page, "from Notes select Day, Sum")
        click(page, "Chart")
        page.locator(".u-over").hover(position={"x": 5, "y": 50})
        expect(page.locator(".u-legend")).to_contain_text("2024-03-01 00:00:00")
