"""Runs a CDC sink in a server: connects the capture of `pynori.cdc` to the cluster, and reports its state.

A *CDC sink* (change data capture) is a task that turns the rows of PostgreSQL tables into documents. Its *capture*
first loads the tables, and then streams their changes from a replication slot. `CdcSink` starts the capture, and stores
its progress and failed documents in the cluster's state. It also registers the slot there, together with the
*alterations* that the sink has made in the source, so that both can be cleaned up later (`cdc_slots.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Future
from contextlib import closing, suppress
from typing import Any

import msgspec

from pynori import limits
from pynori.cdc.assembly import ORPHANS, orphans_prefix_of
from pynori.cdc.capture import Capture, Plan
from pynori.cdc.definition import parse_sink
from pynori.cdc.holdings import Holdings
from pynori.cdc.loading import ROW_SECURITY_ADVICE
from pynori.cdc.mapping import Key
from pynori.cdc.setup import Alteration
from pynori.cdc.slots import OWNER, Names, names_of, parse_lsn, read_slot
from pynori.cdc.state import State, read_state, state_id
from pynori.cdc.streaming import Activity
from pynori.cdc.undo import undo_harmful
from pynori.cdc.writer import FailedRow, TooManyFailures, Writer
from pynori.cluster.commands.task_statuses import status_id
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.model.strong import is_strong
from pynori.errors import InvalidArgument, PynoriError, Unavailable
from pynori.etl.definitions import UNENCRYPTED, Definition
from pynori.etl.folders import Folders
from pynori.etl.targets.sql import SqlTarget
from pynori.parts.fields import SWITCH, TEXT, typed
from pynori.parts.runner import Task
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.time.clock import wire_time
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.server.tasks.cdc_slots import alterations_of, registered_slots, slot_key, with_alterations
from pynori.server.tasks.etl.cdc_shards import ShardedHoldings, holdings_of
from pynori.server.tasks.etl.pipeline import Failure, Pipeline, Progress, Site
from pynori.server.tasks.etl.script_pipeline import check_channel
from pynori.server.tasks.responsible import ClusterHost
from pynori.sql.addresses import TITLES, SqlAddress, parse_address
from pynori.sql.connections import require_driver
from pynori.sql.postgresql import Session
from pynori.text.filters import lower

STREAM_START_S_MAX = 10.0  # a repair waits this long for a running task to begin its stream
STREAM_LOOK_S = 0.02

STATE_NAME = "StateName"  # a field of a definition: the name of its state document, if the task was renamed
_REPLACEMENTS = "Replacements"  # in a position: the `Replacement.count` that its failures were stored with
_FOREIGN = "Foreign"  # in the origin of a failure: `FailedRow.is_foreign`
_ORPHANS_COUNTED_MAX = 100_000  # of one collection
_STALE_ADVICE = (
    "Compare with `pynori etl verify`. `pynori etl reset` removes the task's documents without a row, unless another "
    "CDC sink fills the collection too. `pynori etl retry --discard` dismisses this warning, and the "
    "failed documents."
)
_DUPLICATES_ADVICE = (
    "Only one of these rows is shown. `pynori etl verify` lists the documents. Give the table 'PrimaryKeyColumns' that "
    "are unique, or correct the rows."
)


def validate_sink(task: dict[str, Any]) -> dict[str, Any]:
    """Check the fields that only a CDC sink has, and return the definition. Raises: InvalidArgument."""
    task = typed(task, **{OWNER: TEXT, STATE_NAME: TEXT, UNENCRYPTED: SWITCH})
    name = task.get("Name") or ""
    if not name.strip() or name[-1] in "/|" or len(name.encode()) > limits.ID_SIZE_BYTES_MAX // 2:
        raise InvalidArgument("a CDC sink must have a 'Name' of at most 256 bytes that does not end with '/' or '|'")
    parse_sink(task)
    return task


def source_address(string: Definition, folders: Folders) -> SqlAddress:
    """Return the address in a connection string, with the real paths of its files. Blocks. Raises: BadRequest.

    string: the definition of the connection string.
    """
    string = typed(string, ConnectionString=TEXT, FactoryName=TEXT)
    address = parse_address(string.get("ConnectionString") or "", string.get("FactoryName"))
    if address.kind != "postgresql":
        raise InvalidArgument(f"a CDC sink can read only from PostgreSQL, not from {TITLES[address.kind]}")
    require_driver(address.kind)
    return address.with_files(folders.allowed)


class CdcSink(Pipeline):
    """The only pipeline of a CDC sink. `string` is the definition of its source's connection string.

    It also implements `Surroundings`, through which its capture calls back. That protocol, in `cdc/writer.py`,
    describes the methods in the section "for the capture".
    """

    def __init__(self, site: Site, task: Definition, string: Definition) -> None:
        super().__init__(site, task, "", string)
        self.title = f"the CDC sink '{self.task_name}'"
        self._string = string
        self._host = ClusterHost(site.database, site.state, site.clock)
        self._slot_key = slot_key(site.database_id, self.first_id)
        self._state_name: str = task.get(STATE_NAME) or self.task_name
        self._replacement_count = 0  # of the definition, once it has run
        self._activity = Activity()
        self._holdings: Holdings | None = None  # of the last run
        self._is_running = False
        self._measuring: asyncio.Future[None] | None = None
        self._measured_ms = -float("inf")
        self._alterations: list[Alteration] = []  # replaced as a whole, since other threads read it
        self._orphan_count = 0
        self._orphans_etag = 0  # the last etag of the orphans' collection when they were counted

    async def run(self) -> None:
        """Run the capture. If too many documents fail, stay idle until the pipeline is replaced."""
        progress = self.stored()
        self.is_working = False
        # The stored failures are dropped if a user has asked to discard them since they were saved.
        latest = msgspec.convert(self._status().get(self.name, {}), Progress)
        kept_failures = latest.failures if latest.discards == self.discards else []
        failures = {failure.document_id: _failed_row(failure) for failure in kept_failures}
        if latest.generation != self.generation:  # A reset does not make another's documents the task's.
            failures = {id: failure for id, failure in failures.items() if failure.is_foreign}
        sink = parse_sink(self.task)
        self._replacement_count = sink.replaces.count
        address = await asyncio.to_thread(self.source_address)
        entry = registered_slots(self.site.state).get(self._slot_key)
        self._alterations = alterations_of(entry)
        plan = Plan(
            self._state_name,
            sink,
            address,
            self._source_names(),
            self.generation,
            is_reset=entry is not None and entry["Generation"] != self.generation,
            has_run=bool(progress.position),
            discards=self.discards,
        )
        self._holdings = holdings_of(self.site.database)
        writer = Writer(self._holdings, self.site.clock, self, failures)
        if latest.position.get(_REPLACEMENTS, 0) != self._replacement_count:
            writer.forget_owners()
        if progress.failures and not kept_failures:
            await self.report(failures, 0, progress.position.get("LastLsn", ""))
        capture = Capture(plan, writer)
        capture.activity.slot = self._activity.slot
        self._activity = capture.activity
        self._is_running = True
        try:
            with suppress(TooManyFailures):
                await capture.run()
        finally:
            self._is_running = False
        # `is_working` tells the runner that the run has made progress. A stop for failed documents counts as such.
        self.is_working = True
        await Task.run(self)  # waits until it is cancelled

    # ---- for the capture

    async def confirm_responsible(self) -> None:
        await self._host.confirm_majority()
        if not self._has_task() or not self._host.is_responsible(self):
            raise Unavailable("another node has taken over the task")

    def alterations(self) -> list[Alteration]:
        return self._alterations

    async def register_slot(self, alterations: Sequence[Alteration] = (), gone_oids: Collection[int] = ()) -> None:
        """Record the slot in the cluster's state, with new alterations and without those of `gone_oids`."""
        state = self.site.state
        names = self._source_names()
        registered = registered_slots(state).get(self._slot_key)
        remaining = [alteration for alteration in alterations_of(registered) if alteration.oid not in gone_oids]
        entry = {
            "Database": plain_name(self.site.database.name), "Slot": names.slot, "Publication": names.publication,
            "Generation": self.generation if registered is None else registered["Generation"],
            "ConnectionString": self._string["ConnectionString"], "FactoryName": self._string.get("FactoryName"),
        }  # fmt: skip
        entry = with_alterations(entry, [*remaining, *alterations])
        if entry != registered:
            await state.driver.propose("cdc_slot.put", {"key": self._slot_key, "entry": entry})
        self._alterations = alterations_of(entry)

    async def report(self, failures: dict[str, FailedRow], row_count: int, lsn: str) -> None:
        """Store the failed documents and the position, after `row_count` more rows have been applied."""
        before = self.stored()
        now = wire_time(self.site.clock.now())
        # A document that still fails with the same error keeps the time of its first failure.
        failed_at = {(failure.document_id, failure.error): failure.at for failure in before.failures}
        stored_failures = [
            Failure(
                id, "Transformation" if failure.is_of_script else "Load", failure.error,
                failed_at.get((id, failure.error), now), _origin(failure),
            )
            for id, failure in failures.items()
        ]  # fmt: skip
        loaded = before.loaded + row_count
        succeeded_at = now if row_count else before.succeeded_at
        position = {"LastLsn": lsn, _REPLACEMENTS: self._replacement_count}
        if row_count > 0:
            self.is_working = True
        await self.save(
            Progress(self.generation, self.retries, self.discards, position, stored_failures, loaded, succeeded_at)
        )

    async def shared_collections(self) -> frozenset[str]:
        """Return the collections, in lower case, that other CDC sinks of the database fill."""
        others = (task for task in self._tasks() if status_id(task) != self.first_id)
        return frozenset(lower(table.collection_name) for task in others for table in parse_sink(task).tables)

    async def replicated_etag(self) -> int | None:
        """Return the etag up to which all other Members have this instance's writes, or None if none can be lost.

        Shards lose none, but the run ends when they are replaced.
        """
        if isinstance(self._holdings, ShardedHoldings):
            await self._holdings.settle()
            return None
        state = self.site.state
        if not self._has_task():
            return 0
        topology = state.records.topology(self.site.database.name)
        if len(topology.instances) == 1 or is_strong(state.records.shared(self.site.database.name)):
            return None
        accepted = self.site.replicated()
        member_etags = (accepted.get(tag, 0) for tag in topology.members if tag != state.node_tag)
        return min(member_etags, default=self.site.database.last_etag)

    # ---- for a verification

    def captured_tables(self, address: SqlAddress, reads: Callable[[str], bool]) -> set[tuple[str, str]]:
        try:
            source = parse_address(self._string.get("ConnectionString") or "", self._string.get("FactoryName"))
        except InvalidArgument:
            return set()
        if source.location != address.location:
            return set()
        roots = (root for root in parse_sink(self.task).enabled_tables if reads(root.collection_name))
        return {table.source for root in roots for table in root.walk()}

    def source_address(self) -> SqlAddress:
        """Return the address of the PostgreSQL source. Blocks. Raises: BadRequest."""
        address = source_address(self._string, self.site.folders)
        check_channel(self.site, SqlTarget, self.task, self._string)
        return address

    def read_state(self, holdings: Holdings) -> State | None:
        """Return the state of this generation, if the instance has one. Raises: OperationFailed."""
        state, _ = read_state(holdings, self._state_name)
        return state if state is not None and state.generation == self.generation else None

    async def refresh(self, documents: list[tuple[str, Key]]) -> None:
        """Have the stream read documents, given by collection and key, from the source again. Raises: Unavailable."""
        with suppress(TimeoutError):
            async with asyncio.timeout(STREAM_START_S_MAX):  # it has caught up as soon as its load has ended
                while self._is_running and self._activity.phase != "streaming":
                    await asyncio.sleep(STREAM_LOOK_S)
        if not self._is_running or self._activity.phase != "streaming":
            raise Unavailable("the task is not following its source")
        done: Future[None] = Future()
        self._activity.repairs.put((documents, done))
        await asyncio.wrap_future(done)

    # ---- for operators

    def status(self) -> tuple[str, str | None]:
        is_connecting = self._is_running and self._activity.phase == "connecting"
        return ("Reconnect", None) if is_connecting else super().status()

    def details(self) -> dict[str, Any]:
        """Return the fields of RavenDB's OngoingTaskCdcSink that describe the task's activity."""
        progress = self.stored()
        now = self.site.clock.now()
        heard_at = self._activity.heard_at
        batch_at = progress.succeeded_at and parse_timestamp(progress.succeeded_at)
        return {
            "LastCheckpoint": progress.position.get("LastLsn"),
            "LastBatchTime": progress.succeeded_at,
            "SecondsSinceLastBatch": (now - batch_at).total_seconds() if batch_at else None,
            "LastActivityTime": heard_at and wire_time(heard_at),
            "SecondsSinceLastActivity": heard_at and (now - heard_at).total_seconds(),
            "HealthIssue": next((problem.text for problem in self.problems()), None),
        }

    def backlog(self) -> dict[str, Any]:
        activity = self._activity
        if activity.slot is None or not self._host.is_responsible(self):
            return {}
        applied_lsn = max(activity.slot.confirmed_lsn, parse_lsn(self.stored().position.get("LastLsn")))
        lag_bytes = max(0, activity.slot.end_lsn - applied_lsn)
        return {
            "Phase": activity.phase if self._is_running else "waiting",
            "HeldWalBytes": activity.slot.held_bytes,
            "LagWalBytes": lag_bytes,
            "LagSeconds": self._lag_seconds() if lag_bytes else 0.0,
            "Orphans": self._orphan_count,
        }

    def problems(self) -> list[Problem]:
        problems = super().problems()
        slot = self._activity.slot
        if slot is not None and slot.held_bytes > limits.CDC_HELD_WAL_BYTES_WARN:
            text = f"{self.title} makes PostgreSQL keep {format_size(slot.held_bytes)} of WAL"
            advice = "Let the task catch up or remove it, before the source's disk is full."
            problems.append(Problem(f"cdc-wal/{self.id}", text, advice, severity=Severity.HINT))
        if titles := self._activity.restricted_tables:
            text = f"{self.title} cannot load {', '.join(titles)} or repair documents, because of row-level security"
            problems.append(Problem(f"cdc-row-security/{self.id}", text, ROW_SECURITY_ADVICE, severity=Severity.HINT))
        if warnings := self._activity.staleness_warnings:
            problems.append(Problem(f"cdc-stale/{self.id}", f"{self.title}: {'; '.join(warnings)}", _STALE_ADVICE))
        if warnings := self._activity.duplicate_warnings:
            problems.append(
                Problem(f"cdc-duplicates/{self.id}", f"{self.title}: {'; '.join(warnings)}", _DUPLICATES_ADVICE)
            )
        return problems

    async def measure_backlog(self) -> None:
        """Count the orphans, and measure the slot unless a running stream does so.

        A task that does not stream is the one that makes PostgreSQL keep the most WAL.
        """
        await self._count_orphans()
        now_ms = self.site.clock.monotonic_ms()
        is_streaming = self._is_running and self._activity.phase == "streaming"
        is_measuring = self._measuring is not None and not self._measuring.done()
        is_outdated = now_ms - self._measured_ms >= limits.CDC_CHECK_PERIOD_MS / 2
        is_due = is_outdated and not is_streaming and not is_measuring and not self._host.why_held()
        if is_due and self._slot_key in registered_slots(self.site.state) and self._host.is_responsible(self):
            self._measured_ms = now_ms
            # A running task undoes its harmful alterations itself. But those of a task that is disabled or stopped can
            # harm the source as well.
            alterations = (
                None if self._is_running else alterations_of(registered_slots(self.site.state)[self._slot_key])
            )
            self._measuring = asyncio.ensure_future(asyncio.to_thread(self._measure_slot, alterations))
            await asyncio.wait([self._measuring], timeout=1)

    def end(self, is_removed: bool) -> None:
        """Delete the state document if the task has been removed from the database."""
        if is_removed and not self._has_task():
            with suppress(PynoriError):
                deletion = self.site.database.delete(state_id(self._state_name))
                # Retrieve any error, so that it is not logged as unhandled.
                deletion.add_done_callback(lambda done: done.cancelled() or done.exception())

    def _lag_seconds(self) -> float:
        if self._is_running and self._activity.phase == "streaming":
            return self._activity.lag_seconds
        # Without a stream, the lag is the time since the source was last heard from, or else since the last batch.
        last_contact = self._activity.heard_at
        if not last_contact and (succeeded_at := self.stored().succeeded_at):
            last_contact = parse_timestamp(succeeded_at)
        return (self.site.clock.now() - last_contact).total_seconds() if last_contact else 0.0

    def _has_task(self) -> bool:
        """Return whether the database record still has this sink."""
        return any(status_id(task) == self.first_id for task in self._tasks())

    def _tasks(self) -> Sequence[Definition]:
        """Return the definitions of all CDC sinks that the database has now."""
        records, name = self.site.state.records, self.site.database.name
        if not records.has(name):
            return ()
        return records.shared(name).get("CdcSinks") or ()

    def _source_names(self) -> Names:
        """Return the names of this sink's replication slot and publication."""
        return names_of(self.task, self.site.database_id, self.first_id)

    async def _count_orphans(self) -> None:
        """Count the stand-ins for missing parent rows (see `cdc/assembly.py`), if their collection has changed."""
        database = self.site.database
        etag = database.collection_etags().get(ORPHANS, 0)
        may_have_changed = etag != self._orphans_etag or database.neighbours is not None
        if may_have_changed and self._host.is_responsible(self):
            prefixes = [orphans_prefix_of(table.collection_name) for table in parse_sink(self.task).enabled_tables]
            with suppress(PynoriError):  # with a shard down, the last count stays
                holdings = holdings_of(database)
                counts = (holdings.count(prefix, _ORPHANS_COUNTED_MAX) for prefix in prefixes)
                self._orphan_count = await asyncio.to_thread(lambda: sum(counts))
                self._orphans_etag = etag

    def _measure_slot(self, alterations: Sequence[Alteration] | None) -> None:
        """Read the slot. With alterations, also undo those that keep the application from writing."""
        with suppress(PynoriError), closing(Session(source_address(self._string, self.site.folders))) as session:
            self._activity.slot = read_slot(session, self._source_names().slot)
            if alterations is not None:
                undo_harmful(session, self._source_names().publication, alterations)


def _origin(failure: FailedRow) -> list[Any]:
    return [failure.collection, failure.key, *([_FOREIGN] if failure.is_foreign else [])]


def _failed_row(failure: Failure) -> FailedRow:
    collection, key, *flags = failure.origin
    is_of_script = failure.step == "Transformation"
    return FailedRow(
        collection, key and tuple(key), failure.error, is_foreign=_FOREIGN in flags, is_of_script=is_of_script
    )
