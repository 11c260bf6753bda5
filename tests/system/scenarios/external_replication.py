"""Scenarios in which a database gets a new copy.

In `external-replication` a task copies it into another database. In `promotion` its group gains and loses nodes.
"""

from __future__ import annotations

from functools import partial
from typing import Any
from urllib.parse import quote

from tests.system.scenarios.conflicts import keep_revisions, revisions
from tests.system.scenarios.scenario import Refused, Scenario

SPADE = "Spade"
COPY = "SpadeCopy"


def replicate_externally(scenario: Scenario) -> None:
    """A task replicates a database to another database."""
    scenario.start(1, 2, 3, 4, 5)
    scenario.create(1, "First")
    scenario.join(1, 2, 3, 4, 5)
    scenario.create(1, COPY, 1, ["E"])
    check_copy(scenario, SPADE, [5], [5, 4])

    scenario.step("the same with a target in a second cluster")
    scenario.start(6, 7, 8)
    scenario.create(6, "First")
    scenario.join(6, 7, 8)
    scenario.create(6, COPY, 3)
    check_copy(scenario, "Shovel", [6, 7, 8], [6, 7, 8])
    for lost, left in ((6, 7), (7, 8), (8, 6)):
        scenario.kill(lost)
        scenario.put(1, "Shovel", f"without/{lost}", {})
        scenario.wait(f"a write arrives without node {lost}", partial(scenario.get, left, COPY, f"without/{lost}"))
        scenario.start(lost)


def check_copy(scenario: Scenario, db: str, targets: list[int], listed: list[int]) -> None:
    """Create `db`, replicate it to the copy, and fail first the task's node and then the copy's nodes.

    `targets` are the nodes that hold the copy, and `listed` those that the connection string names.
    """
    scenario.step("a task")
    target = targets[0]
    scenario.create(1, db, 3, ["A", "B", "C"])
    keep_revisions(scenario, db)
    for number in range(20):
        scenario.put(1, db, f"users/{number}", {"n": number})
    scenario.attach(1, db, "users/3", "Hello")
    connection = {
        "Type": "Raven",
        "Name": "copy",
        "Database": COPY,
        "TopologyDiscoveryUrls": list(map(scenario.url, listed)),
    }
    scenario.ask(1, "PUT", f"/databases/{db}/admin/connection-strings", connection)
    watcher = {"Watcher": {"ConnectionStringName": "copy", "Name": "to the copy", "Database": COPY}}
    task_id = scenario.ask(1, "POST", f"/databases/{db}/admin/tasks/external-replication", watcher)["TaskId"]

    scenario.step("everything arrives, by one member")
    scenario.wait("twenty documents", lambda: documents_in_copy(scenario, target) == 20)
    scenario.wait("an attachment", lambda: scenario.attached(target, COPY, "users/3") == "Hello")
    scenario.put(1, db, "users/1", {"n": "changed"})
    scenario.delete(1, db, "users/2")
    scenario.wait("a change", lambda: scenario.field(target, COPY, "users/1", "n") == "changed")
    scenario.wait("its two revisions", lambda: len(revisions(scenario, target, COPY, "users/1")) == 2)
    scenario.wait("a deletion", lambda: scenario.get(target, COPY, "users/2") is None)
    first = responsible_tag(scenario, 1, db, task_id)
    links = [tag for node, tag in ((1, "A"), (2, "B"), (3, "C")) if external_links(scenario, node, db)]
    scenario.expect("only the responsible node has a link", [first], links)

    scenario.step("the responsible node is killed")
    lost = "ABC".index(first) + 1
    scenario.kill(lost)
    left = next(node for node in (1, 2, 3) if node != lost)
    for number in range(100):
        scenario.put(left, db, f"more/{number}", {"n": number})
    scenario.wait("all hundred arrive", lambda: documents_in_copy(scenario, target) == 119)
    scenario.wait("another is responsible", lambda: responsible_tag(scenario, left, db, task_id) not in (None, first))
    scenario.start(lost)
    check_separate_definitions(scenario, db, left, target)

    scenario.step("the target is away for a while")
    scenario.kill(*targets)
    for number in range(50):
        scenario.put(left, db, f"late/{number}", {"n": number})
    scenario.start(*targets)
    scenario.wait("it catches up", lambda: documents_in_copy(scenario, target) == 170)


def check_separate_definitions(scenario: Scenario, db: str, source: int, target: int) -> None:
    """Check that the source and the copy each keep their own indexes and conflict scripts."""
    scenario.step("definitions stay where they are")
    sides = ((source, db), (target, COPY))
    for node, name in sides:
        index = {"Name": name, "Maps": ["from u in docs select new { u.n }"]}
        scenario.ask(node, "PUT", f"/databases/{name}/admin/indexes", {"Indexes": [index]})
        rules = {"ResolveByCollection": {"Notes": {"Script": f"docs[0].by = '{name}'; return docs[0];"}}}
        scenario.ask(node, "POST", f"/admin/replication/conflicts/solver?name={name}", rules)
    for node, name in sides:
        record = scenario.ask(node, "GET", f"/admin/databases?name={name}")
        scenario.expect(f"the indexes of {name}", [name], list(record["Indexes"]))
    known_urls = [entry["Url"] for entry in scenario.ask(source, "GET", f"/topology?name={db}")["Nodes"]]
    scenario.expect("clients of the source do not hear of the target", False, scenario.url(target) in known_urls)

    scenario.step("a conflict in the copy")
    for node, name in reversed(sides):
        scenario.put(node, name, "notes/1", {"n": name, "@metadata": {"@collection": "Notes"}})
    scenario.wait("the copy's own script resolves it", lambda: scenario.field(target, COPY, "notes/1", "by") == COPY)
    scenario.expect("the source keeps its version", None, scenario.field(source, db, "notes/1", "by"))


def documents_in_copy(scenario: Scenario, node: int) -> int:
    return int(scenario.ask(node, "GET", f"/databases/{COPY}/stats")["CountOfDocuments"])


def responsible_tag(scenario: Scenario, node: int, db: str, task_id: int) -> Any:
    """Return the tag of the node that runs a replication task, as `node` reports it."""
    task = scenario.ask(node, "GET", f"/databases/{db}/task?key={task_id}&type=Replication")
    return task["ResponsibleNode"]["NodeTag"]


def external_links(scenario: Scenario, node: int, db: str) -> int:
    """Return how many connections for external replication a node has open."""
    links = scenario.ask(node, "GET", f"/databases/{db}/replication/active-connections")["OutgoingConnections"]
    return sum(link["Type"] == "External" and link["State"] == "Connected" for link in links)


def promote_and_rehabilitate(scenario: Scenario) -> None:
    """The nodes of a database group are promoted, demoted and rehabilitated."""
    scenario.step("growing: 20,000 documents and an index")
    scenario.start(1, 2, 3, 4, 5)
    scenario.create(1, "First")
    scenario.join(1, 2, 3, 4, 5)
    scenario.create(1, SPADE, 2, ["A", "B"])
    index = {"Indexes": [{"Name": "ByN", "Maps": ["from u in docs select new { u.n }"]}]}
    scenario.ask(1, "PUT", f"/databases/{SPADE}/admin/indexes", index)
    fill(scenario, 1, "users", 20_000)
    scenario.ask(1, "PUT", f"/admin/databases/node?name={SPADE}&node=C")
    roles = scenario.group(1, SPADE)
    scenario.expect("C is not offered to clients", True, "C" not in roles["Member"])
    scenario.wait("C is the last member", lambda: scenario.group(1, SPADE)["Member"] == ["A", "B", "C"], 60)
    scenario.expect("with everything", 20_000, scenario.ask(3, "GET", f"/databases/{SPADE}/stats")["CountOfDocuments"])

    scenario.step("demotion: B is frozen")
    scenario.freeze(2)
    scenario.wait(
        "B is in rehabilitation",
        lambda: scenario.group(1, SPADE) == {"Member": ["A", "C"], "Rehab": ["B"], "Promotable": []},
        30,
    )
    fill(scenario, 1, "more", 10_000)
    scenario.thaw(2)
    scenario.wait("B is last", lambda: scenario.group(1, SPADE)["Member"] == ["A", "C", "B"], 60)
    scenario.expect("with everything", 30_000, scenario.ask(2, "GET", f"/databases/{SPADE}/stats")["CountOfDocuments"])

    scenario.step("two up, one rehab, one promotable")
    scenario.create(1, "Four", 4, ["A", "B", "C", "D"])
    fill(scenario, 1, "x", 100, "Four")
    scenario.ask(1, "POST", "/admin/databases/dynamic-node-distribution?name=Four&enabled=false")
    scenario.kill(4)
    scenario.wait("D is set aside", lambda: scenario.group(1, "Four")["Rehab"] == ["D"], 30)

    scenario.step("the decisions")
    leader = "ABCDE".index(scenario.cluster(1)["Leader"]) + 1
    decisions = str(scenario.ask(leader, "GET", "/admin/cluster/observer/decisions"))
    scenario.expect(
        "they name B's demotion and promotion",
        True,
        "Demote of node B" in decisions and "Promote of node B" in decisions,
    )

    scenario.step("a supervisor that is suspended")
    scenario.ask(leader, "POST", "/admin/cluster/observer/suspend?value=true")
    scenario.start(4)
    scenario.expect("D stays", ["D"], scenario.group(1, "Four")["Rehab"])
    scenario.ask(leader, "POST", "/admin/cluster/observer/suspend?value=false")
    scenario.wait("D is a member again", lambda: "D" in scenario.group(1, "Four")["Member"], 60)

    scenario.step("a member is taken out by hand")
    try:
        scenario.ask(
            1, "DELETE", "/admin/databases", {"DatabaseNames": ["Four"], "HardDelete": True, "FromNodes": ["D"]}
        )
    except Refused as refused:
        scenario.expect("removal", "done", str(refused))
    scenario.wait("three are left", lambda: sum(map(len, scenario.group(1, "Four").values())) == 3)
    scenario.ask(1, "DELETE", f"/admin/cluster/node?nodeTag={quote('E')}")
    scenario.wait("a removed node is passive", lambda: scenario.tag(5) == "?")


def fill(scenario: Scenario, node: int, prefix: str, count: int, db: str = SPADE) -> None:
    """Store `count` documents whose ids begin with `prefix`."""
    for first in range(0, count, 500):
        commands = [
            {"Type": "PUT", "Id": f"{prefix}/{n}", "Document": {"n": n}} for n in range(first, min(first + 500, count))
        ]
        scenario.ask(node, "POST", f"/databases/{db}/bulk_docs", {"Commands": commands})
