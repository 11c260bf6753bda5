"""The Studio in a real browser, before a real server process."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, expect

import pynori
from tests.e2e.conftest import ROOT, ServerProcess, serve  # noqa: F401  (a fixture)

MARKUP = '<b>Tom & "Jerry\'s"</b> ?#%+\\'
VITE_NODE_MIN = (20, 19)


@pytest.fixture
def server(serve) -> Iterator[ServerProcess]:  # noqa: F811
    with serve("--sample", "--RunInMemory=true") as running:
        yield running


def click(page: Page, link: str) -> None:
    page.get_by_role("link", name=link).first.click()


def run_query(page: Page, query: str, parameters: str = "") -> None:
    page.get_by_label("RQL").fill(query)
    page.get_by_label("Parameters").fill(parameters)
    page.keyboard.press("Control+Enter")


def check_accessibility(page: Page) -> None:
    for scheme in ("dark", "light"):
        page.emulate_media(color_scheme=scheme)
        found = Axe().run(page, options={"resultTypes": ["violations"], "preload": False})
        assert found.violations_count == 0, found.generate_report()


def test_backups(page: Page, server: ServerProcess, tmp_path: Path) -> None:
    """The page says how to get a task, shows why one fails, and makes a backup."""
    page.goto(server.url)
    click(page, "Sample")
    click(page, "Backups")
    expect(page.get_by_role("main")).to_contain_text("A replica is not a backup")
    expect(page.get_by_role("main")).to_contain_text("pynori backup schedule")
    (folder := tmp_path / "backups").touch()
    task = {"Name": MARKUP, "FullBackupFrequency": "0 0 29 2 *", "LocalSettings": {"FolderPath": str(folder)}}
    server.call("POST", "/databases/Sample/admin/periodic-backup", task)
    page.get_by_role("button", name="Refresh").click()
    expect(page.get_by_role("heading", level=2)).to_have_text(MARKUP)
    page.get_by_role("button", name="Back up now").click()
    expect(page.get_by_role("alert")).to_contain_text("is in the way")
    folder.unlink()
    page.get_by_role("button", name="Back up now").click()
    expect(page.get_by_role("button", name="Back up changes")).to_be_enabled()
    expect(page.locator("dd code")).to_have_text(str(next(folder.iterdir())))
    check_accessibility(page)


def test_browsing(page: Page, server: ServerProcess) -> None:
    """From the node's address to a database, its collections, a document and the one that it names."""
    page.goto(server.url)
    expect(page.get_by_role("listitem")).to_contain_text("2,828 documents")
    check_accessibility(page)
    assert f'pynori.open("{server.url}/Sample")' in page.locator("pre").inner_text()
    click(page, "Sample")
    click(page, "Orders 2,400")
    expect(page.get_by_role("heading")).to_have_text("Orders")
    click(page, "Next")
    expect(page.locator("td.id").first).to_have_text("orders/2300-A")
    page.get_by_label("Page size").select_option("10000")
    expect(page.get_by_role("button", name="Next")).to_be_disabled()
    page.get_by_role("region", name="Table").evaluate("table => table.scrollTo(0, table.scrollHeight)")
    expect(page.locator("td.id").last).to_have_text("orders/1-A")
    assert page.locator("tr").count() < 250
    click(page, "orders/1-A")
    (order,) = server.call("GET", "/databases/Sample/docs?id=orders/1-A")["Results"]
    assert json.loads(page.get_by_role("region", name="JSON").inner_text()) == order
    check_accessibility(page)
    click(page, order["Company"])
    expect(page.get_by_role("heading")).to_have_text(order["Company"])
    page.keyboard.press("Control+k")
    page.keyboard.type("none\n")
    expect(page.get_by_text("There is no document with this id")).to_be_visible()
    server.terminate()
    page.get_by_role("button", name="Refresh").click()
    expect(page.get_by_role("alert")).to_have_text("The server does not respond.")


def test_querying(page: Page, server: ServerProcess) -> None:
    """Results survive a reload, pages count from the query's own limit, errors are shown, and nothing is changed."""
    page.goto(f"{server.url}/studio/index.html#databases/documents?&database=Sample&withStop=true")
    click(page, "Query")
    groups = "from Orders group by ShipTo.Country where count() > $n order by count() desc select key() as C, count()"
    run_query(page, groups, '{"n": 199}')
    page.reload()
    expect(page.locator("td[title]")).to_have_text(["Spain", "202", "USA", "200"])
    check_accessibility(page)
    run_query(page, "from Products select Name limit 20, 103")
    click(page, "Next")
    expect(page.locator("td.id")).to_have_count(3)
    run_query(page, "from Products where id() = 'products/1-A' include Category")
    click(page, "Includes")
    expect(page.get_by_role("region", name="JSON")).to_contain_text('"@collection": "Categories"')
    for query, parameters, words in (
        ("from Orders wher x", "", "line 1, column 18"),
        ("from Orders", "{n}", "not JSON"),
        ("from Orders update { del(id(this)) }", "", "nothing was changed"),
    ):
        run_query(page, query, parameters)
        expect(page.get_by_role("alert")).to_contain_text(words)


def test_what_users_wrote_is_shown_as_it_is(page: Page, server: ServerProcess) -> None:
    """Text stays text in names, ids, values, addresses, RQL and the shell; numbers keep their digits."""
    metadata = {"@metadata": {"@collection": MARKUP}}
    server.call("PUT", "/databases/Sample/docs?id=long", {"Text": "x" * 400_000 + "end", **metadata})
    id = MARKUP.rstrip("\\")
    server.call("PUT", f"/databases/Sample/docs?id={quote(id)}", {MARKUP: MARKUP, "toString": 2**63 - 1, **metadata})
    page.goto(f"{server.url}/studio/index.html#databases/query?&database=Sample")
    click(page, f"{MARKUP} 2")
    expect(page.locator("td[title]")).to_have_text([id, MARKUP, str(2**63 - 1), "", "long", "", "", "x" * 300 + "…"])
    click(page, "Query these")
    expect(page.get_by_role("status")).to_contain_text("2 results")
    assert page.locator("b").count() == 0
    page.get_by_role("button", name="Copy as curl").click()
    command = page.evaluate("navigator.clipboard.readText()")
    assert json.loads(subprocess.run(["sh", "-c", command], capture_output=True).stdout)["TotalResults"] == 2
    page.get_by_role("link", name=id, exact=True).click()
    shown = json.loads(page.get_by_role("region", name="JSON").inner_text())
    assert (shown[MARKUP], shown["toString"], page.locator("b").count()) == (MARKUP, 2**63 - 1, 0)
    page.go_back()
    click(page, "long")
    page.get_by_role("button", name="Show more").click()
    assert 'xend"' in page.get_by_role("region", name="JSON").text_content()


def test_an_embedded_database(page: Page) -> None:
    """The page that a program serves for its own database lists, shows and queries it."""
    with pynori.open("mem://") as db:
        id = db.collection("Notes").put({"text": "tea"})
        page.goto(db.studio())
        click(page, "Notes 1")
        click(page, "Query these")
        expect(page.get_by_role("status")).to_contain_text("1 result")
        click(page, id)
        expect(page.get_by_role("region", name="JSON")).to_contain_text('"text": "tea"')


def test_the_built_files_are_those_of_the_sources() -> None:
    """The types hold, and a new build gives the committed bytes."""
    version = subprocess.check_output(["node", "--version"], text=True)
    if tuple(map(int, version[1:].split(".")[:2])) < VITE_NODE_MIN:
        pytest.skip(f"NOT CHECKED: Vite does not run on Node {version.strip()}")
    done = subprocess.run([ROOT / "ci" / "studio", "check"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
