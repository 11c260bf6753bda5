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


def test_groups_are_charted_by_all_their_keys(page, scenario, db):
    days = ("2023-12-01", "2024-01-05", "2024-01-06", "2024-01-07")
    put_notes(scenario, db, [(day, {"At": f"{day}T00:00:00Z", "Sum": 2 if day == days[-1] else 1}) for day in days])
    visit(page, scenario.url(1), "databases/query", database=db)
    keys = "year(At) as Year, month(At) as Month"
    run_query(page, f"from Notes group by year(At), month(At) select {keys}, count() as N, avg(Sum) as Mean")
    expect(page.get_by_role("cell", name="1.3333…", exact=True)).to_be_visible()
    click(page, "Chart")
    chart = page.get_by_role("region", name="N by Year, Month")
    expect(chart.locator("bdi")).to_have_text(["2023, 12", "2024, 1"])
    expect(chart.locator(".number")).to_have_text(["1", "3"])
