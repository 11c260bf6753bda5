"""Runs one backup, scheduled or one-time: writes it to each destination, records the status, and applies retention."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from pynori import limits
from pynori.backup.cancellable_work import in_own_thread
from pynori.backup.copies import refuse_place_of_original
from pynori.backup.destinations import Destination
from pynori.backup.retention import delete_expired, mark_name
from pynori.cluster.commands.task_statuses import ONE_TIME
from pynori.cluster.model.records import values_id
from pynori.cluster.model.sharding import ORIGINAL, plain_name
from pynori.cluster.state import ClusterState
from pynori.errors import OperationCanceled, PynoriError, StorageFailed
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.time.clock import Clock
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.services.backups.delivery import Delivery
from pynori.server.services.backups.sharding.whole import ShardedDelivery, ShardedSource
from pynori.server.services.backups.source import ServedSource, doubt_about, source_of
from pynori.server.tasks.backups import shapes
from pynori.server.tasks.backups.definition import Configuration, Places, Plan
from pynori.server.tasks.backups.status import DestinationStatus, Made, Progress, Statuses, status_key
from pynori.server.tasks.statuses import TaskKey
from pynori.sharding.shards import Network, Shards

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Node:
    """The services and resources that all backup runs of one node share."""

    state: ClusterState
    statuses: Statuses
    places: Places
    clock: Clock
    slots: asyncio.Semaphore  # one for each backup that may run
    current_plan: Callable[[TaskKey], Plan | None]  # Returns None for a task that is disabled or deleted.
    databases: Databases
    network: Network  # to the shards of sharded databases


class Run:
    """One run of a backup. `plan` is None for a one-time backup.

    `wanted` says for each kind of destination whether its backup is to be a full one.
    """

    def __init__(
        self, node: Node, opened: OpenDatabase, configuration: Configuration, wanted: Mapping[str, bool],
        plan: Plan | None, operation_id: int = 0, owner: str = "",
    ) -> None:  # fmt: skip
        self.name = plan.name if plan else "One-time backup"
        operations = opened.operations
        self.operation = operations.start(operation_id or operations.next_id(), "DatabaseBackup", self.name, owner)
        self.ended = asyncio.Event()
        # If set, killing the run skips the backup that was due. Otherwise it would start again at once.
        self.is_scheduled = False
        self._node = node
        self._opened = opened
        self._configuration = configuration
        self._wanted = wanted
        self._key = status_key(node.state, opened.name, plan.id if plan else ONE_TIME)
        # A database keeps this id through all reshardings, so the task's retention still knows its earlier chains.
        self._mark = mark_name(values_id(node.state.records.shared(opened.name)), plan.id) if plan else ""
        self._shards = Shards(node.network, plain_name(opened.name))
        self._delivery: Delivery | None = None
        self._began_at = self._advanced_at = node.clock.now()
        self._size_bytes = 0  # at `_advanced_at`
        self._progress_reported_ms = node.clock.monotonic_ms()
        self._written_files: dict[str, Made] = {}

    def start(self, on_end: Callable[[], object] = lambda: None) -> None:
        running = self._opened.backups.runs.start(f"backup of {self._opened.name}", self._run())
        # Callbacks also follow a task that is cancelled before its first step.
        running.add_done_callback(lambda _: on_end())
        running.add_done_callback(lambda _: self._end())

    @property
    def progress(self) -> Progress:
        backup = None if self._delivery is None else self._delivery.backup
        so_far = (backup.is_full, backup.items, backup.size_bytes) if backup else (any(self._wanted.values()), 0, 0)
        return Progress(self.operation.id, self._began_at, self._advanced_at, self._node.clock.now(), *so_far)

    async def _run(self) -> None:
        errors = []
        async with self._opened.backups.turn, self._node.slots:
            for kind, is_full in self._wanted.items():
                try:
                    await self._deliver(kind, is_full)
                except OperationCanceled:
                    return
                except Exception as error:
                    note_failure(self._node, self._key, self.name, kind, error)
                    errors.append(error)
        if errors:
            self.operation.fail(errors[0])
        else:
            self.operation.complete(shapes.result(self._written_files, self._configuration.notes))

    def _end(self) -> None:
        """Record the end of the run in the task's status, whether it succeeded, failed or was killed."""
        is_killed = self.operation.killed.is_set()
        self.operation.fail(OperationCanceled("the backup was stopped"))  # No effect if it has already ended.
        with self._node.statuses.changing(self._key) as status:
            status.node = self._node.state.node_tag
            status.operation_id = self.operation.id
            status.progress = None
            kinds = self._configuration.destinations
            status.destinations = {
                kind: destination for kind, destination in status.destinations.items() if kind in kinds
            }
            if is_killed and self.is_scheduled:
                status.skipped_at = self._began_at
        self.ended.set()

    async def _deliver(self, kind: str, is_full: bool) -> None:
        """Write the backup to one kind of destination, record its status, and apply retention if that is due."""
        node = self._node
        began_at = node.clock.now()
        earlier = node.statuses.get(self._key).destinations.get(kind, DestinationStatus())
        destination = await self._run_in_thread(partial(node.places.destination, self._configuration, kind))
        if node.state.recovery.copy_hold.is_active:
            await self._run_in_thread(partial(refuse_place_of_original, destination, plain_name(self._opened.name)))
        file = await self._shards.retrying(partial(self._make, destination, is_full, earlier.last))
        full = earlier.full
        incremental = earlier.incremental
        if file is not None:
            self._written_files[kind] = file
            full, incremental = (file, None) if file.is_full else (full, file)
            written = f"{file.size_bytes:,} bytes to {file.directory}/{file.name} in {file.duration_ms} ms"
            log.info("backup", f"'{self.name}' wrote {written}", db=self._opened.name)
        place = self._configuration.place(kind)
        has_new_chain = full is not earlier.full
        is_retention_due = earlier.is_retention_due or has_new_chain
        with node.statuses.changing(self._key) as status:
            status.destinations[kind] = DestinationStatus(full, incremental, began_at, place, is_retention_due)
        if is_retention_due and full is not None:
            await self._delete_expired(kind, destination, full)

    async def _make(self, destination: Destination, is_full: bool, last: Made | None) -> Made | None:
        """Write one backup. Raises ShardMoved, and leaves nothing, if a resharding replaces a shard meanwhile."""
        self._delivery = delivery_of(self._node, self._opened, self._shards, self._configuration, self._mark)
        return await self._run_in_thread(partial(self._delivery.make, destination, is_full, last, self._may_be_behind))

    @property
    def _may_be_behind(self) -> bool:
        """Whether this instance may lack changes. Its backups must then not displace better ones."""
        return bool(doubt_about(self._opened, self._node.state))

    async def _delete_expired(self, kind: str, destination: Destination, full: Made) -> None:
        # Somebody who needs an old chain may have changed the task since the run began.
        plan = self._node.current_plan(self._key)
        if plan is None or self._may_be_behind or self._node.state.gossip.clock_watch.doubt():
            return
        now = self._node.clock.now()
        try:
            await self._run_in_thread(
                partial(delete_expired, destination, self._mark, full.folder, plan.retention, now)
            )
        except StorageFailed as error:
            raise StorageFailed(f"the backup succeeded, but expired backups were not deleted: {error}") from error
        with self._node.statuses.changing(self._key) as status:
            status.destinations.get(kind, DestinationStatus()).is_retention_due = False

    async def _run_in_thread(self, work: Callable[[], T]) -> T:
        """Run blocking work in a thread and report its progress. The work has ended on return, even after a kill."""
        self.operation.check_killed()
        job = Job(self._opened.name)
        running = asyncio.ensure_future(in_own_thread(lambda _: job.step(work), nice=limits.BACKUP_THREAD_NICE))
        try:
            while not self.operation.killed.is_set():
                finished, _ = await asyncio.wait({running}, timeout=limits.BACKUP_LOOK_MS / 1_000)
                if finished:
                    break
                self._report_progress()
        finally:
            job.cancel(OperationCanceled("the backup was stopped"))
            await asyncio.gather(running, return_exceptions=True)
        return running.result()

    def _report_progress(self) -> None:
        """Update the operation's progress, and at longer intervals the progress in the task's status."""
        if (size_bytes := self.progress.size_bytes) != self._size_bytes:
            self._size_bytes = size_bytes
            self._advanced_at = self._node.clock.now()
        self.operation.progress = shapes.progress(self.progress)
        if (now_ms := self._node.clock.monotonic_ms()) - self._progress_reported_ms >= limits.BACKUP_PROGRESS_MS:
            self._progress_reported_ms = now_ms
            with self._node.statuses.changing(self._key) as status:
                status.progress = self.progress


def delivery_of(
    node: Node,
    opened: OpenDatabase,
    shards: Shards,
    configuration: Configuration,
    mark: str,
    omitted_fields: Collection[str] = (),
) -> Delivery:
    """Return the delivery of one backup, of all shards if there are any. Its record lacks `omitted_fields`."""
    shard_map = node.state.sharded.maps.get(to_lower(opened.name))
    is_sharded = shard_map is not None and shard_map.all_shards()[0].number != ORIGINAL
    if is_sharded:
        source: ServedSource = ShardedSource(opened, shards, node.databases, node.state, node.clock)
    else:
        source = source_of(opened, node.state, node.clock)
    source.omitted_fields = omitted_fields
    source.omits_secrets = configuration.omits_secrets(is_database_encrypted=source.key is not None)
    return (ShardedDelivery if is_sharded else Delivery)(source, configuration, mark, node.clock)


def note_failure(node: Node, key: TaskKey, name: str, kind: str, error: Exception) -> None:
    """Log why the task `name` could not write to a kind of destination, and keep it in its status."""
    message = str(error) or type(error).__name__
    trace = {} if isinstance(error, PynoriError) else {"error": error}
    log.error("backup", f"'{name}' failed: {message}", db=key.database, **trace)
    with node.statuses.changing(key) as status:
        status.node = node.state.node_tag
        destination = status.destinations.setdefault(kind, DestinationStatus())
        destination.error = message
        destination.failed_at = node.clock.now()
        destination.failures += 1
