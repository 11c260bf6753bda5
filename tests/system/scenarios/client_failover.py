"""Scenarios of an official client and a database group: `client-failover`, `write-assurance` and `read-balancing`."""

from __future__ import annotations

import threading
import time
import urllib.request
from datetime import timedelta

from ravendb import DocumentStore
from ravendb.exceptions.exceptions import AllTopologyNodesDownException

from tests.system.scenarios.clients import CSHARP, Client, dotnet_client, node_client
from tests.system.scenarios.scenario import Scenario


class Chore:
    """A task of the to-do list."""

    def __init__(self, Title: str = "", Due: str = "") -> None:
        self.Title = Title
        self.Due = Due


def store_of(scenario: Scenario, db: str, *nodes: int) -> DocumentStore:
    """Return a store of the official Python client that is given the URLs of these nodes."""
    store = DocumentStore([scenario.url(node) for node in nodes], db)
    store.initialize()
    return store


def save(store: DocumentStore, id: str, title: str) -> None:
    with store.open_session() as session:
        session.store(Chore(title), id)
        session.save_changes()


def title(store: DocumentStore, id: str) -> str | None:
    with store.open_session() as session:
        chore = session.load(id, Chore)
        return None if chore is None else chore.Title


def requests_served(scenario: Scenario, node: int, operation: str) -> int:
    """Return how many requests of one kind a node has served, according to its metrics."""
    with urllib.request.urlopen(scenario.url(node) + "/metrics", timeout=10) as response:
        metrics = response.read().decode()
    for line in metrics.splitlines():
        if line.startswith(f'kv_requests_total{{operation="{operation}"}}'):
            return int(float(line.split()[1]))
    return 0


def written_at(scenario: Scenario, node: int) -> int:
    """Return how many saves a node has served."""
    return requests_served(scenario, node, "batch")


def kill_the_preferred_node(scenario: Scenario) -> None:
    """An official client keeps working when its preferred node is killed."""
    scenario.step("a group on B, A, and a store that knows all nodes")
    scenario.start(1, 2, 3, 4, 5)
    scenario.create(1, "First")
    scenario.join(1, 2, 3, 4, 5)
    scenario.create(1, "Spade", 2, ["B", "A"])
    store = DocumentStore([scenario.url(2), "http://127.0.0.9:1", *(scenario.url(n) for n in (1, 2, 3, 4, 5))], "Spade")
    store.initialize()
    save(store, "chores/1", "Buy milk")
    scenario.expect(
        "its topology", ["B", "A"], [node.cluster_tag for node in store.get_request_executor().topology_nodes]
    )

    scenario.step("a store that knows E alone")
    other = store_of(scenario, "Spade", 5)
    before = written_at(scenario, 5)
    save(other, "chores/2", "Buy bread")
    scenario.expect("E got no document", before, written_at(scenario, 5))

    scenario.step("a hundred saves")
    client = node_client([scenario.url(number) for number in (1, 2, 3, 4, 5)], "Spade")
    client.save("chores/0", "n0")
    before_on_b = written_at(scenario, 2)
    before_on_a = written_at(scenario, 1)
    for number in range(100):
        client.save(f"chores/{number}", f"n{number}")
    scenario.expect(
        "all went to B", (100, 0), (written_at(scenario, 2) - before_on_b, written_at(scenario, 1) - before_on_a)
    )
    client.close()
    scenario.kill(1)
    save(store, "chores/without-a", "yes")
    scenario.expect("the client sees nothing of A's end", "yes", title(store, "chores/without-a"))
    scenario.start(1)
    store_of_three = kill_during_saves(scenario)
    other.close()
    store.close()

    scenario.step("everything is killed")
    scenario.kill(1, 2, 3, 4, 5)
    try:
        save(store_of_three, "chores/lost", "no")
        seen = "it was saved"
    except AllTopologyNodesDownException as error:
        seen = str(error)
    except Exception as error:
        seen = repr(error)
    scenario.expect("one error names all nodes", [], [node for node in (1, 2, 3) if scenario.url(node) not in seen])
    scenario.start(1, 2, 3, 4, 5)
    scenario.wait("the same store works again", lambda: can_save_and_load(store_of_three))
    store_of_three.close()
    restart_under_dotnet_client(scenario)


def restart_under_dotnet_client(scenario: Scenario) -> None:
    """Restart the only node of a database while the .NET client uses it.

    The database is on node A, because some runners of C# programs let them reach only 127.0.0.1.
    """
    if not CSHARP.is_file():
        scenario.step(f"NOT CHECKED: the .NET client; {CSHARP} is absent")
        return

    scenario.step("a program in C# saves before and after its node is killed")
    scenario.create(1, "Notes", 1, ["A"])
    client = dotnet_client([scenario.url(1)], "Notes")
    client.save("chores/1", "before")
    scenario.kill(1)
    scenario.start(1)
    scenario.wait("the first save is there", lambda: scenario.field(1, "Notes", "chores/1", "Title") == "before")
    client.load("chores/1")
    client.save("chores/2", "after")
    scenario.expect("the same store works again", "after", scenario.field(1, "Notes", "chores/2", "Title"))
    client.close()


def kill_during_saves(scenario: Scenario) -> DocumentStore:
    """Kill the preferred node of a group of three while a client saves. Return that client's store."""
    scenario.step("the preferred node is killed under saves")
    scenario.create(1, "Three", 3, ["A", "B", "C"])
    store_of_three = store_of(scenario, "Three", 1, 2, 3, 4)
    save(store_of_three, "chores/0", "n0")
    failures: list[str] = []
    saved: list[str] = []
    stop = threading.Event()

    def keep_saving() -> None:
        number = 0
        while not stop.is_set():
            number += 1
            try:
                save(store_of_three, f"chores/{number}", f"n{number}")
                saved.append(f"chores/{number}")
            except Exception as error:
                failures.append(repr(error))

    writer = threading.Thread(target=keep_saving)
    writer.start()
    time.sleep(1)
    scenario.kill(1)
    scenario.wait(
        "A is in rehabilitation",
        lambda: scenario.group(2, "Three") == {"Member": ["B", "C"], "Rehab": ["A"], "Promotable": []},
    )
    time.sleep(1)
    stop.set()
    writer.join()
    scenario.expect(f"no save of {len(saved)} failed", [], failures[:3])
    scenario.expect("all nodes agree", 1, len({str(scenario.group(node, "Three")) for node in (2, 3, 4, 5)}))

    scenario.step("A comes back, five times")
    for _ in range(5):
        scenario.start(1)
        scenario.wait("A is last", lambda: scenario.group(2, "Three")["Member"] == ["B", "C", "A"], 30)
        scenario.expect("B is first", "B", scenario.group(3, "Three")["Member"][0])
        scenario.kill(1)
        scenario.wait("A is in rehabilitation", lambda: scenario.group(2, "Three")["Rehab"] == ["A"])
    scenario.start(1)
    scenario.wait("A is last", lambda: scenario.group(2, "Three")["Member"] == ["B", "C", "A"], 30)
    scenario.wait("A has every save", lambda: all(scenario.field(1, "Three", id, "Title") for id in saved), 10)
    return store_of_three


def can_save_and_load(store: DocumentStore) -> bool:
    try:
        save(store, "chores/again", "yes")
    except Exception:
        return False
    return title(store, "chores/again") == "yes"


def wait_for_replicas(scenario: Scenario) -> None:
    """A client waits until its write has reached a number of replicas."""
    scenario.step("one replica is asked for")
    scenario.start(1, 2)
    scenario.create(1, "First")
    scenario.join(1, 2)
    scenario.create(1, "Spade", 2, ["B", "A"])
    store = store_of(scenario, "Spade", 1, 2)
    save_and_wait_for_replicas(store, "chores/1", Chore("Buy milk", "tomorrow"), 1, 10)
    scenario.kill(1, 2)
    scenario.start(1, 2)
    for node in (1, 2):
        scenario.wait(
            f"the task is on node {node}", lambda n=node: scenario.field(n, "Spade", "chores/1", "Title") == "Buy milk"
        )

    scenario.step("nobody is there to confirm")
    scenario.kill(1)
    scenario.expect("the caller is told", True, "replicated to 0" in assurance_error(store, "chores/2", 1, 2))
    scenario.expect("the task is on B", "t", scenario.field(2, "Spade", "chores/2", "Title"))

    scenario.step("A comes back")
    scenario.start(1)
    scenario.wait("the task is on A", lambda: scenario.field(1, "Spade", "chores/2", "Title") == "t")

    scenario.step("more than there are")
    scenario.expect("the caller is told", True, "replicated to" in assurance_error(store, "chores/3", 2, 2))
    scenario.expect("the task is kept", "t", scenario.field(2, "Spade", "chores/3", "Title"))
    store.close()


def save_and_wait_for_replicas(store: DocumentStore, id: str, task: Chore, replicas: int, timeout_s: int) -> None:
    with store.open_session() as session:
        session.store(task, id)
        session.advanced.wait_for_replication_after_save_changes(
            lambda options: options.with_timeout(timedelta(seconds=timeout_s)).number_of_replicas(replicas)
        )
        session.save_changes()


def assurance_error(store: DocumentStore, id: str, replicas: int, timeout_s: int) -> str:
    """Save a document and wait for replicas. Return the message of the error that this is expected to raise."""
    try:
        save_and_wait_for_replicas(store, id, Chore("t"), replicas, timeout_s)
    except Exception as error:
        return str(error)
    return "it was confirmed"


def balance_reads(scenario: Scenario) -> None:
    """A client spreads its reads over the nodes of a database group."""
    scenario.step("a group of three")
    scenario.start(1, 2, 3)
    scenario.create(1, "First")
    scenario.join(1, 2, 3)
    scenario.create(1, "Spade", 3, ["A", "B", "C"])
    scenario.put(1, "Spade", "chores/1", {"Title": "t"})
    for node in (2, 3):
        scenario.wait(f"it is on node {node}", lambda n=node: scenario.field(n, "Spade", "chores/1", "Title") == "t")
    store = node_client([scenario.url(1)], "Spade")
    store.load("chores/1")
    scenario.expect("reads go to the first node", (300, 0, 0), reads_by_node(scenario, store))

    scenario.step("the server says round robin")
    scenario.ask(1, "PUT", "/admin/configuration/client", {"ReadBalanceBehavior": "RoundRobin"})
    store.load("chores/1")
    time.sleep(0.5)
    spread = reads_by_node(scenario, store)
    scenario.expect(f"each node gets a third {spread}", True, all(90 <= count <= 110 for count in spread))
    before = [written_at(scenario, node) for node in (1, 2, 3)]
    store.save("chores/2", "t")
    gained = [written_at(scenario, node) - before[node - 1] for node in (1, 2, 3)]
    scenario.expect("writes stay", [1, 0, 0], gained)
    store.close()


def reads_by_node(scenario: Scenario, store: Client) -> tuple[int, ...]:
    """Load a document 300 times, and return how many of the reads each of the three nodes has served."""
    before = {node: requests_served(scenario, node, "get") for node in (1, 2, 3)}
    store.load("chores/1", 300)
    return tuple(requests_served(scenario, node, "get") - count for node, count in before.items())
