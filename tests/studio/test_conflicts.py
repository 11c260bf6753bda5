"""A database on two nodes by mouse: its card, a conflict that is resolved by hand, and rules that resolve others."""

import json
from collections.abc import Callable

from playwright.sync_api import Page, expect

from tests.studio.conftest import check_accessibility, click, confirm, press, write
from tests.walk.stage import Stage

DB = "Spade"
MOST_OF_EACH = """const items = {};
for (const item of docs.flatMap(cart => cart.Items)) {
    if (!(items[item.Name]?.Quantity >= item.Quantity)) items[item.Name] = item;
}
output(`${docs.length} carts`);
return { Items: Object.values(items) };"""


def cart(**quantities: int) -> dict:
    items = [{"Name": name, "Quantity": quantity} for name, quantity in quantities.items()]
    return {"Items": items, "@metadata": {"@collection": "Carts"}}


def edit(stage: Stage, node: int, name: str, items: dict) -> None:
    for id in ("users/1", "users/2"):
        stage.put(node, DB, id, {"Name": name, name: True, "@metadata": {"@collection": "Users"}})
    stage.put(node, DB, "carts/1", items)


def on_both(stage: Stage, holds: Callable[[int], bool]) -> None:
    assert stage.wait("both nodes agree", lambda: holds(1) and holds(2), 120)


def test_conflicts(page: Page, stage: Stage) -> None:
    stage.start(2)
    stage.join(1, 2)
    page.goto(stage.url(1))
    press(page, "Create database")
    page.get_by_label("Name").fill(DB)
    page.get_by_label("Replication factor").select_option("2")
    check_accessibility(page, "create")
    confirm(page, "Create")
    expect(page.get_by_role("listitem")).to_contain_text("Node B")

    on_both(stage, lambda node: stage.ask(node, "GET", f"/databases/{DB}/stats")["CountOfDocuments"] == 0)
    stage.kill(2)
    edit(stage, 1, "John", cart(Milk=2, Bread=1))
    stage.kill(1)
    stage.start(2)
    edit(stage, 2, "Doe", cart(Milk=1, Eggs=2))
    stage.start(1)

    attention = page.get_by_role("region", name="Needs attention")
    expect(attention).to_contain_text("conflict", timeout=120_000)
    check_accessibility(page, "attention")
    click(attention, DB)
    click(page, "Conflicts 3")
    click(page, "users/1")
    expect(page.locator("mark")).to_have_text("Name")
    expect(page.get_by_role("textbox", name="Merged document")).to_contain_text('"Name": "Doe",  "Doe": true')
    check_accessibility(page, "conflict")
    write(page, "Merged document", json.dumps({"Name": "John Doe", "@metadata": {"@collection": "Users"}}))
    press(page, "Resolve and save")
    on_both(stage, lambda node: stage.field(node, DB, "users/1", "Name") == "John Doe")

    click(page, "Rules")
    click(page, "New script")
    page.get_by_label("Collection").fill("Carts")
    page.get_by_label("Take them from").select_option("carts/1")
    expect(page.get_by_role("textbox", name="Versions", exact=True)).to_contain_text("Bread")
    write(page, "Script", "const a = 1;\nreturn missing.Items")
    press(page, "Test")
    expect(page.get_by_role("alert")).to_contain_text("line 2")
    write(page, "Script", MOST_OF_EACH)
    press(page, "Test")
    expect(page.get_by_role("region", name="JSON")).to_contain_text("Eggs")
    expect(page.get_by_text("2 carts")).to_be_visible()
    check_accessibility(page, "script")
    assert stage.ask(1, "GET", f"/databases/{DB}/collections/stats")["CountOfConflicts"] == 2
    press(page, "Save the script")
    on_both(stage, lambda node: stage.field(node, DB, "carts/1", "Items") == cart(Milk=2, Bread=1, Eggs=2)["Items"])
    expect(page.get_by_role("region", name="Merge scripts")).to_contain_text("Carts")
    page.get_by_label("The version of this node wins").select_option("A")
    press(page, "Save the rules")
    on_both(stage, lambda node: stage.field(node, DB, "users/2", "Name") == "John")
    check_accessibility(page, "rules")
    click(page, "Open")
    expect(page.get_by_text("There are no conflicts")).to_be_visible()

    click(page, "Databases")
    press(page, "Load the sample")  # on this node, whichever the cluster would choose
    expect(page.get_by_role("link", name="Orders 830")).to_be_visible()
