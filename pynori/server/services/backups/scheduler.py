"""Starts the backups of a node when they are due, and loads their databases for them.

`Backups` reads a `Plan`, which is the parsed definition, for each enabled backup task in the cluster's state. It checks
the plans periodically against the tasks' statuses, and starts a `Run` for each backup that is due on this node. It also
reports the tasks' problems and metrics.

A missed backup is worse than a duplicate one. A task therefore keeps running when the cluster has no majority. When its
responsible node cannot be reached, the first reachable member stands in, long before the supervisor reassigns the task.

The tasks of a sharded database belong to its first shard, the *leading group*, whose node backs up all shards.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from prometheus_client.core import GaugeMetricFamily, Metric

from pynori import limits
from pynori.backup.schedule import Due
from pynori.cluster.commands.backups import BackupTask, backup_tasks
from pynori.cluster.commands.task_statuses import STATUSES
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import BackupIsRunning
from pynori.letters import to_lower
from pynori.parts.runner import Host, Task, TaskRunner
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.services.backups.run import Node, Run, note_failure
from pynori.server.services.backups.sharding import part as shard_part
from pynori.server.sharding.service import ShardingService
from pynori.server.tasks.backups import shapes
from pynori.server.tasks.backups.definition import Configuration, Places, Plan, plan_of
from pynori.server.tasks.backups.status import DestinationStatus, Status, Statuses, leading_group, status_key
from pynori.server.tasks.responsible import responsible_node
from pynori.server.tasks.statuses import TaskKey


class DueBackup(Task):
    """One scheduled run. Its failures go to the task's status in the cluster, which also says when to try again."""

    needs_majority = False

    def __init__(self, database: str, work: Callable[[], Awaitable[None]]) -> None:
        self.key = f"backup/{database}"
        self.title = f"the backup of {database}"
        self._work = work

    async def run(self) -> None:
        await self._work()


class Backups(Service):
    """The backups of one node. Belongs to one event loop."""

    def __init__(
        self, databases: Databases, sharding: ShardingService, state: ClusterState, settings: Settings, clock: Clock
    ) -> None:
        self.places = Places(settings)
        # When each database's next backup is due, by lower-case name. This cache keeps the periodic check cheap for
        # databases with nothing due.
        self._due_at: dict[str, datetime] = {}
        self._looked_at = clock.now()
        self._statuses = Statuses(state, lambda database: self._due_at.pop(to_lower(database), None))
        slots = asyncio.Semaphore(settings.backups_running_max)
        self._node = Node(
            state, self._statuses, self.places, clock, slots, self._current_plan, databases, sharding.network
        )
        self._sharding = sharding
        sharding.calls.register(shard_part.WRITE, partial(shard_part.serve_part, state, clock), takes_input=True)
        sharding.calls.register(shard_part.IS_NEEDED, partial(shard_part.serve_is_needed, state, clock))
        self._databases = databases
        self._state = state
        self._settings = settings
        self._clock = clock
        # The enabled tasks, by lower-case database name and task id. The value is the plan, or a string that says why
        # this node cannot run the task.
        self._plans: dict[str, dict[int, Plan | str]] = {}
        self._runs: dict[TaskKey, Run] = {}  # under way
        # Runs each due backup, from the loading of its database to the end of the run.
        self._runner = TaskRunner(Host(clock, state.gossip.clock_watch))
        self._away_ms: dict[str, float] = {}  # By tag, since when each unreachable node has been so.
        self._started_ms = 0.0
        self._changed = asyncio.Event()
        self._tasks = Tasks()

    async def open(self) -> None:
        self._started_ms = self._clock.monotonic_ms()
        self._state.listen(self._state_changed)
        self._state_changed({("records", key) for key in self._state.tables["records"]})
        self._tasks.start("backup schedules", self._watch())
        self._tasks.start("backup statuses", self._statuses.run())

    async def stop(self) -> None:
        """Start nothing more. The backups that run end with their databases."""
        await self._tasks.cancel()
        await self._runner.close()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._statuses.publish(), limits.BACKUP_LOOK_MS / 1_000)

    # ---- what callers ask for

    def start_once(
        self, opened: OpenDatabase, configuration: Configuration, is_full: bool, operation_id: int, owner: str
    ) -> Run:
        """Start a one-time backup, which belongs to no task."""
        wanted = dict.fromkeys(configuration.destinations, is_full)
        run = Run(self._node, opened, configuration, wanted, None, operation_id, owner)
        run.start()
        return run

    def start_task(self, opened: OpenDatabase, plan: Plan, wanted: Mapping[str, bool]) -> Run:
        """Start a run of a backup task. Raise BackupIsRunning if the task is already running."""
        key = self._key(opened.name, plan.id)
        if key in self._runs:
            raise BackupIsRunning(
                f"the backup '{plan.name}' is already running, as operation {self._runs[key].operation.id}"
            )
        self._runs[key] = run = Run(self._node, opened, plan.configuration, wanted, plan)
        run.start(lambda: self._runs.pop(key))
        return run

    def delay(self, database: str, task_id: int, duration: timedelta) -> None:
        """Stop a task's backup if it runs, and start none for a while."""
        key = self._key(database, task_id)
        with self._statuses.changing(key) as status:
            status.delayed_until = self._clock.now() + duration
        self._stop(key)

    def status(self, database: str, task_id: int) -> Status:
        """Return a task's status, with the progress of its backup if one is running."""
        key = self._key(database, task_id)
        now = self._clock.now()
        status = self._statuses.get(key)
        if key in self._runs:
            status.progress = self._runs[key].progress
        elif status.progress and now - status.progress.told_at > timedelta(milliseconds=3 * limits.BACKUP_PROGRESS_MS):
            status.progress = None  # its node has died
        return status

    def last_success(self, database: str) -> datetime | None:
        """Return when the last successful backup began, whether it was made by a task or on request."""
        record = self._state.records.shared(leading_group(self._state, database))
        ids = [0, *(task.id for task in backup_tasks(record))]
        destinations = (destination for id in ids for destination in self.status(database, id).destinations.values())
        return max((destination.current_at for destination in destinations if destination.current_at), default=None)

    def next_backup(self, plan: Plan, status: Status) -> Due:
        return min(status.due(plan, self._clock.now()).values())

    def shape(self, database: str, task_id: int) -> dict[str, Any]:
        """Return the JSON fields that describe a task's state to clients, in addition to its definition."""
        database = leading_group(self._state, database)
        plan = self._plans.get(to_lower(database), {}).get(task_id)
        status = self.status(database, task_id)
        due = self.next_backup(plan, status) if isinstance(plan, Plan) else None
        if isinstance(plan, str):
            error = plan
        elif plan and self._state.recovery.copy_hold.is_active:
            error = self._state.recovery.copy_hold.reason
        elif plan:
            error = self._error(plan, status)
        else:
            error = status.error
        is_here = responsible_node(self._state.records.shared(database), task_id) == self._state.node_tag
        connection = "Active" if is_here else "NotOnThisNode"
        if due is None:
            connection = "NotActive"
        task_json = shapes.task(status, due, self._clock.now())
        return task_json | {"Error": error or None, "TaskConnectionStatus": connection}

    @property
    def node(self) -> Node:
        """The services that backup runs share."""
        return self._node

    def plans(self) -> Iterator[tuple[str, Plan]]:
        """The tasks that are switched on, each with the name of its database."""
        return (named_plan for database in self._plans for named_plan in self._plans_of(database))

    def _plans_of(self, database: str) -> list[tuple[str, Plan]]:
        name = plain_name(self._state.records.shared(database)["DatabaseName"])
        return [(name, plan) for plan in self._plans[database].values() if isinstance(plan, Plan)]

    def _current_plan(self, key: TaskKey) -> Plan | None:
        plan = self._plans.get(to_lower(key.database), {}).get(key.task_id)
        return plan if isinstance(plan, Plan) else None

    def unusable(self) -> Iterator[tuple[str, BackupTask, str]]:
        """The tasks that are switched on and cannot run: the name of the database, the task, and why."""
        for key, plans in self._plans.items():
            record = self._state.records.shared(key)
            for task in backup_tasks(record):
                if isinstance(reason := plans.get(task.id), str):
                    yield plain_name(record["DatabaseName"]), task, reason

    def problems(self) -> list[Problem]:
        """Return a problem for each task that cannot run, has failed or is late, whichever node runs it."""
        problems = [Problem(f"backup/{task.id}", reason, database=name) for name, task, reason in self.unusable()]
        for name, plan in self.plans():
            if error := self._error(plan, self.status(name, plan.id)):
                problems.append(Problem(f"backup/{plan.id}", f"the backup '{plan.name}' has failed: {error}").of(name))
        return problems

    def families(self) -> Iterable[Metric]:
        return _families(self, self._clock.now())

    def _error(self, plan: Plan, status: Status) -> str:
        """Return why a task counts as failed: its last error, a stalled run or an overdue one. Otherwise return ""."""
        long_ago = self._clock.now() - timedelta(milliseconds=limits.BACKUP_LATE_MS)
        if status.error:
            return f"Node {status.node}: {status.error}"
        if status.progress is not None:
            since = status.progress.advanced_at
            return f"it has written nothing since {since:%Y-%m-%d %H:%M} UTC" if since < long_ago else ""
        return "it is overdue, and no node has started it" if self.next_backup(plan, status).at < long_ago else ""

    # ---- following the cluster

    def _key(self, database: str, task_id: int) -> TaskKey:
        return status_key(self._state, database, task_id)

    def _state_changed(self, changed: Changed) -> None:
        for table, key in changed:
            if table == STATUSES:
                self._due_at.pop(key, None)
            if table == "records":
                self._read_plans(key)
            elif table == STATUSES and self._state.records.has(key):
                self._follow_statuses(key)
        # Another group may lead now, although its own record has not changed.
        databases = {plain_name(key) for table, key in changed if table == "records"}
        for database in databases & self._state.sharded.maps.keys():
            for group in self._state.sharded.maps[database].groups:
                self._read_plans(to_lower(group.name))

    def _follow_statuses(self, key: str) -> None:
        """Let this node's instances of a database release the tombstones that have been backed up."""
        if key != to_lower(leading_group(self._state, key)):
            return
        for opened in {self._databases.look_up(key)[0], *self._sharding.local_instances(key)}:
            if opened is not None:
                opened.backups.follow(self._state.records.shared(opened.name))

    def _read_plans(self, key: str) -> None:
        """Parse a database's backup tasks again, and stop the runs of those that are no longer enabled."""
        records = self._state.records
        before = self._plans.pop(key, {})
        self._due_at.pop(key, None)
        is_leading = records.has(key) and to_lower(leading_group(self._state, key)) == key
        tasks = backup_tasks(records.shared(key)) if is_leading and not records.is_disabled(key) else ()
        for task in tasks:
            if not task.is_disabled:
                plans = self._plans.setdefault(key, {})
                try:
                    plans[task.id] = plan_of(task.stored)
                # A stored task may hold anything. It must not stop the server or other tasks.
                except Exception as error:
                    plans[task.id] = f"the backup '{task.name}' cannot run: {error}"
                self._changed.set()
        if not records.has(key):
            return
        for task_id in before.keys() - self._plans.get(key, {}).keys():
            self._stop(TaskKey(records.shared(key)["DatabaseName"], records.group_id(key), task_id))

    def _stop(self, key: TaskKey) -> None:
        """Stop a task's running backup, if any, without skipping it: the backup stays due."""
        if run := self._runs.get(key):
            run.is_scheduled = False
            run.operation.killed.set()

    # ---- the schedules

    async def _watch(self) -> None:
        while True:
            self._changed.clear()
            try:
                self._look()
            except Exception as error:  # a mistake in this program must not end all schedules
                log.error("backup", f"looking for due backups failed: {error}", error=error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.BACKUP_LOOK_MS / 1_000 if self._plans else None):
                    await self._changed.wait()

    def _look(self) -> None:
        """Start the backups that are due, the most overdue first, up to the limit on concurrent backups."""
        now = self._clock.now()
        now_ms = self._clock.monotonic_ms()
        self._away_ms = {tag: self._away_ms.get(tag, now_ms) for tag in self._state.away()}
        if now < self._looked_at:
            self._due_at.clear()  # the clock was set back
        self._looked_at = now
        for database in self._plans.keys() - self._due_at.keys():
            self._due_at[database] = min(
                (self._next_time(*named_plan) for named_plan in self._plans_of(database)), default=now
            )
        for _, database in sorted((due_at, database) for database, due_at in self._due_at.items() if due_at <= now):
            for name, plan in sorted(self._plans_of(database), key=lambda named_plan: self._next_time(*named_plan)):
                if len(self._runner.tasks()) >= self._settings.backups_running_max:
                    return
                self._start_if_due(self._key(name, plan.id), plan)

    def _next_time(self, database: str, plan: Plan) -> datetime:
        return self.next_backup(plan, self.status(database, plan.id)).at

    def _start_if_due(self, key: TaskKey, plan: Plan) -> None:
        # A database makes one backup at a time. A second one would wait, and occupy a slot that another database could
        # use.
        due = DueBackup(key.database, partial(self._run_scheduled, key, plan))
        if not any(task.key == due.key for task in self._runner.tasks()) and self._wanted(key, plan):
            self._runner.start(due)

    def _wanted(self, key: TaskKey, plan: Plan) -> dict[str, bool]:
        """The destinations to which this node has to write now, each with whether its backup is a full one."""
        if self._current_plan(key) != plan or key in self._runs or not self._should_run_here(key.database, plan):
            return {}
        now = self._clock.now()
        return {kind: due.is_full for kind, due in self._statuses.get(key).due(plan, now).items() if due.at <= now}

    def _should_run_here(self, database: str, plan: Plan) -> bool:
        """Return whether this node should run a task: it is responsible, or stands in for a node that is away."""
        if self._state.recovery.copy_hold.is_active:
            return False
        record = self._state.records.shared(database)
        node = self._state.node_tag
        members = sorted(self._state.records.topology(database).members)
        cutoff_ms = self._clock.monotonic_ms() - self._settings.rotate_after_seconds * 1_000
        if len(members) > 1 and self._started_ms > cutoff_ms:
            return False  # a node that has just started has yet to hear what happened without it
        if self._databases.has_turn(database) or self._state.files.is_unmade(database):
            return False
        lost = {tag for tag, since_ms in self._away_ms.items() if since_ms <= cutoff_ms}
        candidates = [responsible_node(record, plan.id), *(() if plan.is_pinned else members)]
        return next((tag for tag in candidates if tag not in lost), "") == node

    async def _run_scheduled(self, key: TaskKey, plan: Plan) -> None:
        try:
            # A node that was frozen may have lost the task. Its old data must not become the newest backup.
            await self._databases.catch_up("")
            async with self._databases.loading.borrowed(key.database) as opened:
                if opened.group_id == key.group_id and (wanted := self._wanted(key, plan)):
                    run = self.start_task(opened, plan, wanted)
                    run.is_scheduled = True
                    await run.ended.wait()
                    self._changed.set()
        except Exception as error:
            for kind in self._wanted(key, plan):
                note_failure(self._node, key, plan.name, kind, error)


_METRIC_HELP = {
    "success_timestamp_seconds": "When the destination was last up to date (0: never).",
    "full_timestamp_seconds": "When the last full backup started (0: never).",
    "next_timestamp_seconds": "When the next backup is due.",
    "duration_seconds": "How long the last backup took.",
    "size_bytes": "Size of the last backup.",
    "chain_size_bytes": "Size of the last full backup and the incremental ones since.",
    "failures": "Consecutive failed runs.",
    "running": "1 while a backup is running, otherwise 0.",
    "running_bytes": "Bytes written by the running backup.",
}


def _families(backups: Backups, now: datetime) -> Iterable[Metric]:
    labels = ["database", "task", "name", "destination"]
    families = {
        name: GaugeMetricFamily(f"pynori_backup_{name}", text, labels=labels) for name, text in _METRIC_HELP.items()
    }
    for database, plan in backups.plans():
        status = backups.status(database, plan.id)
        for kind, due in status.due(plan, now).items():
            destination = status.destinations.get(kind, DestinationStatus())
            values = {
                "success_timestamp_seconds": destination.current_at.timestamp() if destination.current_at else 0,
                "full_timestamp_seconds": destination.full.began_at.timestamp() if destination.full else 0,
                "next_timestamp_seconds": due.at.timestamp(),
                "duration_seconds": destination.last.duration_ms / 1_000 if destination.last else 0,
                "size_bytes": destination.last.size_bytes if destination.last else 0,
                "chain_size_bytes": destination.last.chain_size_bytes if destination.last else 0,
                "failures": destination.failures,
                "running": status.progress is not None,
                "running_bytes": status.progress.size_bytes if status.progress else 0,
            }
            for name, value in values.items():
                families[name].add_metric([database, str(plan.id), plan.name, kind], value)
    for database, task, _ in backups.unusable():  # an alert needs a sample
        families["success_timestamp_seconds"].add_metric([database, str(task.id), task.name, ""], 0)
    return families.values()
