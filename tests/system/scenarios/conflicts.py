"""Scenarios of two nodes that replicate a database to each other.

`missed-changes` and `change-vectors` show what replication sends and how it orders versions. `manual-resolution` and
`automatic-resolution` create conflicts and resolve them.
"""

from __future__ import annotations

import random
import re
import time
from typing import Any

from pynori_core.documents import compare_vectors

from tests.system.scenarios.scenario import Refused, Scenario

TRIAL = "ChangeVectorTrailRun"
KEPT = "WithRevisions"
IDS = {tag: tag * 21 + "A" for tag in "ABC"}  # database ids of invented vectors

CART_SCRIPT = """var final = docs[0];

for(var i = 1; i < docs.length; i++)
{
	var currentCart = docs[i];
	for(var j = 0; j < currentCart.Items.length; j++)
	{
		var item = currentCart.Items[j];
		var match = final.Items.find(function(i){
			return i.ProductId == item.ProductId;
		});
		if(!match)
		{
			// not in cart, add
			final.Items.push(item);
		}
		else
		{
			match.Quantity = Math.max(
				item.Quantity,
				match.Quantity);
		}
	}
}

return final;"""


def pair(scenario: Scenario, db: str = TRIAL) -> None:
    """Nodes A and B with a database on both."""
    scenario.start(1, 2)
    scenario.create(1, "First")
    scenario.join(1, 2)
    scenario.create(1, db, 2, ["A", "B"])
    for node in (1, 2):
        scenario.wait(
            f"{db} is on node {node}", lambda n=node: scenario.ask(n, "GET", f"/databases/{db}/stats") is not None
        )


def vector(scenario: Scenario, node: int, id: str, db: str = TRIAL) -> str:
    return str((scenario.get(node, db, id) or {})["@metadata"]["@change-vector"])


def entries(text: str) -> dict[str, int]:
    return {tag: int(etag) for tag, etag in re.findall(r"([A-Z]+):(\d+)-", text)}


def replicate_missed_changes(scenario: Scenario) -> None:
    """A node that was down receives only the last version of a document, unless revisions are on."""
    scenario.step("a hundred changes while B is away")
    pair(scenario)
    scenario.put(1, TRIAL, "users/1", {"n": 0})
    scenario.put(1, TRIAL, "users/2", {"n": 0})
    scenario.wait("both are on B", lambda: scenario.field(2, TRIAL, "users/2", "n") == 0)
    before = incoming(scenario, 2)
    scenario.kill(2)
    for number in range(1, 101):
        scenario.put(1, TRIAL, "users/1", {"n": number})
    scenario.delete(1, TRIAL, "users/2")
    scenario.attach(1, TRIAL, "users/1", "Hello")
    scenario.start(2)
    scenario.wait("B has the last change", lambda: scenario.field(2, TRIAL, "users/1", "n") == 100)
    scenario.wait("and the deletion", lambda: scenario.get(2, TRIAL, "users/2") is None)
    scenario.expect("and the attachment", "Hello", scenario.attached(2, TRIAL, "users/1"))
    scenario.expect("it received three items, not 103", 3, incoming(scenario, 2))
    scenario.expect("vectors are equal", vector(scenario, 1, "users/1"), vector(scenario, 2, "users/1"))
    scenario.expect("it had received two before", 2, before)
    replicate_missed_revisions(scenario)
    scenario.step("ten thousand writes while B is away")
    scenario.kill(2)
    begun = time.monotonic()
    for first in range(0, 10_000, 100):
        commands = [{"Type": "PUT", "Id": f"many/{first + n}", "Document": {"n": first + n}} for n in range(100)]
        scenario.ask(1, "POST", f"/databases/{TRIAL}/bulk_docs", {"Commands": commands})
    scenario.expect(f"A took them in {time.monotonic() - begun:.1f} s", True, time.monotonic() - begun < 20)
    scenario.start(2)
    scenario.wait(
        "B has all", lambda: scenario.ask(2, "GET", f"/databases/{TRIAL}/stats")["CountOfDocuments"] == 10_001
    )


def replicate_missed_revisions(scenario: Scenario) -> None:
    scenario.step("the same with revisions")
    scenario.create(1, KEPT, 2)
    keep_revisions(scenario, KEPT)
    scenario.wait("B knows of them", lambda: scenario.ask(2, "GET", f"/databases/{KEPT}/admin/record")["Revisions"])
    scenario.kill(2)
    for number in range(100):
        scenario.put(1, KEPT, "users/1", {"n": number})
    scenario.start(2)
    scenario.wait("B holds a hundred revisions", lambda: len(revisions(scenario, 2, KEPT, "users/1")) == 100)
    scenario.step("writes at A and B in turn, held and released at random")
    chance, written = random.Random(7), set()
    for number in range(20):
        node, is_held = 1 + number % 2, chance.random() < 0.5
        if is_held:
            scenario.freeze(3 - node)
        written.add(scenario.put(node, KEPT, "users/2", {"n": number})["ChangeVector"])
        if is_held:
            scenario.thaw(3 - node)
    scenario.wait(
        "both hold the revision of each write, and no other",
        lambda: revisions(scenario, 1, KEPT, "users/2") == revisions(scenario, 2, KEPT, "users/2") == written,
    )


def keep_revisions(scenario: Scenario, db: str) -> None:
    path = f"/databases/{db}/admin/revisions/config"
    scenario.wait("revisions are on", lambda: scenario.ask(1, "POST", path, {"Default": {}}))


def revisions(scenario: Scenario, node: int, db: str, id: str) -> set[str]:
    """Their change vectors."""
    found = scenario.ask(node, "GET", f"/databases/{db}/revisions?id={id}&pageSize=1000")["Results"]
    return {each["@metadata"]["@change-vector"] for each in found}


def incoming(scenario: Scenario, node: int) -> int:
    """Items that a node has stored from its links since it runs."""
    links = scenario.ask(node, "GET", f"/databases/{TRIAL}/replication/active-connections")["IncomingConnections"]
    return sum(link["ItemsStored"] for link in links)


def compare_change_vectors(scenario: Scenario) -> None:
    """Change vectors tell newer versions from concurrent ones."""
    scenario.step("the table")
    table = [
        ("A:1", "B:2", "conflict"), ("A:3, B:1", "A:1", "newer"), ("A:3, B:1", "A:3", "newer"),
        ("A:3, B:1", "B:1", "newer"), ("A:3, B:1", "B:2", "conflict"), ("A:3, B:3, C:5", "A:1", "newer"),
        ("A:3, B:3, C:5", "B:2", "newer"), ("A:3, B:3, C:5", "A:3, B:1", "newer"), ("A:8, B:5", "A:7, B:5", "newer"),
        ("A:7, B:6", "A:7, B:5", "newer"), ("A:8, B:5", "A:7, B:6", "conflict"), ("A:8, B:5", "A:3, B:8", "conflict"),
        ("A:7, B:5", "A:7, B:5", "equal"),
    ]  # fmt: skip
    turned = {"newer": "older", "conflict": "conflict", "equal": "equal"}
    for left, right, expected in table:
        scenario.expect(f"{left} is to {right}", expected, compare_vectors(full(left), full(right)))
        scenario.expect(f"{right} is to {left}", turned[expected], compare_vectors(full(right), full(left)))
    scenario.step("trial run")
    pair(scenario)
    seen = []
    for number in range(4):
        scenario.put(1, TRIAL, "users/1", {"n": number})
        seen.append(entries(vector(scenario, 1, "users/1")))
        time.sleep(1)
    scenario.expect("A's etag grows", sorted({each["A"] for each in seen}), [each["A"] for each in seen])
    scenario.expect(f"B is named too, though nobody wrote there {seen}", True, all("B" in each for each in seen[2:]))
    scenario.expect("and grows", True, seen[2]["B"] < seen[3]["B"])
    for number in range(5):
        scenario.put(2, TRIAL, f"others/{number}", {"n": number})
    time.sleep(1)
    scenario.put(1, TRIAL, "users/1", {"n": 9})
    scenario.expect(
        "B has moved by as many at least", True, entries(vector(scenario, 1, "users/1"))["B"] >= seen[3]["B"] + 5
    )


def full(vector: str) -> str:
    return ", ".join(f"{each}-{IDS[each[0]]}" for each in vector.split(", "))


def split(scenario: Scenario, db: str, change_a: Any, change_b: Any) -> None:
    """Change something on each node while the other one is down, then start both."""
    scenario.kill(2)
    change_a()
    scenario.kill(1)
    scenario.start(2)
    change_b()
    scenario.start(1)


def named(scenario: Scenario, node: int, name: str, db: str = TRIAL) -> None:
    scenario.put(node, db, "users/1", {"Name": name, "@metadata": {"@collection": "Users"}})


def conflict_count(scenario: Scenario, node: int, db: str = TRIAL) -> int:
    return int(scenario.ask(node, "GET", f"/databases/{db}/replication/conflicts")["TotalResults"])


def refusal(scenario: Scenario, node: int, id: str, db: str = TRIAL) -> str:
    try:
        return f"a document: {scenario.get(node, db, id)}"
    except Refused as refused:
        return f"{refused.status} {refused.body.get('Type')}"


def in_users(scenario: Scenario, node: int, db: str = TRIAL) -> int:
    return int(scenario.ask(node, "GET", f"/databases/{db}/collections/stats")["Collections"].get("Users", 0))


def resolve_by_hand(scenario: Scenario) -> None:
    """Two nodes change the same document, and a user resolves the conflict."""
    scenario.step("one document on A and B")
    pair(scenario)
    named(scenario, 1, "Nobody")
    scenario.wait("it is on B", lambda: scenario.field(2, TRIAL, "users/1", "Name") == "Nobody")
    for ending in ("the conflict's page", "a plain put"):
        scenario.step("both are changed while the other is away")
        split(scenario, TRIAL, lambda: named(scenario, 1, "John"), lambda: named(scenario, 2, "Doe"))
        scenario.step("they meet")
        for node in (1, 2):
            scenario.wait(f"a conflict on node {node}", lambda n=node: conflict_count(scenario, n) == 1)
            scenario.expect("Users is empty", 0, in_users(scenario, node))
            scenario.expect("loading it says so", "409 Raven.Client.Exceptions.Documents.DocumentConflictException",
                      refusal(scenario, node, "users/1"))  # fmt: skip
        scenario.step("the versions")
        versions = scenario.ask(1, "GET", f"/databases/{TRIAL}/replication/conflicts?docId=users/1")["Results"]
        scenario.expect("John's and Doe's", ["John", "Doe"], [each["Doc"]["Name"] for each in versions])
        scenario.step(f"it is ended by {ending}")
        named(scenario, 1 if ending == "a plain put" else 2, "John Doe")
        for node in (1, 2):
            scenario.wait(f"none on node {node}", lambda n=node: conflict_count(scenario, n) == 0)
            scenario.wait("the name", lambda n=node: scenario.field(n, TRIAL, "users/1", "Name") == "John Doe")
            scenario.expect("it is in Users", 1, in_users(scenario, node))
            merged = vector(scenario, node, "users/1")
            for each in versions:
                scenario.expect("newer than the version", "newer", compare_vectors(merged, each["ChangeVector"]))


def resolve_by_rules(scenario: Scenario) -> None:
    """Conflicts are resolved by built-in rules and by scripts."""
    pair(scenario)
    scenario.step("what needs no rule")
    named(scenario, 1, "Nobody")
    scenario.wait("it is on B", lambda: scenario.field(2, TRIAL, "users/1", "Name") == "Nobody")
    split(scenario, TRIAL, lambda: named(scenario, 1, "Same"), lambda: named(scenario, 2, "Same"))
    settled(scenario, "the same edit on both", lambda n: scenario.field(n, TRIAL, "users/1", "Name") == "Same")
    split(scenario, TRIAL, lambda: scenario.delete(1, TRIAL, "users/1"), lambda: scenario.delete(2, TRIAL, "users/1"))
    settled(scenario, "deleted on both", lambda n: scenario.get(n, TRIAL, "users/1") is None)
    named(scenario, 1, "Again")
    scenario.wait("it is on B", lambda: scenario.field(2, TRIAL, "users/1", "Name") == "Again")
    split(scenario, TRIAL, lambda: scenario.delete(1, TRIAL, "users/1"), lambda: named(scenario, 2, "Edited"))
    for node in (1, 2):
        scenario.wait(
            f"delete against edit is a conflict on node {node}", lambda n=node: conflict_count(scenario, n) == 1
        )
    named(scenario, 1, "Over")
    settled(scenario, "ended by a put", lambda n: scenario.field(n, TRIAL, "users/1", "Name") == "Over")
    scenario.step("authoritative node, latest")
    for rule, winner in (({"AuthoritativeNode": "A"}, "John"), ({"ResolveToLatest": True}, "Doe")):
        scenario.ask(1, "POST", f"/admin/replication/conflicts/solver?name={TRIAL}", rule)
        split(scenario, TRIAL, lambda: named(scenario, 1, "John"), lambda: named(scenario, 2, "Doe"))
        settled(scenario, f"{rule} wins", lambda n, w=winner: scenario.field(n, TRIAL, "users/1", "Name") == w)
    resolve_by_scripts(scenario)


def resolve_by_scripts(scenario: Scenario) -> None:
    """Continue `resolve_by_rules` with conflicts that need a script."""
    scenario.step("a script for carts")
    rule = {"ResolveByCollection": {"ShoppingCarts": {"Script": CART_SCRIPT}}}
    scenario.ask(1, "POST", f"/admin/replication/conflicts/solver?name={TRIAL}", rule)
    cart(scenario, 1, [])
    scenario.wait("the cart is on B", lambda: scenario.get(2, TRIAL, "carts/1") is not None)
    milk, bread, eggs = (("products/2134-B", "Milk"), ("products/9231-C", "Bread"), ("products/8412-B", "Eggs"))
    split(
        scenario,
        TRIAL,
        lambda: cart(scenario, 1, [(milk, 2), (bread, 1)]),
        lambda: cart(scenario, 2, [(milk, 1), (eggs, 2)]),
    )
    expected = {"Name": "Oren Eini", "Items": [line(milk, 2), line(bread, 1), line(eggs, 2)]}
    settled(scenario, "merged", lambda n: content(scenario, n) == expected)
    scenario.step("nothing goes on behind it")
    vectors = [vector(scenario, node, "carts/1") for node in (1, 2)]
    scenario.expect("both vectors are equal", 1, len(set(vectors)))
    time.sleep(5)
    scenario.expect("and stay", vectors, [vector(scenario, node, "carts/1") for node in (1, 2)])
    scenario.step("others keep their own rule; a script that fails leaves the conflict")
    split(scenario, TRIAL, lambda: named(scenario, 1, "John"), lambda: named(scenario, 2, "Doe"))
    scenario.wait("a conflict of Users stays", lambda: conflict_count(scenario, 1) == 1)
    failing = {"ResolveByCollection": {"Users": {"Script": "throw 'no';"}}}
    scenario.ask(1, "POST", f"/admin/replication/conflicts/solver?name={TRIAL}", failing)
    time.sleep(1)
    scenario.expect("it stays", 1, conflict_count(scenario, 1))
    failures = scenario.ask(1, "GET", f"/databases/{TRIAL}/replication/conflicts/solver")["Failures"]
    scenario.expect("and why is told", True, "no" in str(failures.get("users")))
    scenario.step("a script that comes later resolves it")
    good = {"ResolveByCollection": {"Users": {"Script": "return docs[0];"}}}
    scenario.ask(1, "POST", f"/admin/replication/conflicts/solver?name={TRIAL}", good)
    settled(scenario, "resolved", lambda n: scenario.field(n, TRIAL, "users/1", "Name") == "John")


def settled(scenario: Scenario, what: str, holds: Any) -> None:
    """Wait until both nodes know the same, and `holds` is true on both."""
    scenario.wait("both know the same", lambda: known(scenario, 1) == known(scenario, 2))
    for node in (1, 2):
        scenario.wait(f"{what}, on node {node}", lambda n=node: holds(n) and conflict_count(scenario, n) == 0)


def known(scenario: Scenario, node: int) -> dict[str, int]:
    return entries(scenario.ask(node, "GET", f"/databases/{TRIAL}/stats")["DatabaseChangeVector"])


def line(product: tuple[str, str], quantity: int) -> dict[str, Any]:
    return {"ProductId": product[0], "Quantity": quantity, "Name": product[1]}


def cart(scenario: Scenario, node: int, lines: list[tuple[tuple[str, str], int]]) -> None:
    items = [line(*each) for each in lines]
    metadata = {"@collection": "ShoppingCarts"}
    scenario.put(node, TRIAL, "carts/1", {"Name": "Oren Eini", "Items": items, "@metadata": metadata})


def content(scenario: Scenario, node: int) -> dict[str, Any]:
    return {key: value for key, value in (scenario.get(node, TRIAL, "carts/1") or {}).items() if key != "@metadata"}
