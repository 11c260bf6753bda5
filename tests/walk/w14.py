"""W14, work that moves. W18, the checklist's line about backups."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from functools import partial
from itertools import pairwise
from typing import Any

from pynori.backup import names
from pynori.backup.destinations import Folder
from tests.walk.reports import Report
from tests.walk.stage import Stage
from tests.walk.subscribers import Subscriber

SPADE = "Spade"
MINUTE_S = 10  # what the story calls a minute


def walk(stage: Stage) -> None:
    stage.step("1. a group of three with a backup, a replica, a delayed replica, ETL and two subscriptions")
    stage.start(1, 2, 3)
    stage.create(1, "First")
    stage.join(1, 2, 3)
    stage.create(1, SPADE, 3)
    stage.put(1, SPADE, "users/1", {"minute": 0})
    stage.command(1, "backup", "schedule", SPADE, stage.backups, "--incremental", f"*/{MINUTE_S} * * * * *")
    for name, delay in (("Copy", None), ("Late", f"00:00:{MINUTE_S}")):
        stage.create(1, name, 1, ["C"])
        string = {"Type": "Raven", "Name": name, "Database": name, "TopologyDiscoveryUrls": [stage.url(3)]}
        stage.ask(1, "PUT", f"/databases/{SPADE}/admin/connection-strings", string)
        watcher = {"Watcher": {"ConnectionStringName": name, "DelayReplicationFor": delay}}
        stage.ask(1, "POST", f"/databases/{SPADE}/admin/tasks/external-replication", watcher)
    subscribers = [Subscriber(stage, SPADE, name, "from @all_docs") for name in ("one", "two")]
    report = Report(stage, SPADE, "minute")
    stage.step("2. the work is spread")
    stage.see("tasks of each member", Counter("AABBCC"), workers(stage, 1))
    stage.wait("a first backup", lambda: files(stage))
    next_minute(stage, 1)
    stage.step("3. the backup's node is killed just before its minute")
    stage.wait("the minute is near", lambda: datetime.now(UTC).second % MINUTE_S == MINUTE_S - 1)
    stage.kill(1)
    next_minute(stage, 2)
    next_minute(stage, 3)
    stage.see("the backups", ["full", "incremental"] * 2, [each.kind for each in files(stage)])
    minutes = [int(each.time.timestamp()) // MINUTE_S for each in files(stage)]
    stage.see("minutes from each to the next", [1, 1, 1], [later - earlier for earlier, later in pairwise(minutes)])
    stage.wait("the others have all tasks", lambda: set(workers(stage, 2)) == {"B", "C"})
    stage.step("4. the workers go on, also the one whose node is dead")
    stage.wait("each has the last change", lambda: [each.seen["users/1"]["minute"] for each in subscribers] == [3] * 2)
    stage.wait("so has the table, though A had the ETL task", lambda: report.rows() == {"users/1": 3})
    stage.step("5. the node comes back")
    stage.start(1)
    stage.wait("the tasks are even again", lambda: workers(stage, 2) == Counter("AABBCC"), 60)
    stage.wait("it begins with a full backup", lambda: [each.node_tag for each in chains(stage)] == ["A", "B", "A"])
    walk_mistake(stage)
    stage.see("no restored copy has written into the table", {}, report.rows())


def walk_mistake(stage: Stage) -> None:
    stage.step("6. a replica is no backup")
    for name in ("Copy", "Late"):
        stage.wait(f"{name} has the last change", lambda name=name: stage.field(3, name, "users/1", "minute") == 3)
    stage.delete(2, SPADE, "users/1")
    stage.wait("the replica loses the document", lambda: stage.get(3, "Copy", "users/1") is None)
    stage.see("the delayed one still has it", 3, stage.field(3, "Late", "users/1", "minute"))
    stage.wait("until its delay is over", lambda: stage.get(3, "Late", "users/1") is None)
    for minute, file in enumerate(files(stage)[:4]):
        stage.restore(2, stage.backups / file.path, f"Minute{minute}")
        stage.see(f"the state of minute {minute}", minute, stage.field(2, f"Minute{minute}", "users/1", "minute"))


def next_minute(stage: Stage, minute: int) -> None:
    stage.put(2, SPADE, "users/1", {"minute": minute})
    stage.wait(f"the backup of minute {minute}", lambda: len(files(stage)) > minute)


def workers(stage: Stage, node: int) -> Counter[Any]:
    tasks = stage.ask(node, "GET", f"/databases/{SPADE}/tasks")["OngoingTasks"]
    return Counter(task["ResponsibleNode"]["NodeTag"] for task in tasks)


def chains(stage: Stage) -> list[names.Chain]:
    return names.chains(Folder(stage.backups).files())


def files(stage: Stage) -> list[names.BackupFile]:
    return [file for chain in chains(stage) for file in chain.files]


def walk_checklist(stage: Stage) -> None:
    stage.start(1)
    stage.create(1, SPADE)
    backup = partial(stage.command, 1, "backup")

    def is_missing(words: str) -> None:
        stage.see(f"the check says '{words}'", True, words in backup("status", "--check", code=7))

    stage.step("1. nothing is scheduled")
    is_missing("Spade: no backup is scheduled")
    stage.step("2. snapshots are scheduled, and none is made")
    backup("schedule", "*", stage.backups, "--snapshot", "--full", "0 0 29 2 *")
    is_missing("has made no backup yet")
    stage.step("3. the destination fails")
    stage.backups.touch()
    backup("now", SPADE, code=1)
    is_missing("is in the way")
    stage.see("health", "degraded", stage.ask(1, "GET", "/health")["status"])
    stage.step("4. done")
    stage.backups.unlink()
    backup("now", SPADE)
    stage.see("the check names the snapshot", True, ".pynori-snapshot" in backup("status", "--check"))
    stage.see("health", "healthy", stage.ask(1, "GET", "/health")["status"])
    stage.step("5. somebody switches the task off")
    backup("disable", "*")
    is_missing("no backup is scheduled")
