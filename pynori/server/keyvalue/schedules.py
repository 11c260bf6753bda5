"""Takes snapshots of the key-value shards on a schedule.

A schedule has the same fields as a backup task. Its definition and status are in the cluster's state, from which all
nodes work out which of them is responsible. That is the schedule's *mentor* node, if it names one that is up, and
otherwise a live node chosen by the schedule's id. After a failed run the next node takes over, because it may have the
disk space or the network that the first one lacked.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any

from prometheus_client.core import GaugeMetricFamily, Metric

from pynori import limits
from pynori.backup import names
from pynori.backup.destinations import Destination, Folder
from pynori.backup.destinations_base import UNFINISHED_SUFFIX
from pynori.backup.retention import Retention
from pynori.cluster.commands.backups import SERVER_WIDE, copy_for_keys
from pynori.cluster.model.keyvalue import SCHEDULES, SERVER_WIDE_STATUSES, Value
from pynori.errors import InvalidArgument, PynoriError
from pynori.letters import is_printable
from pynori.runtime.files import filesystem
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import wire_time
from pynori.server.keyvalue import snapshot_files
from pynori.server.keyvalue.hosting import Surroundings
from pynori.server.keyvalue.snapshots import Snapshots
from pynori.server.tasks.backups import definition
from pynori.server.tasks.backups.definition import Plan


class Schedules:
    def __init__(self, around: Surroundings, snapshots: Snapshots) -> None:
        self._around = around
        self._state = around.state
        self._snapshots = snapshots
        self._running: set[int] = set()  # ids of schedules
        self._tasks = Tasks()
        self._is_stopping = False

    def _all(self) -> Mapping[str, Value]:
        """Return the schedules by name. Once the service has been written to, server-wide backup tasks count too."""
        cluster = self._state.tables["cluster"]
        schedules: dict[str, Value] = dict(cluster.get(SCHEDULES, {}))
        if self._around.table.started:
            for task in cluster.get(SERVER_WIDE) or ():
                if copy := copy_for_keys(task):
                    status = cluster.get(SERVER_WIDE_STATUSES, {}).get(str(task["TaskId"]), {})
                    schedules[copy["Name"]] = {"id": task["TaskId"], "task": copy, "status": status}
        return schedules

    # ------------------------------------------------------------ definitions

    async def put(self, given: dict[str, Any]) -> None:
        """Create or replace the schedule of this name. Raises: InvalidArgument."""
        name = given.get("Name") or "Snapshot"
        mentor = given.get("MentorNode")
        if not isinstance(name, str) or len(name) > limits.DATABASE_NAME_SIZE_MAX or not is_printable(name):
            raise InvalidArgument(f"'Name' must have 1 to {limits.DATABASE_NAME_SIZE_MAX} printable characters")
        if given.get("IncrementalBackupFrequency"):
            raise InvalidArgument("snapshots of shards are never incremental. Use 'FullBackupFrequency'.")
        if mentor and self._node_id_of(mentor) is None:
            raise InvalidArgument(f"'MentorNode' must be a node that runs the service, got {str(mentor)[:60]!r}")
        task = definition.checked(definition.with_day_matching({**given, "Name": name}, None))
        configuration = definition.configuration_of(task)
        for kind in configuration.destinations:
            await asyncio.to_thread(self._snapshots.destination, configuration, kind)
        task["CreatedAt"] = wire_time(self._around.clock.now())
        await self._state.driver.propose("shards.put_schedule", {"name": name, "task": task})

    async def delete(self, name: str) -> None:
        """Delete a schedule, but keep its snapshots. Raise InvalidArgument if there is none of this name."""
        _, existed = await self._state.driver.propose("shards.put_schedule", {"name": name, "task": None})
        if not existed:
            raise InvalidArgument(f"there is no snapshot schedule {name[:60]!r}")

    def shapes(self) -> list[dict[str, Any]]:
        """All schedules with their statuses, without secrets."""
        shapes = []
        for name, schedule in self._all().items():
            task = schedule["task"]
            plan = _plan(schedule)
            shown_fields = (
                "FullBackupFrequency",
                "TimeZone",
                "RetentionPolicy",
                "MentorNode",
                "PinToMentorNode",
                "Disabled",
            )
            shape = {
                "Name": name, **{field: task.get(field) for field in shown_fields},
                "Destinations": [plan.configuration.place(kind) for kind in plan.configuration.destinations],
                "IsEncrypted": self._snapshots.key_for(plan.configuration) is not None,
                "ResponsibleNode": self._around.table.name(self._responsible(schedule)) or None,
                "NextAt": None if task.get("Disabled") else wire_time(self._due_at(schedule)),
                **schedule["status"],
            }  # fmt: skip
            shapes.append(shape)
        return shapes

    # ------------------------------------------------------------ who, and when

    def _node_id_of(self, name: object) -> int | None:
        return self._around.table.find(name) if isinstance(name, str) else None

    def _responsible(self, schedule: Value) -> int:
        """Return the id of the node that is to run a schedule, or 0 if none can."""
        table = self._around.table
        task = schedule["task"]
        live = [id for id in table.nodes if not table.is_down(id)]
        mentor = self._node_id_of(task.get("MentorNode"))
        if mentor is not None and task["PinToMentorNode"]:
            return mentor
        first_index = live.index(mentor) if mentor is not None and mentor in live else int(schedule["id"])
        if not live:
            return 0
        failure_count = int(schedule["status"].get("Failures", 0))
        return live[(first_index + failure_count) % len(live)]

    def _due_at(self, schedule: Value) -> datetime:
        """Return when a schedule's next snapshot is due. After failures, the pause before a retry doubles each time."""
        plan = _plan(schedule)
        status = schedule["status"]
        now = self._around.clock.now()
        # A time in the future comes from a clock that was wrong, and must not put the next snapshot off until then.
        succeeded_at, failed_at = (definition.time_in(status, name) for name in ("LastSuccessAt", "LastFailureAt"))
        margin = timedelta(milliseconds=limits.BACKUP_CLOCK_SKEW_MS_MAX)
        since = max((time for time in (plan.created_at, succeeded_at) if time and time <= now + margin), default=None)
        due = now if since is None else plan.schedule.due(since, since, now).at
        if failed_at is not None and status.get("Failures") and plan.created_at < failed_at <= now + margin:
            backoff = Backoff(limits.SHARD_SNAPSHOT_RETRY_MS, limits.SHARD_SNAPSHOT_RETRY_MS_MAX)
            return max(due, failed_at + timedelta(milliseconds=backoff.nth_ms(status["Failures"])))
        return due

    def _is_due_here(self, schedule: Value) -> bool:
        if self._state.recovery.copy_hold.is_active:
            return False
        if schedule["task"].get("Disabled") or self._responsible(schedule) != self._state.driver.node_id:
            return False
        return self._due_at(schedule) <= self._around.clock.now()

    # ------------------------------------------------------------ runs

    async def run(self) -> None:
        while not self._is_stopping:
            for name, schedule in self._all().items():
                if schedule["id"] not in self._running and self._is_due_here(schedule):
                    self._running.add(schedule["id"])
                    self._tasks.start(f"snapshot schedule {name}", self._run_once(name, schedule["id"]))
            await asyncio.sleep(limits.BACKUP_LOOK_MS / 1_000)

    async def stop(self) -> None:
        self._is_stopping = True
        await self._tasks.cancel()

    async def _run_once(self, name: str, id: int) -> None:
        try:
            await self._state.driver.read_barrier()  # a node that was frozen or cut off finds out first
            schedule = self._all().get(name)
            if schedule is not None and schedule["id"] == id and self._is_due_here(schedule):
                status = await self._snapshot(schedule)
                await self._state.driver.propose("shards.put_status", {"name": name, "id": id, "status": status})
        except PynoriError as error:
            log.info("snapshots", f"the schedule {name} waits for the cluster: {error.message}")
        finally:
            self._running.discard(id)

    async def _snapshot(self, schedule: Value) -> dict[str, Any]:
        """Write a snapshot to each destination, even if some fail. Return the fields that change in the status."""
        plan = _plan(schedule)
        began = self._around.clock.now()
        cluster = hashlib.sha256(self._state.topology_id.encode()).hexdigest()[:16]
        mark = f"task-{plan.id}-{cluster}"  # in the file names, so that retention deletes only this schedule's files
        key = self._snapshots.key_for(plan.configuration)
        snapshots = []
        errors = []
        for kind in plan.configuration.destinations:
            try:
                destination = await asyncio.to_thread(self._snapshots.destination, plan.configuration, kind)
                snapshots.append(await self._snapshots.take(destination, None, key, mark))
                if not self._state.gossip.clock_watch.doubt():
                    await asyncio.to_thread(_delete_expired, destination, mark, plan.retention, began)
            except PynoriError as error:
                errors.append(error.message)
        node = self._around.table.name(self._state.driver.node_id)
        now = self._around.clock.now()
        if errors:
            text = "; ".join(errors)[: limits.REPORT_REASON_SIZE_MAX]
            log.error("snapshots", f"the schedule {plan.name} has failed: {text}")
            failures = schedule["status"].get("Failures", 0) + 1
            label = self._around.table.label(self._state.driver.node_id)
            return {"LastFailureAt": wire_time(now), "Failures": failures, "Error": f"on node {label}: {text}"}
        return {
            "LastSuccessAt": wire_time(began), "LastNode": node, "LastFiles": [file.address for file in snapshots],
            "LastSizeBytes": snapshots[0].size_bytes, "Failures": 0, "Error": None,
        }  # fmt: skip

    # ------------------------------------------------------------ for operators

    def problems(self) -> list[Problem]:
        problems = []
        long_ago = self._around.clock.now() - timedelta(milliseconds=limits.BACKUP_LATE_MS)
        for name, schedule in self._all().items():
            if schedule["task"].get("Disabled"):
                continue
            responsible = self._responsible(schedule)
            error = schedule["status"].get("Error")
            if self._around.table.is_down(responsible):
                error = "because its node is down"
            elif not error and self._due_at(schedule) < long_ago:
                error = "because its snapshot is overdue"
            if error:
                problems.append(Problem(f"snapshots/{name}", f"the snapshot schedule {name} fails {error}"))
        return problems

    def families(self) -> Iterator[Metric]:
        last = GaugeMetricFamily(
            "kv_snapshot_last_success_timestamp_seconds",
            "When the last successful snapshot of a schedule began, in Unix time; 0 without one.",
            labels=["schedule"],
        )
        failures = GaugeMetricFamily(
            "kv_snapshot_failures", "Failed runs of a schedule since its last success.", labels=["schedule"]
        )
        for name, schedule in self._all().items():
            succeeded_at = definition.time_in(schedule["status"], "LastSuccessAt")
            last.add_metric([name], 0 if succeeded_at is None else succeeded_at.timestamp())
            failures.add_metric([name], schedule["status"].get("Failures", 0))
        yield last
        yield failures


def _plan(schedule: Value) -> Plan:
    return definition.plan_of({**schedule["task"], "TaskId": schedule["id"]})


def _delete_expired(destination: Destination, mark: str, retention: Retention, now: datetime) -> None:
    chains = list(map(snapshot_files.as_chain, snapshot_files.listed(destination, {snapshot_files.ALL}, mark)))
    for chain in retention.expired(chains, now):
        destination.delete(chain.folder)
    if isinstance(destination, Folder):  # also delete the unfinished files of killed runs
        for path in filesystem.glob(destination.path, f"*.{mark}{snapshot_files.SUFFIX}{UNFINISHED_SUFFIX}"):
            if names.time_of(path.name) < now:
                destination.delete(path.name)
