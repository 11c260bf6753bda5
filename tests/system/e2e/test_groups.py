"""Database groups whose server processes are killed, frozen and started again while clients ask them."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from ravendb import DocumentStore

import pynori
from pynori.errors import NodesNotReachable, OperationFailed
from tests.servers import ROOT, RestartableServer, stop_all
from tests.waiting import wait_until

# Gossip takes up to 5 seconds to confirm a silence, and a rotation is to come before the demotion.
PERIODS = ("--rotate-after", "2", "--rehab-after", "7", "--replace-after", "100")


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[RestartableServer]]:
    """Three processes that know nothing of each other yet."""
    started = [RestartableServer(tmp_path / name, *PERIODS).start() for name in ("a", "b", "c")]
    try:
        yield started
    finally:
        for server in started:
            server.process.send_signal(signal.SIGCONT)
        codes = stop_all(started)
    assert codes == [0, 0, 0]


def command(url: str, *words: str) -> subprocess.CompletedProcess[str]:
    line = [sys.executable, "-m", "pynori", *words, "--url", url]
    return subprocess.run(line, cwd=ROOT, capture_output=True, text=True, timeout=30)


def group(node: RestartableServer, name: str) -> str:
    """Return the tags of a database's nodes as "Members/Promotables/Rehabs", such as "AC//B"."""
    topology: dict[str, Any] = node.ask("GET", f"/admin/databases?name={name}")["Topology"]
    return "/".join("".join(topology[field]) for field in ("Members", "Promotables", "Rehabs"))


def test_from_one_node_to_a_group(nodes: list[RestartableServer]) -> None:
    """Passive nodes become a cluster, a database a group; a frozen member is set aside and comes back as the last."""
    first, second, third = nodes
    assert [node.ask("GET", "/cluster/topology")["NodeTag"] for node in nodes] == ["?", "?", "?"]
    assert first.ask("GET", "/health")["status"] == "passive"
    assert command(first.url, "database", "create", "Spade").returncode == 0
    assert first.ask("GET", "/cluster/topology")["NodeTag"] == "A" and group(first, "Spade") == "A//"
    for joining in (second, third):
        assert command(first.url, "cluster", "add", joining.url).returncode == 0
    wait_until(lambda: len(third.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 3, ignore=(OSError,))
    assert "offline (not on this node)" in command(second.url, "database", "list").stdout
    assert "quorum 2 of 3 members: 1 of them may fail" in command(second.url, "cluster", "status").stdout
    for tag in ("B", "C"):
        assert command(second.url, "database", "add-node", "Spade", tag).returncode == 0
    wait_until(lambda: group(third, "Spade") in ("ABC//", "ACB//"), ignore=(OSError,))
    assert command(third.url, "database", "reorder", "Spade", "B", "A", "C").returncode == 0
    wait_until(lambda: group(first, "Spade") == "BAC//", ignore=(OSError,))
    with DocumentStore(third.url, "Spade") as store:
        store.initialize()
        with store.open_session() as session:
            session.store({"name": "ada"}, "users/1")
            session.save_changes()
    second.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: group(third, "Spade") == group(first, "Spade") == "AC//B", 20, ignore=(OSError,))
    with DocumentStore(
        third.url, "Spade"
    ) as store:  # The first would wait for its preferred node without a time limit.
        store.initialize()
        with store.open_session() as session:
            session.store({"name": "bob"}, "users/2")
            session.save_changes()
    assert first.ask("GET", "/databases/Spade/docs?id=users/2")["Results"][0]["name"] == "bob"
    decisions = command(third.url, "cluster", "decisions").stdout
    assert "Rotate of node B" in decisions and "Demote of node B: its node has not responded for" in decisions
    status = first.ask("GET", "/topology?name=Spade")["Nodes"]
    assert [(entry["ClusterTag"], entry["ServerRole"]) for entry in status] == [
        ("A", "Member"), ("C", "Member"), ("B", "Rehab"),
    ]  # fmt: skip
    second.process.send_signal(signal.SIGCONT)
    wait_until(lambda: group(second, "Spade") == "ACB//", ignore=(OSError,))


def test_a_database_outlives_its_nodes(nodes: list[RestartableServer]) -> None:
    """The leader and preferred node is killed: its group is reordered; back on another port it is found again."""
    first, second, third = nodes
    for joining in nodes[1:]:
        first.ask("PUT", f"/admin/cluster/node?url={joining.url}")
    wait_until(lambda: len(third.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 3, ignore=(OSError,))
    first.ask("PUT", "/admin/databases?name=db", {"DatabaseName": "db", "Topology": {"Members": ["A", "B", "C"]}})
    first.kill()
    wait_until(lambda: group(second, "db") == "BC//A", 20, ignore=(OSError,))
    wait_until(lambda: "not reached for" in command(second.url, "cluster", "status").stdout)
    old = first.url
    first.url = "http://127.0.0.1:0"
    first.start()
    assert first.url != old
    wait_until(
        lambda: second.ask("GET", "/cluster/topology")["Topology"]["AllNodes"]["A"] == first.url, ignore=(OSError,)
    )
    wait_until(lambda: group(first, "db") in ("BCA//", "BC//A"), ignore=(OSError,))
    assert command(third.url, "cluster", "remove", "A").returncode == 0
    wait_until(lambda: first.ask("GET", "/cluster/topology")["CurrentState"] == "Passive", ignore=(OSError,))
    assert first.ask("GET", "/databases?namesOnly=true")["Databases"] == [] and group(third, "db") == "BC//"
    assert (first.directory / "Databases" / "db").exists()


def test_a_program_with_the_address_of_a_removed_node_founds_no_second_cluster(nodes: list[RestartableServer]) -> None:
    """The node sends it on to its next address, also after a restart, until an operator makes it a new server."""
    first, second, third = nodes
    for joining in (second, third):
        first.ask("PUT", f"/admin/cluster/node?url={joining.url}")
    wait_until(lambda: len(third.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 3, ignore=(OSError,))
    with pynori.open(f"{first.url}/db", topology_cache=False) as db:
        db.put("x/1", {"v": "old"})
    assert command(second.url, "cluster", "remove", "A").returncode == 0
    wait_until(lambda: first.ask("GET", "/health")["status"] == "passive", ignore=(OSError,))
    for name in ("db", "created"):
        with pytest.raises(NodesNotReachable, match=r"was removed from its cluster.*resume-voting"):
            pynori.open(f"{first.url}/{name}", topology_cache=False)
        assert "was removed from its cluster" in command(first.url, "database", "create", name).stderr
        with pynori.open(f"{first.url},{second.url}/{name}", topology_cache=False) as db:
            db.put("x/1", {"v": "new"})
        assert third.ask("GET", f"/databases/{name}/docs?id=x/1")["Results"][0]["v"] == "new"
        first.kill()
        first.start()
    assert "was removed from its cluster" in str(first.ask("GET", "/health")["hints"])

    assert "is a new server now" in command(first.url, "cluster", "resume-voting").stderr
    with pynori.open(f"{first.url}/created", topology_cache=False) as db:
        assert db.get("x/1") is None
    assert "taken over" not in command(first.url, "database", "create", "db").stderr
    with pynori.open(f"{first.url}/db", topology_cache=False) as db:
        assert db.get("x/1") is None
        db.put("x/1", {"v": "kept"})
    assert len(list((first.directory / "Databases").glob("db.*.old"))) == 1

    assert command(first.url, "database", "delete", "db", "--yes", "--keep-files").returncode == 0
    with pytest.raises(OperationFailed, match=r"has left its files on node A.*database create db"):
        pynori.open(f"{first.url}/db", topology_cache=False)
    (rows := first.directory.with_name("rows.jsonl")).write_text('{"v": 1}\n')
    refusal = command(first.url, "import", str(rows), "--database", "db", "--collection", "Xs", "--create")
    assert refusal.returncode and "has left its files on node A" in refusal.stderr
    assert "has taken over the files on node A" in command(first.url, "database", "create", "db").stderr
    with pynori.open(f"{first.url}/db", topology_cache=False) as db:
        assert db.get("x/1")["v"] == "kept"
