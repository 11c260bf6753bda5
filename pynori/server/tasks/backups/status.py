"""The statuses of backup tasks: what each has written so far, and when its next backup is due.

Statuses are stored in the cluster's state, so that any node can report them and can take a task over. No backup waits
for the cluster, though. A change takes effect on its own node at once, and is proposed in the background until the
cluster has committed it. A status that is lost costs at most one extra full backup.

A *chain* is a full backup with the incremental backups that follow it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any

import msgspec

from pynori import limits
from pynori.backup.schedule import LONG_AGO, Due
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.state import ClusterState
from pynori.server.tasks.backups.definition import Plan
from pynori.server.tasks.statuses import TaskKey, publish_status, read_status


class Made(msgspec.Struct, frozen=True):
    """Describes one backup file that has been written."""

    began_at: datetime
    duration_ms: int
    node: str
    directory: str  # the address of its folder
    folder: str
    name: str
    is_full: bool
    is_snapshot: bool
    is_encrypted: bool
    size_bytes: int
    chain_size_bytes: int  # The size of this file and of the earlier ones in its chain.
    documents: int
    instance: str  # The id of the instance that made the backup, to which `last_etag` refers.
    last_etag: int
    change_vector: str
    raft_index: int


class DestinationStatus(msgspec.Struct, omit_defaults=True):
    """The status of one destination. Each has its own chains, so a failure of one leaves no gap in another."""

    full: Made | None = None
    incremental: Made | None = None  # the last of the same chain
    current_at: datetime | None = None  # when the last run began that succeeded, even if nothing had changed
    place: str = ""  # where that run wrote
    is_retention_due: bool = False  # from a full backup until the chains that it replaces are deleted
    error: str = ""  # of the last run
    failed_at: datetime | None = None
    failures: int = 0  # in a row

    @property
    def last(self) -> Made | None:
        return self.incremental or self.full


class Progress(msgspec.Struct, frozen=True):
    """A backup under way."""

    operation_id: int
    began_at: datetime
    advanced_at: datetime  # when it last wrote something
    told_at: datetime  # when this progress was reported
    is_full: bool
    items: int
    size_bytes: int


class Status(msgspec.Struct, omit_defaults=True):
    """The status of one backup task, or of a database's last one-time backup."""

    node: str = ""  # that ran it last
    operation_id: int = 0
    destinations: dict[str, DestinationStatus] = {}
    progress: Progress | None = None
    delayed_until: datetime | None = None
    skipped_at: datetime | None = None  # When the last killed run began. Backups that were due by then are skipped.

    @property
    def error(self) -> str:
        return "; ".join(
            dict.fromkeys(destination.error for destination in self.destinations.values() if destination.error)
        )

    def due(self, plan: Plan, now: datetime) -> dict[str, Due]:
        """The next backup of each destination."""
        latest_plausible = now + timedelta(milliseconds=limits.BACKUP_CLOCK_SKEW_MS_MAX)

        def since(time: datetime | None) -> datetime:
            """Return the time from which the schedule counts, given the time of the last backup, if any."""
            # A time from a clock that was far ahead must not stop all backups until then.
            times = (time or plan.created_at, self.skipped_at)
            return max(
                (candidate for candidate in times if candidate and candidate <= latest_plausible), default=LONG_AGO
            )

        due_by_kind = {}
        for kind in plan.configuration.destinations:
            destination = self.destinations.get(kind, DestinationStatus())
            last_full = since(destination.full.began_at if destination.full else None)
            due_at, is_full = plan.schedule.due(last_full, since(destination.current_at), now)
            has_moved = destination.place not in ("", plan.configuration.place(kind))
            if has_moved and since(destination.current_at) != self.skipped_at:
                due_at = min(
                    due_at, now
                )  # until then, the status would tell of backups that the new place does not have
            # After failures, the pause before the next attempt grows with the square of their number.
            if destination.failures and destination.failed_at and destination.failed_at <= latest_plausible:
                pause_ms = min(limits.BACKUP_RETRY_MS_MIN * destination.failures**2, limits.BACKUP_RETRY_MS_MAX)
                due_at = max(due_at, destination.failed_at + timedelta(milliseconds=pause_ms))
            due_by_kind[kind] = Due(max(due_at, self.delayed_until or due_at), is_full or destination.full is None)
        return due_by_kind


def leading_group(state: ClusterState, name: str) -> str:
    """Return the group that runs a database's backup tasks and has their statuses: the first shard, if any."""
    return state.sharded.record_name(plain_name(name))


def status_key(state: ClusterState, name: str, task_id: int) -> TaskKey:
    """Return the key of a task's status, from the name of a database or of any of its shards."""
    group = leading_group(state, name)
    return TaskKey(state.records.shared(group)["DatabaseName"], state.records.group_id(group), task_id)


def agreed_status(state: ClusterState, database: str, task_id: int) -> Status:
    """Return the status that the cluster has committed, without this node's unpublished changes."""
    return msgspec.convert(read_status(state, database, task_id), Status)


class Statuses:
    """The statuses as this node knows them. Belongs to one event loop."""

    def __init__(self, state: ClusterState, on_change: Callable[[str], object]) -> None:
        """on_change gets the name of a database when this node has changed one of its statuses."""
        self._state = state
        self._on_change = on_change
        self._unpublished: dict[TaskKey, dict[str, Any]] = {}
        self._changed = asyncio.Event()

    def get(self, key: TaskKey) -> Status:
        if key in self._unpublished:
            return msgspec.convert(self._unpublished[key], Status)
        return agreed_status(self._state, key.database, key.task_id)

    @contextmanager
    def changing(self, key: TaskKey) -> Iterator[Status]:
        """Yield a status for the `with` block to modify, and then queue it for publishing. The block must not await."""
        status = self.get(key)
        yield status
        self._unpublished[key] = msgspec.to_builtins(status)
        self._on_change(key.database)
        self._changed.set()

    async def run(self) -> None:
        """Tell the cluster of each change, until cancelled."""
        while await self._changed.wait():
            self._changed.clear()
            while not await self.publish():
                await asyncio.sleep(limits.BACKUP_LOOK_MS / 1_000)

    async def publish(self) -> bool:
        """Propose all unpublished changes to the cluster, and return whether it has accepted them."""
        for key in list(self._unpublished):
            status = self._unpublished[key]
            if not await publish_status(self._state, key, status):
                return False
            if self._unpublished[key] is status:  # A status that has changed meanwhile stays queued.
                del self._unpublished[key]
        return True
