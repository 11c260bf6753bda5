"""An operator uses the Studio while a client's preferred node fails, and while a cluster loses its majority.

`ci/scenarios studio` runs this file. What only the client can observe, and the cases that need dozens of nodes, are in
the scenarios `client-failover` and `majorities` of `tests/system/scenarios`.
"""

import re
import threading

import pytest
from playwright.sync_api import expect
from ravendb import DocumentStore

from tests.studio.administering import fill, main, menu, new_task, node_row, row
from tests.studio.conftest import check_accessibility, confirm, press
from tests.studio.operator_session import TAGS, Person, person, until  # noqa: F401  (a fixture)
from tests.system.scenarios.client_failover import save, store_of, title, written_at


def test_a_client_and_its_preferred_node(person: Person, dead_url: str) -> None:  # noqa: F811
    me, page, scenario = person, person.page, person.scenario
    me.form_cluster(1, 2, 3, 4, 5)
    me.create("Spade", on="AB")
    me.group(5, "Spade")
    me.sees_group("A member, B member")
    press(node_row(page, "B"), "Move up")
    me.sees_group("B member, A member")

    store = DocumentStore([scenario.url(2), dead_url, *map(scenario.url, range(1, 6))], "Spade")
    store.initialize()
    scenario.closers.callback(store.close)
    save(store, "chores/1", "Buy milk")
    assert [node.cluster_tag for node in store.get_request_executor().topology_nodes] == ["B", "A"]
    with store_of(scenario, "Spade", 5) as other:
        save(other, "chores/2", "Buy bread")
    assert written_at(scenario, 5) == 0
    scenario.kill(1)
    for number in range(100):
        save(store, f"more/{number}", "without A")
    expect(node_row(page, "B")).to_contain_text(re.compile("10[23] documents"))
    expect(node_row(page, "A")).to_contain_text("unreachable")
    scenario.start(1)
    expect(node_row(page, "A")).to_contain_text("102 documents")  # until then, a new group would not prefer it
    me.sees_group("B member, A member")

    three = fail_under_saves(me)
    scenario.kill(1, 2, 4, 5)
    me.group(3, "Three")
    expect(main(page)).to_contain_text("has no leader")
    until(lambda: title(three, "chores/1") == "saved")
    scenario.kill(3)
    expect(page.get_by_text("The server does not respond").first).to_be_visible()
    with pytest.raises(Exception) as failure:
        save(three, "chores/lost", "no")
    assert all(scenario.url(node) in str(failure.value) for node in (1, 2, 3))
    scenario.start(1, 2, 3, 4, 5)
    me.sees_group("(. member, ){2}. member")
    expect(main(page)).not_to_contain_text("has no leader")
    save(three, "chores/again", "yes")


def fail_under_saves(me: Person) -> DocumentStore:
    """Kill and restart the first node of a group of three while a client saves. Return that client's store."""
    scenario = me.scenario
    me.create("Three", on="ABC")
    me.group(4, "Three")
    me.sees_group("A member, B member, C member")
    three = scenario.closers.enter_context(store_of(scenario, "Three", 1, 2, 3))
    stop, saved = threading.Event(), []

    def keep_saving() -> None:
        while not stop.wait(0.05):
            save(three, f"chores/{len(saved)}", "saved")
            saved.append(f"chores/{len(saved)}")

    writer = threading.Thread(target=keep_saving)
    writer.start()
    try:
        until(lambda: len(saved) > 5)
        for _ in range(6):
            scenario.kill(1)
            me.sees_group("B member, C member, A rehab")
            scenario.start(1)
            me.sees_group("B member, C member, A member")
        assert writer.is_alive(), "a save has failed"
    finally:
        stop.set()
        writer.join()
    until(lambda: all(scenario.field(1, "Three", id, "Title") for id in saved))
    return three


def test_majorities_and_watchers(person: Person) -> None:  # noqa: F811
    me, page, scenario = person, person.page, person.scenario
    scenario.start(*range(1, 9))
    me.open(1, "Cluster")
    for members, quorum in ((2, 2), (3, 2), (4, 3), (5, 3)):
        me.add_node(members)
        expect(main(page)).to_contain_text(f"{quorum} of {members} members")
    for node in (6, 7, 8):
        me.add_node(node, is_watcher=True)
    me.create("Watched", on="GH")
    me.create("Spade", on="DEF")
    me.enter(7, "Watched")
    me.put("users/1", "Users", Name="Ada")
    menu(page, "Tasks")
    new_task(page, "Subscription")
    page.get_by_label("Name", exact=True).fill("users")
    page.get_by_label("Preferred node").select_option("H")
    me.save_task()
    expect(row(page, "Subscription")).to_contain_text("on node H")

    scenario.kill(1, 2)
    decides(me, "WithThree")
    menu(page, "Cluster")
    expect(main(page)).to_contain_text("One more failure stops decisions")
    scenario.kill(3)
    expect(main(page).get_by_role("alert")).to_contain_text("a majority is 3 of its 5 members")
    check_accessibility(page, "watchers-broken")
    menu(page, "Databases")
    press(page, "Create database")
    fill(page, Name="WithTwo")
    me.is_refused("Create", "majority")
    for node in range(4, 9):
        me.enter(node, "Spade" if node < 7 else "Watched")
        me.put(f"notes/{node}", "Notes", Text="without a leader")

    scenario.start(1)
    decides(me, "Again")
    scenario.start(2, 3)
    for node in (6, 7, 8):
        events = scenario.ask(node, "GET", "/admin/monitoring/raft")["Events"]
        assert not [event for event in events if f"node {TAGS[node - 1]} is the leader" in event["Text"]]
    menu(page, "Cluster")
    press(node_row(page, "E"), "Demote")
    confirm(page, "Demote")
    expect(main(page)).to_contain_text("3 of 4 members")
    press(node_row(page, "F"), "Promote")
    expect(main(page)).to_contain_text("3 of 5 members")
    check_accessibility(page, "watchers")
    replace_and_remove(me)


def decides(me: Person, database: str) -> None:
    """Wait for a running leader, which must be a member, and show by creating a database that the cluster can
    decide.
    """
    until(lambda: (leader := me.scenario.cluster(8)["Leader"]) and TAGS.index(leader) + 1 in me.scenario.running)
    assert me.scenario.cluster(8)["Leader"] in "ABCDE"
    me.create(database, on="H")


def replace_and_remove(me: Person) -> None:
    """A node is removed, and comes back empty in the place of a lost one."""
    page, scenario = me.page, me.scenario
    press(node_row(page, "H"), "Remove")
    expect(page.get_by_role("dialog")).to_contain_text("No other node has Again, WithThree")
    press(page, "Close")
    press(node_row(page, "C"), "Remove")
    confirm(page, "Remove")
    expect(node_row(page, "C")).to_have_count(0)
    until(lambda: scenario.tag(3) == "?")
    scenario.kill(7)
    press(node_row(page, "G"), "Replace")
    fill(page, URL=scenario.url(3))
    confirm(page, "Replace")
    until(lambda: scenario.field(3, "Watched", "users/1", "Name") == "Ada")
