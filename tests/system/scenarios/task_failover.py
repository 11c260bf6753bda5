"""Scenarios of ongoing tasks.

In `task-failover` the tasks of a failed node move to another. `backup-checklist` follows what the production checklist
says about backups.
"""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from functools import partial
from itertools import pairwise
from typing import Any

from pynori.backup import names
from pynori.backup.destinations import Folder
from tests.system.scenarios.reports import Report
from tests.system.scenarios.scenario import Scenario
from tests.system.scenarios.subscribers import Subscriber

SPADE = "Spade"
MINUTE_S = 10  # the interval between backups, which stands for a minute of a real schedule


def fail_over_tasks(scenario: Scenario) -> None:
    """Backups, replication, ETL and subscriptions move to another node when theirs fails."""
    scenario.step("a group of three with a backup, a replica, a delayed replica, ETL and two subscriptions")
    scenario.start(1, 2, 3)
    scenario.create(1, "First")
    scenario.join(1, 2, 3)
    scenario.create(1, SPADE, 3)
    scenario.put(1, SPADE, "users/1", {"minute": 0})
    scenario.command(1, "backup", "schedule", SPADE, scenario.backups, "--incremental", f"*/{MINUTE_S} * * * * *")
    for name, delay in (("Copy", None), ("Late", f"00:00:{MINUTE_S}")):
        scenario.create(1, name, 1, ["C"])
        connection = {"Type": "Raven", "Name": name, "Database": name, "TopologyDiscoveryUrls": [scenario.url(3)]}
        scenario.ask(1, "PUT", f"/databases/{SPADE}/admin/connection-strings", connection)
        watcher = {"Watcher": {"ConnectionStringName": name, "DelayReplicationFor": delay}}
        scenario.ask(1, "POST", f"/databases/{SPADE}/admin/tasks/external-replication", watcher)
    subscribers = [Subscriber(scenario, SPADE, name, "from @all_docs") for name in ("one", "two")]
    report = Report(scenario, SPADE, "minute")

    scenario.step("the work is spread")
    scenario.expect("tasks of each member", Counter("AABBCC"), tasks_by_node(scenario, 1))
    scenario.wait("a first backup", lambda: backup_files(scenario))
    write_and_await_backup(scenario, 1)

    scenario.step("the backup's node is killed just before its minute")
    scenario.wait("the minute is near", lambda: datetime.now(UTC).second % MINUTE_S == MINUTE_S - 1)
    scenario.kill(1)
    write_and_await_backup(scenario, 2)
    write_and_await_backup(scenario, 3)
    scenario.expect("the backups", ["full", "incremental"] * 2, [file.kind for file in backup_files(scenario)])
    minutes = [int(file.time.timestamp()) // MINUTE_S for file in backup_files(scenario)]
    scenario.expect(
        "minutes from each to the next", [1, 1, 1], [later - earlier for earlier, later in pairwise(minutes)]
    )
    scenario.wait("the others have all tasks", lambda: set(tasks_by_node(scenario, 2)) == {"B", "C"})

    scenario.step("the workers go on, also the one whose node is dead")
    scenario.wait(
        "each has the last change",
        lambda: [subscriber.seen["users/1"]["minute"] for subscriber in subscribers] == [3] * 2,
    )
    scenario.wait("so has the table, though A had the ETL task", lambda: report.rows() == {"users/1": 3})

    scenario.step("the node comes back")
    scenario.start(1)
    scenario.wait("the tasks are even again", lambda: tasks_by_node(scenario, 2) == Counter("AABBCC"), 60)
    scenario.wait(
        "it begins with a full backup", lambda: [chain.node_tag for chain in backup_chains(scenario)] == ["A", "B", "A"]
    )
    recover_from_deletion(scenario)
    scenario.expect("no restored copy has written into the table", {}, report.rows())


def recover_from_deletion(scenario: Scenario) -> None:
    """Delete a document, see the replicas lose it, and restore each of its versions from the backups."""
    scenario.step("a replica is no backup")
    for name in ("Copy", "Late"):
        scenario.wait(
            f"{name} has the last change", lambda name=name: scenario.field(3, name, "users/1", "minute") == 3
        )
    scenario.delete(2, SPADE, "users/1")
    scenario.wait("the replica loses the document", lambda: scenario.get(3, "Copy", "users/1") is None)
    scenario.expect("the delayed one still has it", 3, scenario.field(3, "Late", "users/1", "minute"))
    scenario.wait("until its delay is over", lambda: scenario.get(3, "Late", "users/1") is None)
    for minute, file in enumerate(backup_files(scenario)[:4]):
        scenario.restore(2, scenario.backups / file.path, f"Minute{minute}")
        scenario.expect(
            f"the state of minute {minute}", minute, scenario.field(2, f"Minute{minute}", "users/1", "minute")
        )


def write_and_await_backup(scenario: Scenario, minute: int) -> None:
    """Store the number of a minute in a document, and wait for that minute's backup."""
    scenario.put(2, SPADE, "users/1", {"minute": minute})
    scenario.wait(f"the backup of minute {minute}", lambda: len(backup_files(scenario)) > minute)


def tasks_by_node(scenario: Scenario, node: int) -> Counter[Any]:
    """Return how many tasks each node is responsible for, by tag, as `node` reports it."""
    tasks = scenario.ask(node, "GET", f"/databases/{SPADE}/tasks")["OngoingTasks"]
    return Counter(task["ResponsibleNode"]["NodeTag"] for task in tasks)


def backup_chains(scenario: Scenario) -> list[names.Chain]:
    """Return the backups so far, grouped into a full one and the incremental ones that follow it."""
    return names.chains(Folder(scenario.backups).files())


def backup_files(scenario: Scenario) -> list[names.BackupFile]:
    return [file for chain in backup_chains(scenario) for file in chain.files]


def check_backup_checklist(scenario: Scenario) -> None:
    """The production checklist reports whether a database is backed up."""
    scenario.start(1)
    scenario.create(1, SPADE)
    backup = partial(scenario.command, 1, "backup")

    def expect_complaint(words: str) -> None:
        scenario.expect(f"the check says '{words}'", True, words in backup("status", "--check", code=7))

    scenario.step("nothing is scheduled")
    expect_complaint("Spade: no backup is scheduled")

    scenario.step("snapshots are scheduled, and none is made")
    backup("schedule", "*", scenario.backups, "--snapshot", "--full", "0 0 29 2 *")
    expect_complaint("has made no backup yet")

    scenario.step("the destination fails")
    scenario.backups.touch()
    backup("now", SPADE, code=1)
    expect_complaint("is in the way")
    scenario.expect("health", "degraded", scenario.ask(1, "GET", "/health")["status"])

    scenario.step("done")
    scenario.backups.unlink()
    backup("now", SPADE)
    scenario.expect("the check names the snapshot", True, ".pynori-snapshot" in backup("status", "--check"))
    scenario.expect("health", "healthy", scenario.ask(1, "GET", "/health")["status"])

    scenario.step("somebody switches the task off")
    backup("disable", "*")
    expect_complaint("no backup is scheduled")
