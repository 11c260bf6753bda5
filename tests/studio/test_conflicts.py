"""An operator resolves conflicts in the Studio: by hand, by a script and by rules.

Conflicts are made by writing to each node while the other is down. That takes long, so each such step changes
several documents.
"""

import json
import re
from collections.abc import Callable

from playwright.sync_api import expect
from pynori_core.documents import compare_vectors

from tests.studio.administering import fill, main, menu, row
from tests.studio.conftest import check_accessibility, click, confirm, press, write
from tests.studio.operator_session import Person, person, until  # noqa: F401  (a fixture)
from tests.system.scenarios.conflicts import (
    CART_SCRIPT,
    TRIAL,
    cart_content,
    cart_item,
    change_separately,
    change_vector,
    conflict_count,
    put_cart,
)
from tests.system.scenarios.scenario import Scenario

MILK, BREAD, EGGS = ("products/2134-B", "Milk"), ("products/9231-C", "Bread"), ("products/8412-B", "Eggs")
MERGED = {"Name": "Oren Eini", "Items": [cart_item(MILK, 2), cart_item(BREAD, 1), cart_item(EGGS, 2)]}


def test_conflicts(person: Person) -> None:  # noqa: F811
    person.form_cluster(1, 2)
    person.create(TRIAL, on="AB")
    by_hand(person)
    without_rules(person)
    by_script(person)
    by_rules(person)


def on_both(holds: Callable[[int], object]) -> None:
    until(lambda: holds(1) and holds(2))


def name(scenario: Scenario, node: int, text: str, *ids: str, **more: object) -> None:
    """Store documents with these ids and the name `text` on a node. The prefix of an id gives its collection."""
    for id in ids:
        scenario.put(node, TRIAL, id, {"Name": text, **more, "@metadata": {"@collection": id.split("/")[0].title()}})


def has_name(scenario: Scenario, id: str, text: str | None) -> None:
    """Wait until a document has this name on both nodes. None stands for a deleted document."""
    on_both(lambda node: scenario.field(node, TRIAL, id, "Name") == text)


def by_hand(me: Person) -> None:
    """Create a conflict in the editor, and resolve it by writing the merged document."""
    page, scenario = me.page, me.scenario
    me.enter(1, TRIAL)
    me.put("users/1", "Users", Name="Nobody")
    has_name(scenario, "users/1", "Nobody")

    def rename(node: int, text: str) -> None:
        me.enter(node, TRIAL)
        me.change("users/1", "Users", Name=text)
        menu(page, "Databases")  # an open document is read again, and would get the status 409

    change_separately(scenario, TRIAL, lambda: rename(1, "John"), lambda: rename(2, "Doe"))
    on_both(lambda node: conflict_count(scenario, node) == 1)
    for node in (1, 2):
        me.enter(node, TRIAL, "Conflicts")
        expect(page.get_by_role("region", name="Conflicts").get_by_role("link")).to_have_text(["users/1"])
        expect(page.get_by_role("link", name="Users 1")).to_have_count(0)
    check_accessibility(page, "conflicts")
    versions = scenario.ask(1, "GET", f"/databases/{TRIAL}/replication/conflicts?docId=users/1")["Results"]

    click(main(page), "users/1")
    expect(page.get_by_role("region", name="Differences")).to_contain_text(re.compile("John.*Doe"))
    expect(main(page)).to_contain_text(re.compile("on node A.*on node B"))
    expect(page.locator("p mark")).to_have_text("Name")
    write(page, "Merged document", json.dumps({"Name": "John Doe", "@metadata": {"@collection": "Users"}}))
    press(page, "Resolve and save")
    expect(main(page)).to_contain_text("There are no conflicts")
    expect(page.get_by_role("link", name="Users 1")).to_be_visible()
    has_name(scenario, "users/1", "John Doe")
    merged_vector = change_vector(scenario, 1, "users/1")
    assert {compare_vectors(merged_vector, version["ChangeVector"]) for version in versions} == {"newer"}


def without_rules(me: Person) -> None:
    """Resolve conflicts by a new write, a deletion and a choice of fields. Equal versions make no conflict.

    The conflicts of carts/1, notes/1 and users/5 stay for `by_script` and `by_rules`.
    """
    page, scenario = me.page, me.scenario
    name(scenario, 1, "Old", "users/3", "users/4")
    has_name(scenario, "users/4", "Old")

    def edit(node: int, text: str, items: list) -> None:
        name(scenario, node, text, "users/1", "users/5", "notes/1")
        name(scenario, node, text, "users/6", Address={"City": f"{text}town", "Zip": 2**62 + node}, **{text: True})
        name(scenario, node, "Same", "users/2")
        scenario.delete(node, TRIAL, "users/3")
        scenario.delete(node, TRIAL, "users/4") if node == 1 else name(scenario, node, text, "users/4")
        put_cart(scenario, node, items)

    change_separately(
        scenario,
        TRIAL,
        lambda: edit(1, "John", [(MILK, 2), (BREAD, 1)]),
        lambda: edit(2, "Doe", [(MILK, 1), (EGGS, 2)]),
    )
    on_both(lambda node: conflict_count(scenario, node) == 6)
    name(scenario, 1, "John Doe", "users/1")
    for id, text in (("users/1", "John Doe"), ("users/2", "Same"), ("users/3", None)):
        has_name(scenario, id, text)

    me.open(1)
    expect(page.get_by_role("region", name="Needs attention")).to_contain_text("conflict")
    me.enter(1, TRIAL, "Conflicts")
    listed = page.get_by_role("region", name="Conflicts").get_by_role("link")
    expect(listed).to_have_text(["carts/1", "notes/1", "users/4", "users/5", "users/6"])
    click(main(page), "users/4")
    expect(main(page)).to_contain_text("although one node has deleted it")
    press(page, "Delete the document")
    confirm(page, "Delete the document")
    has_name(scenario, "users/4", None)

    click(main(page), "users/6")
    press(page, '"John"')
    press(page, str(2**62 + 1))
    press(row(page, "Doe").filter(has_text="no such field"), "no such field")
    check_accessibility(page, "conflict")
    press(page, "Resolve and save")
    has_name(scenario, "users/6", "John")
    merged = scenario.get(2, TRIAL, "users/6") or {}
    assert (merged["Address"], merged["John"], "Doe" in merged) == ({"City": "Doetown", "Zip": 2**62 + 1}, True, False)


def by_script(me: Person) -> None:
    """Test and save a merge script, and see that a script which throws leaves its conflict open."""
    page, scenario = me.page, me.scenario
    click(page, "Rules")
    click(page, "New script")
    fill(page, Collection="ShoppingCarts")
    page.get_by_label("Take them from").select_option("carts/1")
    expect(page.get_by_role("textbox", name="Versions", exact=True)).to_contain_text("Bread")
    write(page, "Script", "const a = 1;\nreturn missing.Items")
    with me.expecting(500):
        me.is_refused("Test", "line 2")
    write(page, "Script", CART_SCRIPT)
    press(page, "Test")
    expect(page.get_by_role("region", name="JSON")).to_contain_text(re.compile("Milk.*Bread.*Eggs", re.DOTALL))
    check_accessibility(page, "script")
    assert conflict_count(scenario, 1) == 3
    press(page, "Save the script")
    on_both(lambda node: cart_content(scenario, node) == MERGED)

    click(page, "New script")
    fill(page, Collection="Notes")
    write(page, "Script", "throw new Error('undecided')")
    press(page, "Save the script")
    expect(page.get_by_role("region", name="Merge scripts").get_by_text(re.compile("Error: undecided"))).to_be_visible()
    check_accessibility(page, "rules")
    menu(page, "Server")
    click(row(page, "undecided"), TRIAL)
    press(row(page, "Notes"), "Delete")
    confirm(page, "Delete")
    assert conflict_count(scenario, 1) == 2


def by_rules(me: Person) -> None:
    """Resolve conflicts by an authoritative node, and then by the latest version."""
    page, scenario = me.page, me.scenario
    page.get_by_label("Authoritative node, whose version wins").select_option("A")
    press(page, "Save the rules")
    has_name(scenario, "users/5", "John")
    page.get_by_label("Authoritative node, whose version wins").select_option("None")
    page.get_by_label("Otherwise the latest version wins").check()
    press(page, "Save the rules")
    solver = f"/databases/{TRIAL}/replication/conflicts/solver"
    on_both(lambda node: scenario.ask(node, "GET", solver)["ResolveToLatest"])

    def edit(node: int, text: str, items: list) -> None:
        name(scenario, node, text, "users/7")
        put_cart(scenario, node, items)

    change_separately(
        scenario,
        TRIAL,
        lambda: edit(1, "John", [(MILK, 2), (BREAD, 1)]),
        lambda: edit(2, "Doe", [(MILK, 1), (EGGS, 2)]),
    )
    has_name(scenario, "users/7", "Doe")
    on_both(lambda node: cart_content(scenario, node) == MERGED)
    until(lambda: change_vector(scenario, 1, "carts/1") == change_vector(scenario, 2, "carts/1"))
    settled = change_vector(scenario, 1, "carts/1")
    me.enter(2, TRIAL, "Conflicts")
    expect(main(page)).to_contain_text("There are no conflicts")
    click(page, "Resolved")
    expect(row(page, "users/7").first).to_be_visible()
    assert [change_vector(scenario, node, "carts/1") for node in (1, 2)] == [settled] * 2
