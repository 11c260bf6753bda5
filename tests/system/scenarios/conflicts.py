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

TRIAL = "Trial"  # the database that both nodes have
KEPT = "WithRevisions"  # a second one, which keeps revisions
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


def start_pair(scenario: Scenario, db: str = TRIAL) -> None:
    """Start nodes A and B as a cluster, with a database on both."""
    scenario.start(1, 2)
    scenario.create(1, "First")
    scenario.join(1, 2)
    scenario.create(1, db, 2, ["A", "B"])
    for node in (1, 2):
        scenario.wait(
            f"{db} is on node {node}", lambda n=node: scenario.ask(n, "GET", f"/databases/{db}/stats") is not None
        )


def change_vector(scenario: Scenario, node: int, id: str, db: str = TRIAL) -> str:
    """Return the change vector of a document on a node."""
    return str((scenario.get(node, db, id) or {})["@metadata"]["@change-vector"])


def etags_by_tag(text: str) -> dict[str, int]:
    """Return the etag of each node in a change vector."""
    return {tag: int(etag) for tag, etag in re.findall(r"([A-Z]+):(\d+)-", text)}


def replicate_missed_changes(scenario: Scenario) -> None:
    """A node that was down receives only the last version of a document, unless revisions are on."""
    scenario.step("a hundred changes while B is away")
    start_pair(scenario)
    scenario.put(1, TRIAL, "users/1", {"n": 0})
    scenario.put(1, TRIAL, "users/2", {"n": 0})
    scenario.wait("both are on B", lambda: scenario.field(2, TRIAL, "users/2", "n") == 0)
    before = items_received(scenario, 2)
    scenario.kill(2)
    for number in range(1, 101):
        scenario.put(1, TRIAL, "users/1", {"n": number})
    scenario.delete(1, TRIAL, "users/2")
    scenario.attach(1, TRIAL, "users/1", "Hello")
    scenario.start(2)
    scenario.wait("B has the last change", lambda: scenario.field(2, TRIAL, "users/1", "n") == 100)
    scenario.wait("and the deletion", lambda: scenario.get(2, TRIAL, "users/2") is None)
    scenario.expect("and the attachment", "Hello", scenario.attached(2, TRIAL, "users/1"))
    scenario.expect("it received three items, not 103", 3, items_received(scenario, 2))
    scenario.expect("vectors are equal", change_vector(scenario, 1, "users/1"), change_vector(scenario, 2, "users/1"))
    scenario.expect("it had received two before", 2, before)
    replicate_missed_revisions(scenario)

    scenario.step("ten thousand writes while B is away")
    scenario.kill(2)
    start_time = time.monotonic()
    for first in range(0, 10_000, 100):
        commands = [{"Type": "PUT", "Id": f"many/{first + n}", "Document": {"n": first + n}} for n in range(100)]
        scenario.ask(1, "POST", f"/databases/{TRIAL}/bulk_docs", {"Commands": commands})
    scenario.expect(f"A took them in {time.monotonic() - start_time:.1f} s", True, time.monotonic() - start_time < 20)
    scenario.start(2)
    scenario.wait(
        "B has all", lambda: scenario.ask(2, "GET", f"/databases/{TRIAL}/stats")["CountOfDocuments"] == 10_001
    )


def replicate_missed_revisions(scenario: Scenario) -> None:
    """Continue `replicate_missed_changes` with revisions on, so that B receives every version."""
    scenario.step("the same with revisions")
    scenario.wait("the two have elected a leader again", lambda: scenario.cluster(1)["Leader"])
    scenario.create(1, KEPT, 2)
    keep_revisions(scenario, KEPT)
    scenario.wait("B knows of them", lambda: scenario.ask(2, "GET", f"/databases/{KEPT}/admin/record")["Revisions"])
    scenario.kill(2)
    for number in range(100):
        scenario.put(1, KEPT, "users/1", {"n": number})
    scenario.start(2)
    scenario.wait("B holds a hundred revisions", lambda: len(revisions(scenario, 2, KEPT, "users/1")) == 100)

    scenario.step("writes at A and B in turn, held and released at random")
    generator = random.Random(7)
    written = set()
    for number in range(20):
        node = 1 + number % 2
        other_node = 3 - node
        is_held = generator.random() < 0.5
        if is_held:
            scenario.freeze(other_node)
        written.add(scenario.put(node, KEPT, "users/2", {"n": number})["ChangeVector"])
        if is_held:
            scenario.thaw(other_node)
    scenario.wait(
        "both hold the revision of each write, and no other",
        lambda: revisions(scenario, 1, KEPT, "users/2") == revisions(scenario, 2, KEPT, "users/2") == written,
    )


def keep_revisions(scenario: Scenario, db: str) -> None:
    path = f"/databases/{db}/admin/revisions/config"
    scenario.wait("revisions are on", lambda: scenario.ask(1, "POST", path, {"Default": {}}))


def revisions(scenario: Scenario, node: int, db: str, id: str) -> set[str]:
    """Return the change vectors of a document's revisions on a node."""
    results = scenario.ask(node, "GET", f"/databases/{db}/revisions?id={id}&pageSize=1000")["Results"]
    return {revision["@metadata"]["@change-vector"] for revision in results}


def items_received(scenario: Scenario, node: int) -> int:
    """Return how many replicated items a node has stored since it was started."""
    links = scenario.ask(node, "GET", f"/databases/{TRIAL}/replication/active-connections")["IncomingConnections"]
    return sum(link["ItemsStored"] for link in links)


def compare_change_vectors(scenario: Scenario) -> None:
    """Change vectors tell newer versions from concurrent ones."""
    scenario.step("pairs of vectors are compared in both directions")
    table = [
        ("A:1", "B:2", "conflict"), ("A:3, B:1", "A:1", "newer"), ("A:3, B:1", "A:3", "newer"),
        ("A:3, B:1", "B:1", "newer"), ("A:3, B:1", "B:2", "conflict"), ("A:3, B:3, C:5", "A:1", "newer"),
        ("A:3, B:3, C:5", "B:2", "newer"), ("A:3, B:3, C:5", "A:3, B:1", "newer"), ("A:8, B:5", "A:7, B:5", "newer"),
        ("A:7, B:6", "A:7, B:5", "newer"), ("A:8, B:5", "A:7, B:6", "conflict"), ("A:8, B:5", "A:3, B:8", "conflict"),
        ("A:7, B:5", "A:7, B:5", "equal"),
    ]  # fmt: skip
    reverse_relation = {"newer": "older", "conflict": "conflict", "equal": "equal"}
    for left, right, expected in table:
        scenario.expect(
            f"{left} is to {right}", expected, compare_vectors(with_database_ids(left), with_database_ids(right))
        )
        scenario.expect(
            f"{right} is to {left}",
            reverse_relation[expected],
            compare_vectors(with_database_ids(right), with_database_ids(left)),
        )

    scenario.step("the vectors of a document on two real nodes")
    start_pair(scenario)
    seen = []
    for number in range(4):
        scenario.put(1, TRIAL, "users/1", {"n": number})
        seen.append(etags_by_tag(change_vector(scenario, 1, "users/1")))
        time.sleep(1)
    scenario.expect("A's etag grows", sorted({etags["A"] for etags in seen}), [etags["A"] for etags in seen])
    scenario.expect(f"B is named too, though nobody wrote there {seen}", True, all("B" in etags for etags in seen[2:]))
    scenario.expect("and grows", True, seen[2]["B"] < seen[3]["B"])
    for number in range(5):
        scenario.put(2, TRIAL, f"others/{number}", {"n": number})
    time.sleep(1)
    scenario.put(1, TRIAL, "users/1", {"n": 9})
    scenario.expect(
        "B has moved by as many at least",
        True,
        etags_by_tag(change_vector(scenario, 1, "users/1"))["B"] >= seen[3]["B"] + 5,
    )


def with_database_ids(vector: str) -> str:
    """Turn an abbreviation such as "A:3, B:1" into a valid change vector."""
    return ", ".join(f"{entry}-{IDS[entry[0]]}" for entry in vector.split(", "))


def change_separately(scenario: Scenario, db: str, change_a: Any, change_b: Any) -> None:
    """Call `change_a` while node B is down, and `change_b` while A is down. Then both run, and replicate."""
    scenario.kill(2)
    change_a()
    scenario.kill(1)
    scenario.start(2)
    change_b()
    scenario.start(1)


def put_user(scenario: Scenario, node: int, name: str, db: str = TRIAL) -> None:
    """Store the document users/1 with this name."""
    scenario.put(node, db, "users/1", {"Name": name, "@metadata": {"@collection": "Users"}})


def conflict_count(scenario: Scenario, node: int, db: str = TRIAL) -> int:
    return int(scenario.ask(node, "GET", f"/databases/{db}/replication/conflicts")["TotalResults"])


def load_error(scenario: Scenario, node: int, id: str, db: str = TRIAL) -> str:
    """Return the status and type of the error with which loading a document fails."""
    try:
        return f"a document: {scenario.get(node, db, id)}"
    except Refused as refused:
        return f"{refused.status} {refused.body.get('Type')}"


def count_users(scenario: Scenario, node: int, db: str = TRIAL) -> int:
    return int(scenario.ask(node, "GET", f"/databases/{db}/collections/stats")["Collections"].get("Users", 0))


def resolve_by_hand(scenario: Scenario) -> None:
    """Two nodes change the same document, and a user resolves the conflict."""
    scenario.step("one document on A and B")
    start_pair(scenario)
    put_user(scenario, 1, "Nobody")
    scenario.wait("it is on B", lambda: scenario.field(2, TRIAL, "users/1", "Name") == "Nobody")
    for ending in ("the conflict's page", "a plain put"):
        scenario.step("both are changed while the other is away")
        change_separately(scenario, TRIAL, lambda: put_user(scenario, 1, "John"), lambda: put_user(scenario, 2, "Doe"))

        scenario.step("they meet")
        for node in (1, 2):
            scenario.wait(f"a conflict on node {node}", lambda n=node: conflict_count(scenario, n) == 1)
            scenario.expect("Users is empty", 0, count_users(scenario, node))
            scenario.expect(
                "loading it says so",
                "409 Raven.Client.Exceptions.Documents.DocumentConflictException",
                load_error(scenario, node, "users/1"),
            )

        scenario.step("the versions")
        versions = scenario.ask(1, "GET", f"/databases/{TRIAL}/replication/conflicts?docId=users/1")["Results"]
        scenario.expect("John's and Doe's", ["John", "Doe"], [version["Doc"]["Name"] for version in versions])

        scenario.step(f"it is ended by {ending}")
        put_user(scenario, 1 if ending == "a plain put" else 2, "John Doe")
        for node in (1, 2):
            scenario.wait(f"none on node {node}", lambda n=node: conflict_count(scenario, n) == 0)
            scenario.wait("the name", lambda n=node: scenario.field(n, TRIAL, "users/1", "Name") == "John Doe")
            scenario.expect("it is in Users", 1, count_users(scenario, node))
            merged = change_vector(scenario, node, "users/1")
            for version in versions:
                scenario.expect("newer than the version", "newer", compare_vectors(merged, version["ChangeVector"]))


def resolve_by_rules(scenario: Scenario) -> None:
    """Conflicts are resolved by built-in rules and by scripts."""
    start_pair(scenario)

    scenario.step("what needs no rule")
    put_user(scenario, 1, "Nobody")
    scenario.wait("it is on B", lambda: scenario.field(2, TRIAL, "users/1", "Name") == "Nobody")
    change_separately(scenario, TRIAL, lambda: put_user(scenario, 1, "Same"), lambda: put_user(scenario, 2, "Same"))
    wait_until_resolved(
        scenario, "the same edit on both", lambda n: scenario.field(n, TRIAL, "users/1", "Name") == "Same"
    )
    change_separately(
        scenario, TRIAL, lambda: scenario.delete(1, TRIAL, "users/1"), lambda: scenario.delete(2, TRIAL, "users/1")
    )
    wait_until_resolved(scenario, "deleted on both", lambda n: scenario.get(n, TRIAL, "users/1") is None)
    put_user(scenario, 1, "Again")
    scenario.wait("it is on B", lambda: scenario.field(2, TRIAL, "users/1", "Name") == "Again")
    change_separately(
        scenario, TRIAL, lambda: scenario.delete(1, TRIAL, "users/1"), lambda: put_user(scenario, 2, "Edited")
    )
    for node in (1, 2):
        scenario.wait(
            f"delete against edit is a conflict on node {node}", lambda n=node: conflict_count(scenario, n) == 1
        )
    put_user(scenario, 1, "Over")
    wait_until_resolved(scenario, "ended by a put", lambda n: scenario.field(n, TRIAL, "users/1", "Name") == "Over")

    scenario.step("authoritative node, latest")
    for rule, winner in (({"AuthoritativeNode": "A"}, "John"), ({"ResolveToLatest": True}, "Doe")):
        scenario.ask(1, "POST", f"/admin/replication/conflicts/solver?name={TRIAL}", rule)
        change_separately(scenario, TRIAL, lambda: put_user(scenario, 1, "John"), lambda: put_user(scenario, 2, "Doe"))
        wait_until_resolved(
            scenario, f"{rule} wins", lambda n, w=winner: scenario.field(n, TRIAL, "users/1", "Name") == w
        )
    resolve_by_scripts(scenario)


def resolve_by_scripts(scenario: Scenario) -> None:
    """Continue `resolve_by_rules` with conflicts that need a script."""
    scenario.step("a script for carts")
    rule = {"ResolveByCollection": {"ShoppingCarts": {"Script": CART_SCRIPT}}}
    scenario.ask(1, "POST", f"/admin/replication/conflicts/solver?name={TRIAL}", rule)
    put_cart(scenario, 1, [])
    scenario.wait("the cart is on B", lambda: scenario.get(2, TRIAL, "carts/1") is not None)
    milk = ("products/2134-B", "Milk")
    bread = ("products/9231-C", "Bread")
    eggs = ("products/8412-B", "Eggs")
    change_separately(
        scenario,
        TRIAL,
        lambda: put_cart(scenario, 1, [(milk, 2), (bread, 1)]),
        lambda: put_cart(scenario, 2, [(milk, 1), (eggs, 2)]),
    )
    expected = {"Name": "Oren Eini", "Items": [cart_item(milk, 2), cart_item(bread, 1), cart_item(eggs, 2)]}
    wait_until_resolved(scenario, "merged", lambda n: cart_content(scenario, n) == expected)

    scenario.step("the resolution causes no further writes")
    vectors = [change_vector(scenario, node, "carts/1") for node in (1, 2)]
    scenario.expect("both vectors are equal", 1, len(set(vectors)))
    time.sleep(5)
    scenario.expect("and stay", vectors, [change_vector(scenario, node, "carts/1") for node in (1, 2)])

    scenario.step("others keep their own rule; a script that fails leaves the conflict")
    change_separately(scenario, TRIAL, lambda: put_user(scenario, 1, "John"), lambda: put_user(scenario, 2, "Doe"))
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
    wait_until_resolved(scenario, "resolved", lambda n: scenario.field(n, TRIAL, "users/1", "Name") == "John")


def wait_until_resolved(scenario: Scenario, what: str, holds: Any) -> None:
    """Wait until both nodes have all writes and no conflict, and `holds(node)` is true for both."""
    scenario.wait("both know the same", lambda: database_etags(scenario, 1) == database_etags(scenario, 2))
    for node in (1, 2):
        scenario.wait(f"{what}, on node {node}", lambda n=node: holds(n) and conflict_count(scenario, n) == 0)


def database_etags(scenario: Scenario, node: int) -> dict[str, int]:
    """Return, by tag, the etag up to which a node has the writes of each node."""
    return etags_by_tag(scenario.ask(node, "GET", f"/databases/{TRIAL}/stats")["DatabaseChangeVector"])


def cart_item(product: tuple[str, str], quantity: int) -> dict[str, Any]:
    """Return an item of a shopping cart. A product is a pair of its id and its name."""
    return {"ProductId": product[0], "Quantity": quantity, "Name": product[1]}


def put_cart(scenario: Scenario, node: int, lines: list[tuple[tuple[str, str], int]]) -> None:
    """Store the document carts/1 with these pairs of a product and a quantity."""
    items = [cart_item(product, quantity) for product, quantity in lines]
    metadata = {"@collection": "ShoppingCarts"}
    scenario.put(node, TRIAL, "carts/1", {"Name": "Oren Eini", "Items": items, "@metadata": metadata})


def cart_content(scenario: Scenario, node: int) -> dict[str, Any]:
    """Return the document carts/1 on a node, without its metadata."""
    return {key: value for key, value in (scenario.get(node, TRIAL, "carts/1") or {}).items() if key != "@metadata"}
