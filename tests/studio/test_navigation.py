"""Finds the way among 100 databases and 300 collections."""

import pytest
from playwright.sync_api import Page, expect

from tests.studio.administering import fill, main
from tests.studio.conftest import check_accessibility, click, press, visit
from tests.system.scenarios.scenario import Scenario

SHOP = "Shop1"
# Only microtasks run between the click and the return, so the browser cannot deliver another event meanwhile.
IS_PAGE_KEPT_AFTER_CLICK = """async link => {
    const heading = document.querySelector("main h1");
    link.click();
    for (let turn = 0; turn < 10; turn++) await undefined;
    return heading.isConnected;
}"""


@pytest.fixture(scope="module")
def url(scenario: Scenario) -> str:
    """Return the URL of a server with 100 databases. Most are disabled, which saves opening them."""
    for number in range(1, 101):
        record = {"DatabaseName": f"Shop{number}", "Disabled": number > 3}
        scenario.ask(1, "PUT", f"/admin/databases?name=Shop{number}", record)
    commands = [
        {
            "Type": "PUT",
            "Id": f"kind{number}/1",
            "Document": {"n": number, "@metadata": {"@collection": f"Kind{number}"}},
        }
        for number in range(1, 301)
    ]
    scenario.ask(1, "POST", f"/databases/{SHOP}/bulk_docs", {"Commands": commands}, timeout_s=120)
    return scenario.url(1)


def test_collections_are_filtered_pinned_and_kept_in_view(page: Page, url: str) -> None:
    visit(page, url, "databases/documents", database=SHOP, collection="Kind250")
    sidebar = page.get_by_role("navigation", name="Database")
    collections = sidebar.locator(".collections").get_by_role("link")
    expect(sidebar.get_by_role("link", name="Kind250 1")).to_be_in_viewport()
    expect(sidebar.get_by_role("link", name="Query")).to_be_in_viewport()
    press(sidebar, "Pin Kind250")
    page.reload()
    expect(collections.nth(1)).to_have_text("Kind250 1")
    page.get_by_label("Filter the collections").fill("d29")
    expect(collections).to_have_count(11)
    check_accessibility(page, "many-collections")
    page.get_by_label("Filter the collections").press("Enter")
    expect(main(page).get_by_role("heading", level=1)).to_have_text("Kind29")


def test_the_old_page_takes_no_input_after_a_link_was_followed(page: Page, url: str) -> None:
    visit(page, url, "databases/documents", database=SHOP, collection="Kind250")
    heading = main(page).get_by_role("heading", level=1)
    expect(heading).to_have_text("Kind250")
    assert not page.get_by_role("link", name="Indexes").evaluate(IS_PAGE_KEPT_AFTER_CLICK)
    expect(heading).to_have_text("Indexes")


def test_the_menu_has_groups_that_fold(page: Page, url: str) -> None:
    visit(page, url, "databases/documents", database=SHOP, collection="Kind250")
    administration = page.get_by_role("group", name="Administration").get_by_role("link")
    expect(administration).to_have_text(["Group", "Activity", "Settings"])
    press(page, "Administration")
    page.reload()
    expect(page.get_by_role("link", name="Indexes")).to_be_visible()
    expect(administration).to_have_count(0)

    page.set_viewport_size({"width": 400, "height": 720})
    expect(page.get_by_role("link", name="Indexes")).to_have_count(0)
    expect(page.get_by_role("link", name="Kind250 1")).to_be_in_viewport()
    press(page, "Indexes and tasks")
    click(page, "Tasks")
    expect(main(page).get_by_role("heading", level=1)).to_have_text("Tasks")
    expect(page.get_by_role("link", name="Indexes")).to_have_count(0)


def test_a_database_is_chosen_by_typing_and_remembered(page: Page, url: str) -> None:
    visit(page, url, "databases/indexes", database="Shop3")
    choice = page.get_by_role("combobox", name="Database")
    options = page.get_by_role("listbox").get_by_role("option")
    choice.click()
    expect(options).to_have_count(100)
    choice.fill("shop2")
    expect(options).to_have_count(11)
    choice.press("Enter")
    expect(choice).to_have_value("Shop2")
    expect(page).to_have_title("[A] Indexes · Shop2 · Pynori")
    choice.click()
    expect(options.nth(1)).to_have_text("Shop3 recent")
    check_accessibility(page, "database-choice")
    options.nth(1).click()
    expect(choice).to_have_value("Shop3")


def test_many_databases_are_a_list_that_sorts_and_filters(page: Page, url: str) -> None:
    visit(page, url, "databases/documents", database=SHOP)
    expect(page.get_by_role("link", name="Kind1 1", exact=True)).to_be_visible()
    click(page, "Databases")
    names = page.get_by_role("region", name="Databases").get_by_role("link", name="Shop")
    expect(names).to_have_count(100)
    expect(names.nth(1)).to_have_text("Shop2")
    expect(page.get_by_role("navigation", name="Recent databases").get_by_role("link")).to_have_text([SHOP])
    press(page, "Name")
    press(page, "Name")
    expect(names.first).to_have_text("Shop100")
    press(page, "Documents")
    expect(names.first).to_have_text(SHOP)
    page.get_by_label("Filter", exact=True).fill("p1")
    expect(names).to_have_count(12)
    check_accessibility(page, "many-databases")
    press(page, "Cards")
    expect(main(page).get_by_role("listitem")).to_have_count(12)


def test_an_ignored_deletion_is_no_success(page: Page, scenario: Scenario, url: str) -> None:
    visit(page, url, "databases", filter="Shop99")
    press(page, "Delete")
    fill(page, Type_Shop99_to_confirm="Shop99")
    lock = {"DatabaseNames": ["Shop99"], "Mode": "PreventDeletesIgnore"}
    scenario.ask(1, "POST", "/admin/databases/set-lock", lock)
    press(page.get_by_role("dialog"), "Delete")
    expect(page.get_by_role("alert")).to_contain_text("Nothing was deleted")
