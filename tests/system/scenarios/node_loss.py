"""Scenarios in which nodes fail.

`node-loss` shows which databases stay available, and `majorities` when the cluster can still be changed.
"""

from __future__ import annotations

from urllib.parse import quote

from pynori.cluster.model.topology import quorum
from tests.system.scenarios.scenario import Refused, Scenario

NODES = (1, 2, 3, 4, 5)


def lose_one_of_five_nodes(scenario: Scenario) -> None:
    """Eight databases on five nodes stay available while any one node is down."""
    scenario.step("five nodes, eight databases")
    scenario.start(*NODES)
    scenario.create(1, "Big0", 1)  # the first database turns the node into a cluster
    scenario.join(1, 2, 3, 4, 5)
    for number in range(1, 5):
        scenario.create(1, f"Big{number}", 3)
    scenario.create(1, "Small1", 2)
    scenario.create(1, "Small2", 2)
    scenario.create(1, "Spade", 2, ["B", "A"])
    scenario.wait("node 3 knows Spade's order", lambda: scenario.group(3, "Spade")["Member"] == ["B", "A"])
    databases = ["Big1", "Big2", "Big3", "Big4", "Small1", "Small2", "Spade"]

    scenario.step("each node in turn")
    for lost in NODES:
        scenario.kill(lost)
        for db in databases:
            scenario.wait(
                f"without node {lost}, {db} reads and writes",
                lambda d=db, n=lost: serves_documents(scenario, d, f"x/{n}"),
            )
        scenario.wait(f"without node {lost} the cluster decides", lambda n=lost: changes_cluster(scenario, f"Extra{n}"))
        scenario.start(lost)
        scenario.wait("all is green", lambda: all_are_members(scenario, databases))

    scenario.step("A and B together")
    scenario.kill(1, 2)
    scenario.expect("Spade cannot be reached", False, serves_documents(scenario, "Spade", "y/1"))
    nodes = scenario.group(3, "Spade")
    scenario.expect("and its nodes are told", ["A", "B"], sorted(nodes["Member"] + nodes["Rehab"]))
    for db in databases[:4]:
        scenario.wait(f"{db} works", lambda d=db: serves_documents(scenario, d, "y/1"))
    scenario.wait("three of five decide", lambda: changes_cluster(scenario, "ExtraThree"))

    scenario.step("both come back")
    scenario.start(1, 2)
    scenario.wait("Spade works", lambda: serves_documents(scenario, "Spade", "y/2"))
    for db in databases:
        holders = ["ABCDE".index(tag) + 1 for tag in scenario.group(3, db)["Member"]]
        for lost in NODES:
            for node in holders:
                scenario.wait(
                    f"{db} has x/{lost} on node {node}",
                    lambda n=node, d=db, i=lost: scenario.field(n, d, f"x/{i}", "n") == 1,
                )


def all_are_members(scenario: Scenario, databases: list[str]) -> bool:
    """Return whether every node reports that these databases have no instance that is catching up."""
    groups = (scenario.group(node, db) for node in NODES for db in databases)
    return not any(roles["Rehab"] or roles["Promotable"] for roles in groups)


def serves_documents(scenario: Scenario, db: str, id: str) -> bool:
    """Return whether some running node can write a document to the database and read it back."""
    for node in scenario.running:
        try:
            scenario.put(node, db, id, {"n": 1})
            return scenario.field(node, db, id, "n") == 1
        except Refused, OSError:
            continue
    return False


def changes_cluster(scenario: Scenario, db: str) -> bool:
    """Return whether the cluster can agree on a change, which is to create the database `db`."""
    try:
        scenario.create(scenario.running[0], db, 1)
    except Refused as refused:
        return "already exists" in str(refused)
    return True


def keep_and_lose_majorities(scenario: Scenario) -> None:
    """Cluster changes need a majority of the members, to which watchers do not count."""
    scenario.step("how many make a majority")
    table = {2: 2, 3: 2, 4: 3, 5: 3, 7: 4, 9: 5, 15: 8, 21: 11, 51: 26}
    scenario.expect("the majority by the number of members", table, {count: quorum(count) for count in table})

    scenario.step("five members and three watchers")
    scenario.start(*range(1, 9))
    scenario.create(1, "First")
    scenario.join(1, 2, 3, 4, 5)
    for node in (6, 7, 8):
        scenario.ask(1, "PUT", f"/admin/cluster/node?url={quote(scenario.url(node), safe='')}&watcher=true")
    scenario.wait("three watchers", lambda: sorted(scenario.cluster(1)["Topology"]["Watchers"]) == ["F", "G", "H"])
    scenario.create(1, "Watched", 2, ["G", "H"])
    scenario.put(7, "Watched", "x/1", {"n": 1})
    scenario.wait("a database on watchers works", lambda: scenario.field(8, "Watched", "x/1", "n") == 1)

    scenario.step("members are killed")
    scenario.kill(1, 2)
    scenario.wait("three of five members decide", lambda: changes_cluster(scenario, "WithThree"))
    scenario.kill(3)
    scenario.wait("nobody leads", lambda: not scenario.cluster(4)["Leader"])
    scenario.expect_rejection("a decision with five nodes alive", lambda: scenario.create(4, "WithTwo"), "majority")
    scenario.put(7, "Watched", "x/2", {"n": 2})
    scenario.wait("databases go on", lambda: scenario.field(8, "Watched", "x/2", "n") == 2)

    scenario.step("one comes back")
    scenario.start(1)
    scenario.wait("decisions again", lambda: changes_cluster(scenario, "Again"))
    scenario.start(2, 3)
    scenario.wait("a member leads", lambda: scenario.cluster(1)["Leader"] in "ABCDE" and scenario.cluster(1)["Leader"])

    scenario.step("roles change")
    scenario.ask(1, "POST", "/admin/cluster/demote?nodeTag=E")
    scenario.wait("E watches", lambda: "E" in scenario.cluster(1)["Topology"]["Watchers"])
    # If E has led, others may still be choosing a leader.
    scenario.wait("F is promoted", lambda: scenario.ask(1, "POST", "/admin/cluster/promote?nodeTag=F") or True)
    scenario.wait("F votes", lambda: "F" in scenario.cluster(1)["Topology"]["Members"])
