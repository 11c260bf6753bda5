"""The query page loses no text, and acts only on the query that it shows."""

import json
import subprocess
import sys

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.studio.conftest import (
    LARGE,
    check_accessibility,
    click,
    confirm,
    copied,
    editor,
    note,
    press,
    put_notes,
    run_query,
    visit,
    watched_page,
    write,
)
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("refusals")
BY_N = {"Name": "ByN", "Maps": ["map('Notes', n => ({ N: n.N }))"]}


def open_notes(page: Page, scenario: Scenario, db: str, count: int, query: str = "") -> None:
    put_notes(scenario, db, [(f"notes/{n}", {"N": n, "Name": "it's", "Next": "notes/0"}) for n in range(count)])
    visit(page, scenario.url(1), "databases/query", database=db, query=query)


def expect_tabs(page: Page, *titles: str) -> None:
    tabs = page.get_by_role("navigation", name="Query tabs").get_by_role("listitem")
    expect(tabs).to_have_text([f"{title}\N{MULTIPLICATION SIGN}" for title in titles])


def test_a_patch_with_a_regular_expression_runs(page: Page, scenario: Scenario, db: str) -> None:
    open_notes(page, scenario, db, 130)
    run_query(page, """from Notes filter N > 9 update { this.Name = this.Name.replace(/'/g, "") } limit 115""")
    expect(page.get_by_role("status")).to_contain_text("It would patch 115 documents")
    expect(page.locator("ins")).to_have_text(['"Name": "its",'])
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(page.get_by_text("The patch is complete: 115 documents")).to_be_visible()
    assert [scenario.field(1, db, f"notes/{n}", "Name") for n in (9, 10, 124, 125)] == ["it's", "its", "its", "it's"]


def test_changes_wait_for_a_run_of_the_edited_query(page: Page, scenario: Scenario, db: str) -> None:
    open_notes(page, scenario, db, 30, "from Notes")
    expect(page.get_by_role("button", name="Delete these")).to_be_enabled()
    write(page, "RQL", "from Notes where N = $n")
    expect(page.get_by_text("These results are out of date")).to_be_visible()
    for name in ("Delete these", "Write a patch", "Export CSV", "Export JSON"):
        expect(page.get_by_role("button", name=name)).to_be_disabled()
    check_accessibility(page, "query-outdated")
    run_query(page, "from Notes where N = $n", '{"n": 6}')
    expect(page.get_by_role("button", name="Delete these")).to_be_enabled()
    page.get_by_label("Parameters").fill('{"n": 7}')
    expect(page.get_by_role("button", name="Delete these")).to_be_disabled()
    press(page, "Run")
    press(page, "Delete these")
    dialog = page.get_by_role("dialog", name="Delete 1 document of Notes?")
    expect(dialog.get_by_role("definition")).to_have_text(["from Notes where N = $n", '{"n": 7}', "notes/7"])
    check_accessibility(page, "query-delete")
    confirm(page, "Delete")
    expect(page.get_by_text("The deletion is complete: 1 document")).to_be_visible()
    assert scenario.get(1, db, "notes/7") is None


def test_exports_are_long_exact_and_report_errors(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    open_notes(page, scenario, db, 800)
    ids = ", ".join(f"'notes/{n}'" for n in range(800))
    run_query(page, f"from Notes where id() in ({ids}) select N, $large as L include Next", f'{{"large": {LARGE}}}')
    for label in ("Export CSV", "Export JSON"):
        with page.expect_download() as download:
            press(page, label)
        assert download.value.path().read_text().count(str(LARGE)) == 800
    refusals |= {400, 500}
    run_query(page, "declare function f(n) { if (n.N == 799) throw 'too hot'; return n } from Notes n select f(n)")
    for label, name in (("Export CSV", "results.csv"), ("Export JSON", "results.jsonl")):
        press(page, label)
        expect(page.get_by_role("alert")).to_contain_text(f"{name} was not saved")
        expect(page.get_by_role("alert")).to_contain_text("too hot")


def test_an_export_that_a_proxy_has_cut_in_good_order_is_not_saved(page: Page, scenario: Scenario, db: str) -> None:
    def cut(route: Route) -> None:
        response = route.fetch()
        first_line = response.body().splitlines(keepends=True)[0]
        route.fulfill(body=first_line, headers={**response.headers, "content-length": str(len(first_line))})

    open_notes(page, scenario, db, 2)
    run_query(page, "from Notes")
    with page.expect_download() as download:
        press(page, "Export JSON")
    assert download.value.path().read_text().endswith("}\n")
    page.route("**/streams/queries*", cut)
    for label, name in (("Export CSV", "results.csv"), ("Export JSON", "results.jsonl")):
        press(page, label)
        expect(page.get_by_role("alert")).to_contain_text(f"{name} was not saved")


def test_copied_queries_run(page: Page, scenario: Scenario, db: str) -> None:
    scenario.ask(1, "PUT", f"/databases/{db}/admin/indexes", {"Indexes": [BY_N]})
    put_notes(scenario, db, [("notes/large", {"N": LARGE}), ("notes/near", {"N": LARGE - 1})])
    open_notes(page, scenario, db, 2)
    scenario.ask(1, "POST", f"/databases/{db}/queries", {"Query": "from index ByN", "WaitForNonStaleResults": True})
    for query, printed in (
        ("from index 'ByN' where N = $n include Next", "notes/large"),
        ("from Notes where N < $n select facet(Name)", "Range"),
    ):
        run_query(page, query, json.dumps({"n": LARGE, "unused": 1}))
        expect(page.get_by_role("status")).to_contain_text("1 result")
        program = copied(page, "Copy as Python")
        assert "pynori.open" in program
        for command in ([sys.executable, "-c", program], ["sh", "-c", copied(page, "Copy as curl")]):
            output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
            assert printed in output and "notes/near" not in output


def test_a_stopped_index_is_named_as_the_reason(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    failing = {"Name": "Failing", "Maps": ["map('Notes', n => ({ N: JSON.parse(n.Name) }))"]}
    admin = f"/databases/{db}/admin/indexes"
    scenario.ask(1, "PUT", admin, {"Indexes": [BY_N, failing]})
    scenario.ask(1, "POST", f"{admin}/stop?name=ByN")
    open_notes(page, scenario, db, 200, "from index 'ByN' where N = 1")
    main = page.get_by_role("main")
    expect(main).to_contain_text("The index ByN is paused")
    expect(main).not_to_contain_text("catching up")
    expect(main).not_to_contain_text("Check the field names")
    check_accessibility(page, "query-paused")
    refusals.add(500)
    waiting = {"Query": "from index Failing", "WaitForNonStaleResults": True}
    page.request.post(f"{scenario.url(1)}/databases/{db}/queries", data=waiting)
    run_query(page, "from index Failing")
    expect(main).to_contain_text("The index Failing has failed")
    for action, reason in (("stop", "Indexing is paused"), ("disable?name=ByN", "The index ByN is disabled")):
        scenario.ask(1, "POST", f"{admin}/{action}")
        run_query(page, "from index ByN")
        expect(main).to_contain_text(reason)


def test_tabs_keep_typed_text(page: Page, browser: Browser, scenario: Scenario, db: str) -> None:
    """They outlast a reload, another page, a link, a second window and a restart. Switching patches nothing."""
    patch = "from Notes update { this.N = 9 }"
    open_notes(page, scenario, db, 1, patch)
    expect(page.get_by_role("status")).to_contain_text("It would patch 1 document")
    press(page, "New tab")
    expect(editor(page, "RQL")).to_be_focused()
    write(page, "RQL", "from Typed")
    page.get_by_label("Parameters").fill('{"n": ')
    page.reload()
    click(page, "Notes 1")
    page.go_back()
    expect(editor(page, "RQL")).to_have_text("from Typed")
    expect(page.get_by_label("Parameters")).to_have_value('{"n": ')
    visit(page, scenario.url(1), "databases/query", database=db, query="from Notes")
    expect_tabs(page, patch, "from Typed", "from Notes")
    check_accessibility(page, "query-tabs")

    other = page.context.new_page()
    visit(other, scenario.url(1), "databases/query", database=db)
    press(page, "History")
    run_query(other, "from Other")
    expect_tabs(page, patch, "from Typed", "from Other", "from Notes")
    other.close()
    confirm(page, "Close")
    expect(editor(page, "RQL")).to_have_text("from Notes")

    press(page, "from Notes")
    page.keyboard.press("Delete")
    page.keyboard.press("Home")
    expect(page.get_by_role("status")).to_contain_text("It would patch 1 document")
    assert scenario.field(1, db, "notes/0", "N") == 0
    page.keyboard.press("ArrowRight")
    expect(editor(page, "RQL")).to_have_text("from Typed")
    with page.expect_event("dialog") as question:
        page.once("dialog", lambda dialog: dialog.dismiss())
        page.keyboard.press("Delete")
    assert "has not been run" in question.value.message
    with watched_page(browser, storage_state=page.context.storage_state()) as restarted:
        visit(restarted, scenario.url(1), "databases/query", database=db)
        expect_tabs(restarted, patch, "from Typed", "from Other")
        expect(editor(restarted, "RQL")).to_have_text("from Typed")


def test_a_star_keeps_the_history_of_another_window(page: Page, scenario: Scenario, db: str) -> None:
    open_notes(page, scenario, db, 1)
    run_query(page, "from Notes")
    press(page, "History")
    other = page.context.new_page()
    visit(other, scenario.url(1), "databases/query", database=db)
    run_query(other, "from Other")
    expect_tabs(page, "from Other", "from Notes")
    press(page, "Keep")
    confirm(page, "Close")
    press(page, "History")
    expect(page.get_by_role("dialog").get_by_role("link")).to_have_text(["from Notes", "from Other"])


def test_leaving_asks_if_the_storage_is_full(page: Page, scenario: Scenario, db: str) -> None:
    page.add_init_script("Storage.prototype.setItem = () => { throw new DOMException('', 'QuotaExceededError') }")
    questions: list[str] = []
    page.on("dialog", lambda dialog: questions.append(dialog.message) or dialog.dismiss())
    open_notes(page, scenario, db, 1)
    run_query(page, "from Notes")
    expect(page.get_by_role("status")).to_contain_text("1 result")
    write(page, "RQL", "from Typed")
    expect(page.get_by_text("storage is full")).to_be_visible()
    with page.expect_event("dialog"):
        click(page, "Notes 1")
    expect(editor(page, "RQL")).to_have_text("from Typed")
    assert questions == ["Discard the unsaved changes?"]


def test_results_that_are_not_documents(page: Page, scenario: Scenario, db: str, refusals: set[int]) -> None:
    """Entries of counters cannot be changed. Distinct results are paged by result, and facets are exported."""
    put_notes(scenario, db, [(f"notes/{n}", {"Half": n // 2}) for n in range(220)])
    likes = {"Name": "Likes", "Maps": ["counters.map('Notes', 'likes', c => ({ Value: c.Value }))"]}
    scenario.ask(1, "PUT", f"/databases/{db}/admin/indexes", {"Indexes": [likes]})
    like = {"DocumentId": "notes/0", "Operations": [{"Type": "Increment", "CounterName": "likes", "Delta": 1}]}
    scenario.ask(1, "POST", f"/databases/{db}/counters", {"Documents": [like]})
    scenario.ask(1, "POST", f"/databases/{db}/queries", {"Query": "from index Likes", "WaitForNonStaleResults": True})
    with page.expect_response(lambda response: "indexes/stats" in response.url):
        visit(page, scenario.url(1), "databases/query", database=db, query="from index Likes")
    expect(page.get_by_role("status")).to_contain_text("1 result")
    expect(page.get_by_role("button", name="Delete these")).to_have_count(0)
    refusals.add(400)
    run_query(page, "from index Likes update { this.Seen = true }")
    expect(page.get_by_role("alert")).to_contain_text("not documents")
    expect(page.get_by_role("button", name="Patch these")).to_have_count(0)
    run_query(page, "from Notes select distinct Half")
    expect(page.get_by_role("status")).to_contain_text("More than 100 results")
    click(page, "Next")
    expect(page.get_by_role("status")).to_contain_text("110 results")
    run_query(page, "from Notes select facet(Half)")
    expect(page.get_by_role("status")).to_contain_text("1 result ")
    for label in ("Export CSV", "Export JSON"):
        with page.expect_download() as download:
            press(page, label)
        assert "109" in download.value.path().read_text()
    write(page, "RQL", "from Notes as n update { n.")
    page.keyboard.type("Ha")
    expect(page.get_by_role("option", name="Half")).to_be_visible()


def test_a_trial_names_its_changes_of_attachments_counters_and_time_series(page, scenario, db):
    scenario.put(1, db, "notes/1", note())
    scenario.ask(1, "PUT", f"/databases/{db}/attachments?id=notes/1&name=a.txt", ["text"])
    before = scenario.get(1, db, "notes/1")
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(
        page,
        """from Notes update {
            attachments(this, 'b.txt').copyFrom(this, 'a.txt'); attachments(this, 'a.txt').delete();
            incrementCounter(this, 'Likes', 5); deleteCounter(this, 'Old');
            timeseries(this, 'Pulse').append('2024-01-01T10:00:00Z', [99, 1.5]); timeseries(this, 'Steps').delete();
            timeseries(this, 'INC:Sales').increment('2024-01-02T00:00:00Z', 2) }""",
    )
    expect(page.locator("pre.note")).to_have_text(
        """It would store the attachment b.txt of notes/1, as a copy of a.txt of notes/1.
        It would delete the attachment a.txt of notes/1.
        It would add 5 to the counter Likes of notes/1.
        It would delete the counter Old of notes/1.
        It would set the entry at 2024-01-01T10:00:00.000Z in the time series Pulse of notes/1 to 99,1.5.
        It would delete the time series Steps of notes/1 from its start to its end.
        It would add 2 to the entry at 2024-01-02T00:00:00.000Z in the time series INC:Sales of notes/1."""
    )
    assert scenario.get(1, db, "notes/1") == before


def test_a_trial_shows_what_put_and_del_do_to_the_document_itself(page, scenario, db):
    scenario.put(1, db, "notes/1", note(Phone="123"))
    scenario.ask(1, "PUT", f"/databases/{db}/attachments?id=notes/1&name=a.txt", ["text"])
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(page, "from Notes update { put(id(this), { '@metadata': { '@collection': 'Notes' } }) }")
    expect(page.locator("del")).to_contain_text(["Phone"])
    run_query(page, "from Notes update { del(id(this)); put(id(this), this) }")
    expect(
        page.get_by_text("It would delete notes/1 and create it again. Its attachments are deleted: a.txt.")
    ).to_be_visible()
    check_accessibility(page, "trial")
