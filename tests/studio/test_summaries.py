"""Charts, maps and summaries of results."""

from playwright.sync_api import expect

from tests.studio.conftest import click, put_notes, run_query, visit, watched_page


def test_days_are_not_moved_by_the_time_zone_of_the_browser(browser, scenario, db):
    days = ("2024-03-01", "2024-03-02", "Week 1")
    put_notes(scenario, db, [(f"n{number}", {"Day": day, "Sum": number}) for number, day in enumerate(days)])
    with watched_page(browser, timezone_id="America/New_York") as page:
        visit(page, scenario.url(1), "databases/query", database=db)
        run_query(page, "from Notes select Day, Sum")
        click(page, "Chart")
        page.locator(".u-over").hover(position={"x": 5, "y": 50})
        expect(page.locator(".u-legend")).to_contain_text("2024-03-01 00:00:00")
        expect(page.get_by_role("main")).to_contain_text("Rows without a timestamp: 1.")


def test_a_map_has_every_location_of_a_result(page, scenario, db):
    stops = [{"Latitude": latitude, "Longitude": 10} for latitude in (40, 50)]
    put_notes(scenario, db, [("trip", {"Stops": stops}), ("nowhere", {})])
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(page, "from Notes")
    click(page, "Map")
    expect(page.get_by_role("region", name="Map of 2 locations")).to_be_visible()
    expect(page.get_by_role("main")).to_contain_text("Without a valid location: 1.")


def test_the_schema_view_reads_whole_arrays(page, scenario, db):
    put_notes(scenario, db, [("n", {"Numbers": list(range(30))})])
    visit(page, scenario.url(1), "databases/documents", database=db, collection="Notes")
    click(page, "Schema")
    expect(page.get_by_role("main")).to_contain_text("0 to 29")
