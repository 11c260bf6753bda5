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


def test_a_chart_has_the_entries_of_every_width(page, scenario, db):
    put_notes(scenario, db, [("n", {})])
    entries = [{"Timestamp": f"2024-03-0{day}T00:00:00Z", "Values": [5] * day} for day in (1, 2)]
    scenario.ask(1, "POST", f"/databases/{db}/timeseries?docId=n", {"Name": "P", "Appends": entries})
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(page, "from Notes select timeseries(from P)")
    click(page, "Chart")
    choice = page.get_by_role("combobox", name="Value", exact=True)
    expect(choice.get_by_role("option")).to_have_text(["Values 1", "Values 2"])
    choice.select_option("Values 2")
    expect(page.get_by_role("main")).to_contain_text("Rows without a number in Values 2: 1.")
