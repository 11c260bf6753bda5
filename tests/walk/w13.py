"""W13, external replication. W15, promotion, demotion, rehabilitation."""

from __future__ import annotations

from functools import partial
from typing import Any
from urllib.parse import quote

from tests.walk.stage import Refused, Stage
from tests.walk.w09 import keep_revisions, revisions

SPADE, COPY = "Spade", "SpadeCopy"


def walk(stage: Stage) -> None:
    stage.start(1, 2, 3, 4, 5)
    stage.create(1, "First")
    stage.join(1, 2, 3, 4, 5)
    stage.create(1, COPY, 1, ["E"])
    walk_copy(stage, SPADE, [5], [5, 4])
    stage.step("7. the same with a target in a second cluster")
    stage.start(6, 7, 8)
    stage.create(6, "First")
    stage.join(6, 7, 8)
    stage.create(6, COPY, 3)
    walk_copy(stage, "Shovel", [6, 7, 8], [6, 7, 8])
    for lost, left in ((6, 7), (7, 8), (8, 6)):
        stage.kill(lost)
        stage.put(1, "Shovel", f"without/{lost}", {})
        stage.wait(f"a write arrives without node {lost}", partial(stage.get, left, COPY, f"without/{lost}"))
        stage.start(lost)


def walk_copy(stage: Stage, db: str, targets: list[int], listed: list[int]) -> None:
    """targets: the nodes that hold the copy. listed: those that the connection string names."""
    stage.step("1. a task")
    target = targets[0]
    stage.create(1, db, 3, ["A", "B", "C"])
    keep_revisions(stage, db)
    for number in range(20):
        stage.put(1, db, f"users/{number}", {"n": number})
    stage.attach(1, db, "users/3", "Hello")
    string = {"Type": "Raven", "Name": "copy", "Database": COPY, "TopologyDiscoveryUrls": list(map(stage.url, listed))}
    stage.ask(1, "PUT", f"/databases/{db}/admin/connection-strings", string)
    watcher = {"Watcher": {"ConnectionStringName": "copy", "Name": "to the copy", "Database": COPY}}
    task_id = stage.ask(1, "POST", f"/databases/{db}/admin/tasks/external-replication", watcher)["TaskId"]
    stage.step("2. everything arrives, by one member")
    stage.wait("twenty documents", lambda: documents(stage, target) == 20)
    stage.wait("an attachment", lambda: stage.attached(target, COPY, "users/3") == "Hello")
    stage.put(1, db, "users/1", {"n": "changed"})
    stage.delete(1, db, "users/2")
    stage.wait("a change", lambda: stage.field(target, COPY, "users/1", "n") == "changed")
    stage.wait("its two revisions", lambda: len(revisions(stage, target, COPY, "users/1")) == 2)
    stage.wait("a deletion", lambda: stage.get(target, COPY, "users/2") is None)
    first = responsible(stage, 1, db, task_id)
    links = [tag for node, tag in ((1, "A"), (2, "B"), (3, "C")) if external_links(stage, node, db)]
    stage.see("only the responsible node has a link", [first], links)
    stage.step("3. the responsible node is killed")
    lost = "ABC".index(first) + 1
    stage.kill(lost)
    left = next(node for node in (1, 2, 3) if node != lost)
    for number in range(100):
        stage.put(left, db, f"more/{number}", {"n": number})
    stage.wait("all hundred arrive", lambda: documents(stage, target) == 119)
    stage.wait("another is responsible", lambda: responsible(stage, left, db, task_id) not in (None, first))
    stage.start(lost)
    walk_own_rules(stage, db, left, target)
    stage.step("6. the target is away for a while")
    stage.kill(*targets)
    for number in range(50):
        stage.put(left, db, f"late/{number}", {"n": number})
    stage.start(*targets)
    stage.wait("it catches up", lambda: documents(stage, target) == 170)


def walk_own_rules(stage: Stage, db: str, source: int, target: int) -> None:
    stage.step("4. definitions stay where they are")
    sides = ((source, db), (target, COPY))
    for node, name in sides:
        index = {"Name": name, "Maps": ["from u in docs select new { u.n }"]}
        stage.ask(node, "PUT", f"/databases/{name}/admin/indexes", {"Indexes": [index]})
        rules = {"ResolveByCollection": {"Notes": {"Script": f"docs[0].by = '{name}'; return docs[0];"}}}
        stage.ask(node, "POST", f"/admin/replication/conflicts/solver?name={name}", rules)
    for node, name in sides:
        record = stage.ask(node, "GET", f"/admin/databases?name={name}")
        stage.see(f"the indexes of {name}", [name], list(record["Indexes"]))
    known = [each["Url"] for each in stage.ask(source, "GET", f"/topology?name={db}")["Nodes"]]
    stage.see("clients of the source do not hear of the target", False, stage.url(target) in known)
    stage.step("5. a clash in the copy")
    for node, name in reversed(sides):
        stage.put(node, name, "notes/1", {"n": name, "@metadata": {"@collection": "Notes"}})
    stage.wait("the copy's own script resolves it", lambda: stage.field(target, COPY, "notes/1", "by") == COPY)
    stage.see("the source keeps its version", None, stage.field(source, db, "notes/1", "by"))


def documents(stage: Stage, node: int) -> int:
    return int(stage.ask(node, "GET", f"/databases/{COPY}/stats")["CountOfDocuments"])


def responsible(stage: Stage, node: int, db: str, task_id: int) -> Any:
    return stage.ask(node, "GET", f"/databases/{db}/task?key={task_id}&type=Replication")["ResponsibleNode"]["NodeTag"]


def external_links(stage: Stage, node: int, db: str) -> int:
    found = stage.ask(node, "GET", f"/databases/{db}/replication/active-connections")["OutgoingConnections"]
    return sum(link["Type"] == "External" and link["State"] == "Connected" for link in found)


def walk_promotion(stage: Stage) -> None:
    stage.step("a. growing: 20,000 documents and an index")
    stage.start(1, 2, 3, 4, 5)
    stage.create(1, "First")
    stage.join(1, 2, 3, 4, 5)
    stage.create(1, SPADE, 2, ["A", "B"])
    index = {"Indexes": [{"Name": "ByN", "Maps": ["from u in docs select new { u.n }"]}]}
    stage.ask(1, "PUT", f"/databases/{SPADE}/admin/indexes", index)
    fill(stage, 1, "users", 20_000)
    stage.ask(1, "PUT", f"/admin/databases/node?name={SPADE}&node=C")
    roles = stage.group(1, SPADE)
    stage.see("C is not offered to clients", True, "C" not in roles["Member"])
    stage.wait("C is the last member", lambda: stage.group(1, SPADE)["Member"] == ["A", "B", "C"], 60)
    stage.see("with everything", 20_000, stage.ask(3, "GET", f"/databases/{SPADE}/stats")["CountOfDocuments"])
    stage.step("b. falling: B is frozen")
    stage.freeze(2)
    stage.wait("B is in rehabilitation", lambda: stage.group(1, SPADE) == {
        "Member": ["A", "C"], "Rehab": ["B"], "Promotable": []}, 30)  # fmt: skip
    fill(stage, 1, "more", 10_000)
    stage.thaw(2)
    stage.wait("B is last", lambda: stage.group(1, SPADE)["Member"] == ["A", "C", "B"], 60)
    stage.see("with everything", 30_000, stage.ask(2, "GET", f"/databases/{SPADE}/stats")["CountOfDocuments"])
    stage.step("c. two up, one rehab, one promotable")
    stage.create(1, "Four", 4, ["A", "B", "C", "D"])
    fill(stage, 1, "x", 100, "Four")
    stage.ask(1, "POST", "/admin/databases/dynamic-node-distribution?name=Four&enabled=false")
    stage.kill(4)
    stage.wait("D is set aside", lambda: stage.group(1, "Four")["Rehab"] == ["D"], 30)
    stage.step("e. the decisions")
    leader = "ABCDE".index(stage.cluster(1)["Leader"]) + 1
    told = str(stage.ask(leader, "GET", "/admin/cluster/observer/decisions"))
    stage.see("they name B's fall and rise", True, "Demote of node B" in told and "Promote of node B" in told)
    stage.step("e. a supervisor that is suspended")
    stage.ask(leader, "POST", "/admin/cluster/observer/suspend?value=true")
    stage.start(4)
    stage.see("D stays", ["D"], stage.group(1, "Four")["Rehab"])
    stage.ask(leader, "POST", "/admin/cluster/observer/suspend?value=false")
    stage.wait("D is a member again", lambda: "D" in stage.group(1, "Four")["Member"], 60)
    stage.step("d. a member is taken out by hand")
    try:
        stage.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": ["Four"], "HardDelete": True, "FromNodes": ["D"]})
    except Refused as refused:
        stage.see("removal", "done", str(refused))
    stage.wait("three are left", lambda: sum(map(len, stage.group(1, "Four").values())) == 3)
    stage.ask(1, "DELETE", f"/admin/cluster/node?nodeTag={quote('E')}")
    stage.wait("a removed node is passive", lambda: stage.tag(5) == "?")


def fill(stage: Stage, node: int, prefix: str, count: int, db: str = SPADE) -> None:
    for first in range(0, count, 500):
        commands = [
            {"Type": "PUT", "Id": f"{prefix}/{n}", "Document": {"n": n}} for n in range(first, min(first + 500, count))
        ]
        stage.ask(node, "POST", f"/databases/{db}/bulk_docs", {"Commands": commands})
