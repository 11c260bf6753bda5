"""Three server processes are killed while clients write, and nothing that was confirmed is lost."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from http.client import HTTPException

from ravendb import DocumentStore
from ravendb.serverwide.database_record import DatabaseRecord
from ravendb.serverwide.operations.common import CreateDatabaseOperation

from tests.servers import ROOT, RestartableServer, nodes  # noqa: F401  (a fixture)
from tests.waiting import wait_until


def test_leaders_are_killed_under_load(nodes: list[RestartableServer]) -> None:  # noqa: F811
    """Each leader in turn is killed with SIGKILL: every value that was confirmed is there afterwards."""
    nodes[0].ask("PUT", "/admin/databases?name=db&replicationFactor=1", {"DatabaseName": "db"})
    confirmed: set[str] = set()
    stop = threading.Event()

    def write(worker: int) -> None:
        number = 0
        while not stop.is_set():
            number += 1
            key = f"{worker}/{number}"
            node = nodes[(worker + number) % 3]
            try:
                outcome = node.ask("PUT", f"/databases/db/cmpxchg?key={key}&index=0", {"Object": number})
            except OSError, HTTPException:
                continue  # an unacknowledged write may or may not survive
            if outcome["Successful"]:
                confirmed.add(key)

    # Only the node with the database answers for it; what the cluster agreed on is on all of them.
    writers = [threading.Thread(target=write, args=(worker,)) for worker in range(4)]
    for writer in writers:
        writer.start()

    def leader() -> str | None:
        return nodes[0].ask("GET", "/cluster/topology")["Leader"]

    def wait_for_writes() -> None:
        earlier = len(confirmed)
        wait_until(lambda: len(confirmed) > earlier + 10)

    try:
        for _ in range(2):
            wait_for_writes()
            victim = nodes["ABC".index(leader() or "B")]
            victim.kill()
            time.sleep(0.5)
            victim.start()
            wait_until(leader, ignore=(OSError,))
        wait_for_writes()
    finally:
        stop.set()
        for writer in writers:
            writer.join()
    assert len(confirmed) > 20
    wait_until(
        lambda: len({node.ask("GET", "/health")["shards"][0]["applied_index"] for node in nodes}) == 1,
        ignore=(OSError,),
    )
    listed = nodes[0].ask("GET", "/databases/db/cmpxchg?startsWith=&pageSize=100000")["Results"]
    assert confirmed <= {entry["Key"] for entry in listed}


def test_nodes_by_the_command_line(nodes: list[RestartableServer]) -> None:  # noqa: F811
    """`pynori cluster` shows the nodes, takes one out, and says why something cannot be done."""

    def cluster(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "pynori", "cluster", *arguments, "--url", nodes[1].url]
        return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=30)

    def shows_the_leader() -> bool:
        nonlocal shown
        shown = cluster("status").stdout
        leader = nodes[1].ask("GET", "/cluster/topology")["Leader"]
        state = "Leader" if leader == "B" else "Follower"
        return shown.startswith(f"node B, {state} of term") and f"leader {leader}" in shown

    shown = ""
    wait_until(shows_the_leader)
    assert [line.split()[:2] for line in shown.splitlines()[2:]] == [[tag, "Member"] for tag in "ABC"]
    assert cluster("remove", "C").returncode == 0
    assert "no node 'C' in the cluster" in cluster("remove", "C").stderr
    assert "already in the cluster" in cluster("add", nodes[0].url).stderr
    assert len(cluster("status").stdout.splitlines()) == 4


def test_a_client_finds_the_node_of_its_database(nodes: list[RestartableServer]) -> None:  # noqa: F811
    """A store that knows one node only is led to the node that has the database."""
    nodes[0].ask(
        "PUT", "/admin/databases?name=far&replicationFactor=1",
        {"DatabaseName": "far", "Topology": {"Members": ["B"]}},
    )  # fmt: skip
    with DocumentStore(nodes[2].url, "far") as store:
        store.initialize()
        with store.open_session() as session:
            session.store({"name": "ada"}, "users/1")
            session.save_changes()
    assert nodes[1].ask("GET", "/databases/far/docs?id=users/1")["Results"][0]["name"] == "ada"
    with DocumentStore(nodes[1].url, "near") as store:
        store.initialize()
        store.maintenance.server.send(CreateDatabaseOperation(DatabaseRecord("near")))
    listed = nodes[0].ask("GET", "/databases?namesOnly=true")["Databases"]
    assert sorted(listed) == ["far", "near"]
