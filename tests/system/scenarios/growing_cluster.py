"""The scenarios `growing-cluster` and `two-nodes`, which begin alike: a second node joins a single one.

The cluster has two databases. When it has grown to five nodes, Spade is on two of them and Pitchfork on three.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tests.system.scenarios.reports import Report
from tests.system.scenarios.scenario import Refused, Scenario
from tests.system.scenarios.subscribers import Subscriber

SPADE = "Spade"
PITCHFORK = "Pitchfork"


def user(first: str, last: str) -> dict[str, object]:
    return {"FirstName": first, "LastName": last, "@metadata": {"@collection": "Users"}}


def form_two_node_cluster(scenario: Scenario) -> None:
    """Form a cluster of two nodes, with the database Spade on both."""
    scenario.step("a fresh node")
    scenario.start(1)
    scenario.expect("its tag", "?", scenario.tag(1))
    scenario.expect("its databases", [], scenario.ask(1, "GET", "/databases?namesOnly=true")["Databases"])

    scenario.step("its first database")
    scenario.create(1, SPADE)
    scenario.expect("the tag now", "A", scenario.tag(1))
    cluster = scenario.cluster(1)
    scenario.expect("one node, and it leads", (["A"], "A"), (list(cluster["Topology"]["Members"]), cluster["Leader"]))

    scenario.step("documents, and another fresh node")
    scenario.put(1, SPADE, "users/1", user("John", "Doe"))
    scenario.put(1, SPADE, "users/2", user("Jane", "Roe"))
    scenario.start(2)
    scenario.expect("the other's tag", "?", scenario.tag(2))
    scenario.expect("the first one's tag", "A", scenario.tag(1))

    scenario.step("it joins")
    scenario.join(1, 2)

    scenario.step("what it knows")
    scenario.wait("node 2 is B", lambda: scenario.tag(2) == "B")
    scenario.wait("B lists Spade", lambda: SPADE in scenario.ask(2, "GET", "/databases?namesOnly=true")["Databases"])
    scenario.expect_rejection("Spade's documents on B", lambda: scenario.get(2, SPADE, "users/1"), "B")

    scenario.step("Spade grows")
    scenario.ask(1, "PUT", f"/admin/databases/node?name={SPADE}&node=B")
    roles = scenario.group(1, SPADE)
    scenario.expect("B belongs to the group", True, "B" in roles["Promotable"] + roles["Member"])
    scenario.wait("B is a member", lambda: scenario.group(2, SPADE)["Member"] == ["A", "B"])
    for id, name in (("users/1", "John"), ("users/2", "Jane")):
        scenario.expect(f"{id} on B", name, scenario.field(2, SPADE, id, "FirstName"))

    scenario.step("changes on both")
    for number in range(6):
        node, other = (1, 2) if number % 2 else (2, 1)
        scenario.put(node, SPADE, f"turns/{number}", {"n": number})
        scenario.wait(
            f"turns/{number} from node {node} is on node {other}",
            lambda n=number, o=other: scenario.field(o, SPADE, f"turns/{n}", "n") == n,
            1.0,
        )
        scenario.put(node, SPADE, "users/1", user(f"John{number}", "Doe"))
        name = f"John{number}"
        scenario.wait(
            "and the change of users/1",
            lambda o=other, n=name: scenario.field(o, SPADE, "users/1", "FirstName") == n,
            1.0,
        )


def grow_to_five_nodes(scenario: Scenario) -> None:
    """A cluster grows from one node to five, and its databases spread over them."""
    form_two_node_cluster(scenario)

    scenario.step("three more")
    scenario.start(3, 4, 5)
    scenario.join(1, 3, 4, 5)
    cluster = scenario.cluster(5)
    scenario.expect("five members", ["A", "B", "C", "D", "E"], sorted(cluster["Topology"]["Members"]))
    scenario.expect("one leader for all", 1, len({scenario.cluster(node)["Leader"] for node in scenario.running}))

    scenario.step("each tells itself apart")
    scenario.expect("tags", ["A", "B", "C", "D", "E"], [scenario.tag(node) for node in scenario.running])

    scenario.step("what D knows of Spade")
    scenario.expect("Spade is listed", True, SPADE in scenario.ask(4, "GET", "/databases?namesOnly=true")["Databases"])
    scenario.expect("its holders", ["A", "B"], scenario.group(4, SPADE)["Member"])
    scenario.expect_rejection("a read there", lambda: scenario.get(4, SPADE, "users/1"), "D")

    scenario.step("Pitchfork on three nodes")
    scenario.create(3, PITCHFORK, 3)
    holders = scenario.group(1, PITCHFORK)["Member"]
    scenario.expect("distinct nodes", 3, len(set(holders)))
    for node in scenario.running:
        scenario.wait(
            f"node {node} shows two and three",
            lambda n=node: [len(scenario.group(n, db)["Member"]) for db in (SPADE, PITCHFORK)] == [2, 3],
        )

    scenario.step("documents in Pitchfork")
    nodes = ["ABCDE".index(tag) + 1 for tag in holders]
    scenario.put(nodes[0], PITCHFORK, "tools/1", {"Name": "fork"})
    for node in nodes:
        scenario.wait(
            f"tools/1 on node {node}", lambda n=node: scenario.field(n, PITCHFORK, "tools/1", "Name") == "fork"
        )


def lose_one_of_two_nodes(scenario: Scenario) -> None:
    """One of two nodes is lost: documents are still served, but the cluster cannot be changed."""
    form_two_node_cluster(scenario)
    subscriber = Subscriber(scenario, SPADE, "users", "from Users", mentor="B")
    scenario.wait("a subscription on B delivers", lambda: set(subscriber.seen) == {"users/1", "users/2"})
    report = Report(scenario, SPADE, "FirstName", "--collection", "Users", "--node", "B")
    scenario.wait("so does an ETL task", lambda: set(report.rows()) == {"users/1", "users/2"})

    scenario.step("A is killed")
    scenario.kill(1)
    scenario.wait("no leader is known on B", lambda: not scenario.cluster(2)["Leader"])
    scenario.expect("both nodes are listed", ["A", "B"], sorted(scenario.cluster(2)["Topology"]["AllNodes"]))

    scenario.step("B takes writes alone")
    scenario.put(2, SPADE, "users/3", user("Jim", "Poe"))
    scenario.expect("users/3 is there", "Jim", scenario.field(2, SPADE, "users/3", "FirstName"))
    response = scenario.ask(2, "POST", f"/databases/{SPADE}/queries", {"Query": "from Users where id() = 'users/3'"})
    scenario.expect("and a query finds it", ["users/3"], [result["@metadata"]["@id"] for result in response["Results"]])

    scenario.step("what needs a majority")
    changes = changes_that_need_a_majority(scenario)
    scenario.start(3)
    for what, change in changes.items():
        expected_words = () if what == "a new node" else ("majority",)
        scenario.expect_rejection(what, change, *expected_words)
    scenario.command(2, "backup", f"{scenario.url(2)}/{SPADE}", scenario.backups)
    scenario.expect("the subscription has delivered users/3", False, "users/3" in subscriber.seen)
    scenario.expect("the ETL task has written it", False, "users/3" in report.rows())

    scenario.step("A comes back")
    scenario.start(1)
    scenario.wait("there is a leader", lambda: scenario.cluster(1)["Leader"] and scenario.cluster(2)["Leader"])

    scenario.step("everything is where it should be")
    scenario.wait("users/3 is on A", lambda: scenario.field(1, SPADE, "users/3", "FirstName") == "Jim")
    scenario.wait("the subscription delivers it now", lambda: "users/3" in subscriber.seen)
    scenario.wait("the ETL task writes it now", lambda: report.rows().get("users/3") == "Jim")
    scenario.expect(
        "no database was made or deleted", [SPADE], scenario.ask(1, "GET", "/databases?namesOnly=true")["Databases"]
    )
    record = scenario.ask(1, "GET", f"/admin/databases?name={SPADE}")
    scenario.expect("no index", {}, record["Indexes"])
    scenario.expect("no rule", False, record["ConflictSolverConfig"]["ResolveToLatest"])
    scenario.expect("no connection string", {}, record["RavenConnectionStrings"])
    scenario.expect("no backup schedule", [], record["PeriodicBackups"])
    # A backup that was made without a majority must be named by its file.
    backup_file = next(scenario.backups.rglob("*.pynori-full-backup"))
    scenario.restore(2, backup_file, "Restored")
    scenario.expect(
        "the backup that B made alone has users/3", "Jim", scenario.field(2, "Restored", "users/3", "FirstName")
    )
    for what in ("an index", "a conflict rule", "a backup schedule", "an external replication", "a new database"):
        try:
            changes[what]()
            scenario.expect(f"{what} now", "done", "done")
        except Refused as refused:
            scenario.expect(f"{what} now", "done", str(refused))


def changes_that_need_a_majority(scenario: Scenario) -> dict[str, Callable[[], Any]]:
    """Return, by description, functions that each ask node 2 for a change which the cluster must agree on."""
    index = {"Indexes": [{"Name": "ByName", "Maps": ["from u in docs.Users select new { u.FirstName }"]}]}
    return {
        "a new database": lambda: scenario.create(2, "Other"),
        "a deletion": lambda: scenario.ask(
            2, "DELETE", "/admin/databases", {"DatabaseNames": [SPADE], "HardDelete": True}),
        "a new node": lambda: scenario.ask(2, "PUT", f"/admin/cluster/node?url={scenario.url(3)}"),
        "an index": lambda: scenario.ask(2, "PUT", f"/databases/{SPADE}/admin/indexes", index),
        "a conflict rule": lambda: scenario.ask(
            2, "POST", f"/admin/replication/conflicts/solver?name={SPADE}", {"ResolveToLatest": True}),
        "a backup schedule": lambda: scenario.ask(
            2, "POST", f"/databases/{SPADE}/admin/periodic-backup",
            {"FullBackupFrequency": "@daily", "LocalSettings": {"FolderPath": str(scenario.backups)}}),
        "an external replication": lambda: scenario.ask(
            2, "PUT", f"/databases/{SPADE}/admin/connection-strings",
            {"Type": "Raven", "Name": "copy", "Database": "Copy", "TopologyDiscoveryUrls": [scenario.url(1)]}),
    }  # fmt: skip
