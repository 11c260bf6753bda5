"""An operator uses the Studio to grow a cluster from one node to five. While it has two nodes, one of them is lost.

`ci/scenarios studio` runs this file.
"""

import re
from collections.abc import Callable
from urllib.parse import unquote

from playwright.sync_api import expect

from tests.studio.administering import fill, main, menu, new_task, node_row, row
from tests.studio.conftest import check_accessibility, click, press, write
from tests.studio.operator_session import TAGS, Person, person, until  # noqa: F401  (a fixture)
from tests.system.scenarios.subscribers import Subscriber

SPADE, PITCHFORK = "Spade", "Pitchfork"
ELSEWHERE = "offline (not on this node)"


def test_from_one_node_to_five(person: Person) -> None:  # noqa: F811
    grow_to_two(person)
    lose_one_of_two(person)
    grow_to_five(person)


def is_node(me: Person, tag: str) -> None:
    """Expect that the footer of the page names the node with this tag."""
    expect(me.page.get_by_role("contentinfo")).to_contain_text(f"Node {tag} ")


def grow_to_two(me: Person) -> None:
    """Create the database Spade on one node, and extend the cluster and the database to a second."""
    page, scenario = me.page, me.scenario
    scenario.start(1, 2)
    me.open(1)
    expect(main(page)).to_contain_text("There is no database yet")
    is_node(me, "?")
    me.create(SPADE)
    is_node(me, "A")
    menu(page, "Cluster")
    expect(node_row(page, "A")).to_contain_text("leader")

    me.enter(1, SPADE)
    me.put("users/1", "Users", FirstName="John", LastName="Doe")
    me.put("users/2", "Users", FirstName="Jane", LastName="Roe")
    me.open(2, "Cluster")
    is_node(me, "?")
    expect(main(page)).to_contain_text("belongs to no cluster yet")

    me.open(1, "Cluster")
    me.add_node(2)
    expect(main(page)).to_contain_text("one failure stops decisions")
    me.open(2)
    is_node(me, "B")
    expect(me.card(SPADE)).to_contain_text(ELSEWHERE)

    click(me.card(SPADE), "Manage group")
    me.add_to_group("B")
    expect(node_row(page, "B").get_by_role("cell", name="member")).to_be_visible()
    expect(page.get_by_role("region", name="Decisions")).to_contain_text("Node B became a member")
    me.enter(2, SPADE)
    expect(me.show("users/1")).to_contain_text("John")
    expect(me.show("users/2")).to_contain_text("Jane")

    me.change("users/2", "Users", FirstName="Janet", LastName="Roe")
    until(lambda: scenario.field(1, SPADE, "users/2", "FirstName") == "Janet")
    me.enter(1, SPADE)
    me.put("notes/1", "Notes", Text="from A")
    until(lambda: scenario.field(2, SPADE, "notes/1", "Text") == "from A")


def decide(me: Person, end: Callable[[str], None]) -> None:
    """On B, fill in each form whose change needs a majority. `end` presses the button that sends it."""
    page, scenario = me.page, me.scenario
    me.open(2)
    press(page, "Create database")
    fill(page, Name="Other")
    end("Create")
    menu(page, "Databases")
    doomed = "Other" if scenario.cluster(2)["Leader"] else SPADE
    press(me.card(doomed), "Delete")
    page.get_by_label("to confirm").fill(doomed)
    end("Delete")
    menu(page, "Cluster")
    press(page, "Add node")
    fill(page, URL=scenario.url(3))
    end("Add node")
    me.enter(2, SPADE, "Indexes")
    click(page, "New index")
    fill(page, Name="ByName")
    write(page, "Map", "from u in docs.Users select new { u.FirstName }")
    end("Save")
    menu(page, "Conflicts")
    click(page, "Rules")
    page.get_by_label("Otherwise the latest version wins").check()
    end("Save the rules")
    menu(page, "Tasks")
    click(page, "Schedule a backup")
    fill(page, Folder=str(scenario.backups))
    end("Save")
    menu(page, "Tasks")
    new_task(page, "External replication")
    page.get_by_label("Connection string").select_option("Copy")
    end("Save")


def defined(me: Person) -> list[object]:
    """Return whether the index, backup, replication, conflict rule and new node of `decide` exist, as five flags."""
    record = me.scenario.ask(1, "GET", f"/admin/databases?name={SPADE}")
    lists = [record[name] for name in ("Indexes", "PeriodicBackups", "ExternalReplications")]
    return [*map(bool, lists), record["ConflictSolverConfig"]["ResolveToLatest"], me.scenario.tag(3) != "?"]


def lose_one_of_two(me: Person) -> None:
    """Kill one of two nodes, and check what works without a majority and once the node is back."""
    page, scenario = me.page, me.scenario
    string = {"Type": "Raven", "Name": "Copy", "Database": "Copy", "TopologyDiscoveryUrls": [scenario.url(1)]}
    scenario.ask(1, "PUT", f"/databases/{SPADE}/admin/connection-strings", string)
    subscriber = Subscriber(scenario, SPADE, "users", "from Users", mentor="B")
    until(lambda: len(subscriber.seen) == 2)
    scenario.kill(1)
    scenario.start(3)
    me.open(2, "Cluster")
    expect(node_row(page, "A")).to_contain_text("unreachable")
    expect(main(page).get_by_role("alert")).to_contain_text(re.compile("no leader: a majority is 2.*Start node A"))
    expect(page.get_by_role("cell", name="leader", exact=True)).to_have_count(0)
    check_accessibility(page, "cluster-broken")

    me.enter(2, SPADE)
    me.put("users/3", "Users", FirstName="Jim", LastName="Poe")
    menu(page, "Query")
    write(page, "RQL", "from Users")  # a new automatic index would need the majority
    press(main(page), "Run")
    expect(row(page, "users/3")).to_contain_text("Poe")

    decide(me, lambda button: me.is_refused(button, "majority"))
    menu(page, "Tasks")
    press(page, "Back up once")
    fill(page.get_by_role("dialog"), Folder=str(scenario.backups))
    press(page, "Back up")
    expect(page.get_by_role("dialog")).to_contain_text("The backup is complete")
    press(page, "Close")
    assert "users/3" not in subscriber.seen

    scenario.start(1)
    menu(page, "Cluster")
    expect(page.get_by_role("cell", name="leader", exact=True)).to_be_visible()
    until(lambda: "users/3" in subscriber.seen)
    me.enter(1, SPADE)
    expect(me.show("users/3")).to_contain_text("Jim")
    assert scenario.ask(1, "GET", "/databases?namesOnly=true")["Databases"] == [SPADE]
    assert defined(me) == [False] * 5

    def succeed(button: str) -> None:
        dialog = page.get_by_role("dialog")
        with page.expect_response(lambda response: response.request.method != "GET") as sent:
            press(dialog if dialog.count() else main(page), button)
        assert sent.value.ok, sent.value.text()
        expect(dialog).to_have_count(0)
        expect(page.get_by_label("Notices")).not_to_be_empty()

    decide(me, succeed)
    until(lambda: defined(me) == [True] * 5)
    scenario.closers.close()


def grow_to_five(me: Person) -> None:
    """Add nodes 4 and 5, and spread databases over the cluster. Node 3 has joined in `lose_one_of_two`."""
    page, scenario = me.page, me.scenario
    scenario.start(4, 5)
    me.open(1, "Cluster")
    me.add_node(4)
    me.add_node(5)
    expect(main(page)).to_contain_text("3 of 5 members")
    expect(page.get_by_role("cell", name="leader", exact=True)).to_have_count(1)
    check_accessibility(page, "cluster")

    me.create(PITCHFORK, factor=3)
    menu(page, "Cluster")
    for number, tag in enumerate(TAGS[:5], 1):
        with page.context.expect_page() as opened:
            click(node_row(page, tag), scenario.url(number))
        with opened.value as tab:
            expect(tab).to_have_title(re.compile(rf"^\[{tag}\] "))
            assert f">{tag}</text>" in unquote(tab.locator("link[rel=icon]").get_attribute("href") or "")
            click(tab, "Database groups")
            for database, holders in ((SPADE, 2), (PITCHFORK, 3)):
                expect(row(tab, database).get_by_role("cell", name="member")).to_have_count(holders)

    me.open(4)
    expect(me.card(SPADE)).to_contain_text(ELSEWHERE)
    for tag in "AB":
        expect(me.card(SPADE)).to_contain_text(re.compile(f"[Nn]ode {tag}"))
    holders = [TAGS.index(tag) + 1 for tags in scenario.group(1, PITCHFORK).values() for tag in tags]
    me.enter(holders[0], PITCHFORK)
    me.put("tools/1", "Tools", Name="fork")
    until(lambda: all(scenario.field(node, PITCHFORK, "tools/1", "Name") == "fork" for node in holders))
    menu(page, "Dashboard")
    expect(page.get_by_role("img", name="Memory")).to_contain_text(re.compile("A.*B.*C.*D.*E"))
    check_accessibility(page, "dashboard-cluster")
