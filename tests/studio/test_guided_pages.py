"""Drives the search, readable values, unique fields, migrations, namespaces and the manual in a browser."""

import re
from collections.abc import Iterator

import msgspec
import pytest
from playwright.sync_api import Browser, Page, expect

import pynori
from pynori import Migration, Rename
from pynori.api.migrations.history import Record
from pynori.documents.collection_names import MIGRATIONS, record_id
from tests.access.conftest import Node, node  # noqa: F401  (a fixture)
from tests.studio.administering import fill, main, menu, row
from tests.studio.conftest import MARKUP, check_accessibility, click, confirm, press, visit, watched_page
from tests.studio.test_administration import scenario  # noqa: F401  (a fixture, with the key-value service)

RECORDS = {
    "sharded": {"Sharding": {"Shards": {"0": {}, "1": {}, "2": {}}}},
    "strong": {"Settings": {"Replication.Consistency": "Strong"}},
}
PEOPLE = {
    "people/17": {"Name": "José Álvarez", "Address": {"City": "Ulm", "Street": MARKUP}, "Note": "Call first.\nNo fax."},
    "people/2": {"Name": "Ann Alvarez", "Pets": [{"Kind": "cat", "Age": 3}, {"Kind": "dog"}]},
    "ALFKI": {"Name": "Peter Olvarez"},
}


def prepare(db: pynori.Database) -> None:
    people = db.collection("People", unique=["Name"])
    for id, person in PEOPLE.items():
        db.put(id, person, collection=people.name)
    db.migrate([Migration(MARKUP, "People", Rename("Note", "Notes"))])
    half_done = Record(last="alfki", changed=1, version=2, name="begun", position=2)
    db.collection(MIGRATIONS).put(msgspec.to_builtins(half_done), id=record_id("People", "begun"))


@pytest.fixture
def studio_url(request: pytest.FixtureRequest) -> Iterator[str]:
    """Yield the address of a prepared database. It is embedded, unless the parameter names one of `RECORDS`."""
    kind = getattr(request, "param", "embedded")
    address = "mem://"
    if kind in RECORDS:
        servers = request.getfixturevalue("scenario")
        servers.ask(1, "PUT", f"/admin/databases?name={kind}", {"DatabaseName": kind, **RECORDS[kind]})
        address = f"{servers.url(1)}/{kind}"
    with pynori.open(address) as db:
        prepare(db)
        yield db.studio()


def find(page: Page, text: str, ids: list[str]) -> None:
    page.get_by_label("Search the text").fill(text)
    press(page, "Find")
    expect(main(page)).to_contain_text(f"{len(ids)} matching")
    for id in ids:
        expect(page.locator("td.id", has_text=id)).to_be_visible()


@pytest.mark.usefixtures("refusals")
@pytest.mark.parametrize("studio_url", ["embedded", *RECORDS], indirect=True)
def test_search_unique_fields_and_migrations(page: Page, studio_url: str) -> None:
    page.goto(studio_url)
    click(page, "People 3")
    find(page, "alvarez", ["people/17", "people/2"])
    find(page, "pe", ["ALFKI"])  # by its name, and not every id that begins with people/
    find(page, "17", ["people/17"])
    find(page, "People/2", ["people/2"])
    find(page, "alfk", ["ALFKI"])
    menu(page, "Unique fields")
    expect(row(page, "case-sensitive").get_by_role("cell")).to_have_text(["People", "Name", "case-sensitive"])
    menu(page, "Migrations")
    expect(main(page).get_by_role("link")).to_have_text([MARKUP, "People", "begun", "People"])
    expect(main(page).locator(".badge")).to_have_text(["finished", "unfinished"])


def test_nested_values_and_line_breaks_are_readable(page: Page, studio_url: str) -> None:
    page.goto(studio_url)
    click(page, "People 3")
    expect(row(page, "people/17")).to_contain_text(f"City: Ulm, Street: {MARKUP}")
    page.get_by_role("cell", name="Call first. ↵ No fax.").click()
    lines = re.compile(r"Call first\.\nNo fax\.")
    expect(page.get_by_role("dialog")).to_contain_text(lines, use_inner_text=True)
    check_accessibility(page, "readable-values")
    page.keyboard.press("Escape")
    press(page, "Preview people/17")
    expect(page.get_by_role("complementary", name="Preview")).to_contain_text(lines, use_inner_text=True)


def test_a_page_leads_to_its_guide(page: Page, studio_url: str) -> None:
    page.goto(studio_url)
    with page.context.expect_page() as opened:
        click(page, "Guide")
    expect(opened.value.get_by_role("heading", level=1)).to_have_text("Exploring data in the Studio")
    page.goto(opened.value.url)
    click(main(page), "Punctuation in a search")
    expect(page.get_by_role("heading", name="Punctuation in a search")).to_be_in_viewport()
    click(main(page), "Studio")
    expect(page.get_by_role("heading", name="Studio", exact=True)).to_be_in_viewport()
    expect(page.get_by_alt_text("A collection in the Studio")).not_to_have_js_property("naturalWidth", 0)
    check_accessibility(page, "manual")
    click(main(page), "Contents")
    click(main(page), "asyncio API")
    expect(main(page).locator("code + br").first).to_be_attached()  # after a signature


def test_a_token_that_only_reads(browser: Browser, node: Node) -> None:  # noqa: F811
    header = {"Authorization": f"Bearer {node.bearer(own='Read').token}"}
    with watched_page(browser, extra_http_headers=header, ignore_https_errors=True) as page:
        visit(page, node.url, "databases/unique", database="own")
        expect(main(page)).to_contain_text("No field is unique")
        menu(page, "Migrations")
        expect(main(page)).to_contain_text("No migration has run")
        visit(page, node.url, "manual", file="studio.md")
        expect(page.get_by_role("heading", level=1)).to_have_text("Studio")


@pytest.mark.usefixtures("refusals")
def test_a_change_stays_in_its_namespace(page: Page, scenario) -> None:  # noqa: F811
    scenario.ask(1, "PUT", "/kv/limit", "hashed")
    visit(page, scenario.url(1), "key-value", view="Keys")
    press(page, "New key")
    fill(page.get_by_role("dialog"), Key="limit", Value="first", Namespace="Bank")
    confirm(page, "Save")
    press(row(page, "first"), "Edit")
    fill(page.get_by_role("dialog"), Value="second")
    confirm(page, "Save")
    page.get_by_label("Namespace").select_option("")
    expect(row(page, "limit")).to_contain_text("hashed")
    page.get_by_label("Namespace").select_option("bank")
    press(row(page, "second"), "Delete")
    confirm(page, "Delete")
    expect(main(page)).to_contain_text("No keys")
    assert scenario.ask(1, "GET", "/kv/limit") == "hashed"


def test_a_tenant_is_offered_its_own_namespaces(page: Page, scenario) -> None:  # noqa: F811
    scenario.ask(1, "PUT", "/kv/rate?namespace=billing", "7")
    permissions = {"@kv/Billing": "Read", "@kv/jobs": "ReadWrite", "shop": "Admin"}
    tenant = {"Name": "tenant", "SecurityClearance": "ValidUser", "Permissions": permissions}
    page.route("**/certificates/whoami", lambda route: route.fulfill(json=tenant))
    visit(page, scenario.url(1), "key-value")
    expect(page.get_by_label("Namespace").get_by_role("option")).to_have_text(["billing", "jobs"])
    expect(main(page).get_by_role("button")).to_have_text(["Download"])
    page.get_by_label("Namespace").select_option("jobs")
    expect(main(page).get_by_role("button")).to_have_text(["New key"])
