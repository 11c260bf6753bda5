"""Each command of docs/maintenance.md has its effect on a real cluster, and is recorded in the audit log.

`follow` runs the shell examples of a section of that page. The tests of this module share one cluster.
"""

import asyncio
import json
import shutil
import threading
from functools import partial
from pathlib import Path

import pytest

from pynori import limits
from pynori.cluster.model import database_topology as groups
from pynori.indexes.worker import IndexThreads
from pynori.runtime.scheduling import turns
from pynori.runtime.scheduling.background import BY_DATABASE_ID, PRIORITIES, Background
from pynori.server.databases.relocation import plan_spread
from tests.system.recovery.pages import follow
from tests.system.recovery.test_disasters import KEYS, WAIT_S, Unseeded
from tests.system.scenarios.scenario import Refused
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def scenario():
    cluster = Unseeded("maintenance", quiet=True, founders=1)
    cluster.words[1] = (f"--Security.AuditLog.FolderPath={cluster.backups.with_name('audit')}",)
    try:
        cluster.start(1, 2, 3)
        cluster.join(1, 2, 3)
        assert cluster.form()
        cluster.create(1, "Shop", 3, ["A", "B", "C"])
        yield cluster
    finally:
        cluster.end()
    assert not cluster.failures


def is_audited(scenario, action):
    """Return whether node 1's audit log has a successful action whose name ends with `action`."""
    lines = [json.loads(line) for file in scenario.backups.with_name("audit").glob("*.*l*") for line in file.open()]
    return any(line.get("action", "").endswith(action) and line["outcome"] == "done" for line in lines)


def arrives(scenario, source, target, id, db="Shop"):
    """Store a document on the node `source`, and wait until the node `target` has it."""
    scenario.put(source, db, id, {"n": id})
    wait_until(lambda: scenario.get(target, db, id), WAIT_S, (Refused,))


def test_a_drained_node_leads_nothing_and_still_replicates(scenario, tmp_path: Path) -> None:
    scenario.put_all([1], KEYS)
    follow(scenario, tmp_path, "maintenance", "Drain a node", 0)
    wait_until(lambda: scenario.cluster(2)["Leader"] in ("B", "C") and not scenario.health(1)["leader_shards"], WAIT_S)
    arrives(scenario, 1, 2, "from-drained")
    arrives(scenario, 2, 1, "to-drained")
    assert scenario.group(1, "Shop")["Rehab"] == ["A"] and scenario.status(1, "/readyz") == 503
    assert scenario.get_all([1], KEYS) == KEYS
    follow(scenario, tmp_path, "maintenance", "Drain a node", 1)
    wait_until(lambda: "A" in scenario.group(1, "Shop")["Member"] and scenario.health(1)["leader_shards"], WAIT_S)
    assert scenario.status(1, "/readyz") == 200 and is_audited(scenario, "/drain")


def test_databases_move_to_a_new_node_and_off_it(scenario, tmp_path: Path) -> None:
    for name in ("One", "Two"):
        scenario.create(1, name, 1, ["A"])
        scenario.put(1, name, "a", {"n": name})
    scenario.start(4)
    scenario.join(1, 4)
    follow(scenario, tmp_path, "maintenance", "Spread databases onto new nodes", 0)
    held = [tag for name in ("One", "Two", "Shop") for tags in scenario.group(1, name).values() for tag in tags]
    assert len(held) == 5 and "D" in held and held.count("A") < 3
    follow(scenario, tmp_path, "maintenance", "Spread databases onto new nodes", 1)
    for name in ("One", "Two"):
        (tag,) = scenario.group(1, name)["Member"]
        assert scenario.field(" ABC".index(tag), name, "a", "n") == name
    assert sorted(scenario.group(1, "Shop")["Member"]) == ["A", "B", "C"] and is_audited(scenario, "/spread")
    scenario.stop(4)


def test_paused_replication_and_a_merge_script(scenario, tmp_path: Path) -> None:
    def states(node):
        links = scenario.ask(node, "GET", "/databases/Shop/replication/active-connections")["OutgoingConnections"]
        return {link["State"] for link in links if not link["ConnectedAt"]} if len(links) == 2 else set()

    follow(scenario, tmp_path, "maintenance", "Pause replication", 0)
    wait_until(lambda: states(1) == states(2) == {"Paused"})
    for node in (1, 2):
        scenario.put(node, "Shop", "carts/1", {"Items": [node]})
    assert scenario.field(1, "Shop", "carts/1", "Items") == [1] and scenario.health(1)["status"] == "degraded"
    follow(scenario, tmp_path, "maintenance", "Pause replication", 1)
    wait_until(lambda: scenario.ask(1, "GET", "/databases/Shop/stats")["CountOfConflicts"])
    follow(scenario, tmp_path, "maintenance", "Try a merge script")
    merged = scenario.command(1, "database", "try-merge", "Shop", tmp_path / "merge.js", "--id", "carts/1")
    assert sorted(json.loads(merged)["Items"]) == [1, 2]
    body = {"Script": "output(hasTombstone); return resolveToTombstone", "Documents": [{}], "HasTombstone": True}
    tried = scenario.ask(1, "POST", path := "/databases/Shop/admin/replication/conflicts/solver/test", body)
    assert tried == {"Result": None, "IsTombstone": True, "IsResolved": True, "Output": ["true"]}
    bare = {"Script": "return {Total: 1}", "Documents": [{"@metadata": {"@collection": "Carts"}}]}
    assert scenario.ask(1, "POST", path, bare)["Result"] == {"Total": 1, "@metadata": {"@collection": "Carts"}}
    scenario.expect_rejection(
        "a version that is not an object", lambda: scenario.ask(1, "POST", path, body | {"Documents": [1]}), "object"
    )
    assert is_audited(scenario, "/pause") and is_audited(scenario, "/solver/test")


def test_tasks_move(scenario, tmp_path: Path) -> None:
    backup = {"Name": "nightly", "FullBackupFrequency": "0 3 1 1 *", "MentorNode": "A"}
    backup["LocalSettings"] = {"FolderPath": str(scenario.backups)}
    scenario.ask(1, "POST", "/databases/Shop/admin/periodic-backup", backup)
    scenario.ask(1, "PUT", "/databases/Shop/subscriptions", {"Name": "feed", "Query": "from Orders", "MentorNode": "A"})
    follow(scenario, tmp_path, "maintenance", "Move a task")
    scenario.ask(1, "POST", "/databases/Shop/admin/tasks/move?taskName=feed&node=C")
    tasks = scenario.ask(1, "GET", "/databases/Shop/tasks")["OngoingTasks"]
    assert {task["TaskName"]: task["ResponsibleNode"]["NodeTag"] for task in tasks} == {"nightly": "B", "feed": "C"}
    assert is_audited(scenario, "/tasks/move")


def test_journals_elsewhere_survive_a_kill_and_a_compaction(scenario, tmp_path: Path) -> None:
    (disk := tmp_path / "disk").mkdir()
    folder = scenario.directory(1) / "Databases" / "Shop"
    follow(scenario, tmp_path, "maintenance", "Put journals on another disk", disk=("/mnt/journals", disk))
    scenario.put(1, "Shop", "before", {})
    operation = scenario.ask(1, "POST", "/admin/compact", {"DatabaseName": "Shop"})["OperationId"]
    wait_until(lambda: scenario.ask(1, "GET", f"/operations/state?id={operation}")["Status"] == "Completed")
    scenario.put(1, "Shop", "large", {"text": bytes(range(256)).hex() * 4_000})
    assert not list(folder.glob("journal.*")) and len(list(disk.iterdir())) == 3
    scenario.kill(1)
    copy = shutil.copytree(folder, tmp_path / "copy", symlinks=True)
    assert "belong to another folder" in scenario.command(1, "check", copy, code=1)
    scenario.start(1)
    wait_until(lambda: scenario.get(1, "Shop", "before") and scenario.get(1, "Shop", "large"), WAIT_S, (Refused,))
    scenario.put(1, "Shop", "after", {})
    before = scenario.metric(1, "pynori_checkpoints_total", database="Shop")
    follow(scenario, tmp_path, "maintenance", "Force a checkpoint")
    assert scenario.metric(1, "pynori_checkpoints_total", database="Shop") > before
    scenario.command(1, "database", "repair", "Shop", "B")
    scenario.command(1, "database", "move-journals", "Shop")
    assert not list(disk.iterdir()) and scenario.get(1, "Shop", "after")
    assert is_audited(scenario, "/journals") and is_audited(scenario, "/checkpoint")


def test_limits_are_set_beside_other_settings(scenario, tmp_path: Path) -> None:
    scenario.ask(1, "PUT", "/databases/Shop/admin/configuration/settings", {"Limits.MaxSizeInMb": 9_000})
    follow(scenario, tmp_path, "maintenance", "Priority and background I/O")
    expected = {"Limits.MaxSizeInMb": 9_000, "Limits.Priority": -1, "Limits.MaxBackgroundMbPerSecond": 20}
    assert {name: scenario.metric(1, "pynori_limit", limit=name) for name in expected} == expected
    scenario.put(1, "Shop", "teas/1", {"n": 1, "@metadata": {"@collection": "Teas"}})
    asked = {"Query": "from Teas where n = 1", "WaitForNonStaleResults": True}
    assert scenario.ask(1, "POST", "/databases/Shop/queries", asked)["Results"]


def test_background_work_pays_for_its_bytes() -> None:
    now = [0.0]
    background = Background(lambda: now[0])
    assert background.charge(10**9) == 0
    background.bytes_per_s = 1_000
    now[0] = 60_000  # idle time earns nothing
    assert background.charge(3_000) == 3_000
    now[0] += 1_000
    assert background.charge() == 2_000
    background.bytes_per_s = 2_000
    assert background.charge() == 1_000


def test_priority_orders_index_batches_and_the_turns_of_long_work(monkeypatch) -> None:
    for name, priority in PRIORITIES.items():
        monkeypatch.setitem(BY_DATABASE_ID, name, Background())
        BY_DATABASE_ID[name].priority = priority
    monkeypatch.setattr(limits, "INDEX_THREADS", 1)
    for name in ("QUERY_TURN_MS", "QUERY_NEIGHBOUR_MS"):
        monkeypatch.setattr(turns, name, 3_600_000)

    async def steps() -> None:
        threads, order = IndexThreads(), []
        batches = [("Low", "Normal"), ("Low", "High"), ("Normal", "Normal"), ("High", "Low")]  # database, index
        all_submitted = threading.Event()

        def run_batch(batch) -> None:
            all_submitted.wait()
            order.append(batch)

        runs = asyncio.gather(*(threads.run(partial(run_batch, batch), batch[1], None, batch[0]) for batch in batches))
        asyncio.get_running_loop().call_soon(all_submitted.set)
        await runs
        threads.close()
        assert order == [batches[0], *reversed(batches[1:])]

        shared = turns.Turns(2)
        shared.note("neighbour")
        taken = {name: [asyncio.create_task(shared.take(name)) for _ in range(4)] for name in PRIORITIES}
        await asyncio.sleep(0)
        assert {name: sum(e.done() for e in some) for name, some in taken.items()} == {"High": 4, "Normal": 2, "Low": 1}

    asyncio.run(steps())


def test_a_plan_keeps_databases_in_their_zones() -> None:
    zones = {"A": "x", "B": "y", "C": "z", "D": "x", "E": "y"}
    topologies = {f"db{number}": groups.new(list("ABC"), ("", ""), False) for number in range(6)}
    for emptied in ("", "B"):
        moves = plan_spread(topologies, [tag for tag in zones if tag != emptied], emptied, zones)
        assert len(moves) >= 6 and all(zones[move.source] == zones[move.target] for move in moves)


@pytest.mark.parametrize(("count", "factor", "nodes"), [(10, 1, "ABCD"), (7, 2, "ABCDE"), (40, 3, "ABCDEFG")])
def test_a_plan_balances_and_then_has_nothing_to_do(count: int, factor: int, nodes: str) -> None:
    topologies = {f"db{number}": groups.new(list(nodes[:factor]), ("", ""), False) for number in range(count)}
    for move in plan_spread(topologies, nodes):
        topologies[move.database] = groups.move(topologies[move.database], move.source, move.target)
    held = [tag for topology in topologies.values() for tag in topology.instances if tag not in topology.moves]
    assert len(held) == count * factor and max(map(held.count, nodes)) - min(map(held.count, nodes)) <= 1
    assert not plan_spread(topologies, nodes)
