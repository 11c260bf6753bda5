"""One database of this node that serves requests: its files, and the parts that live as long as these are open.

A *part* is one feature of an open database, such as its indexes or its replication. `OpenDatabase` creates the parts,
passes each change of the record on to them, collects their problems, and closes them in reverse order. A new part is a
subclass of `Part`. It is added in `parts/assembly.py`, or in `OpenDatabase` if it needs the cluster.

An instance that is being removed from its node is *retired*: it refuses requests, but still replicates. It is *sealed*
once no earlier request can write to it any more. An instance on disk is sealed by reopening it. One in memory cannot be
reopened, so it refuses further writes instead.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import OWN_ID_TAGS, Record, group_id, values_id
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database, DatabaseStatistics
from pynori.documents.series.deleted_ranges import DeletedRanges
from pynori.errors import DatabaseDoesNotExist, PynoriError
from pynori.etl.folders import Folders
from pynori.indexes.worker import IndexThreads
from pynori.letters import to_lower
from pynori.parts.assembly import Parts
from pynori.parts.collections.part import CollectionOperations
from pynori.parts.part import Part
from pynori.parts.rules_file import RulesFile
from pynori.queries.pipeline.cache import Pipelines
from pynori.queries.pipeline.held import HeldMoments
from pynori.queries.running import RunningQueries
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.time.clock import Clock
from pynori.server.base.operations import Operation, Operations
from pynori.server.databases.record_checks import why_failed
from pynori.server.parts.changes.feed import ChangeFeed
from pynori.server.parts.cluster_transactions import ClusterTransactions
from pynori.server.parts.collection_operations import ClusterSite
from pynori.server.parts.first_copy import FirstCopy
from pynori.server.parts.holds import Holds
from pynori.server.parts.indexes import DatabaseIndexes
from pynori.server.parts.latest_writes import wait_for_latest_writes
from pynori.server.parts.replication import DatabaseReplication
from pynori.server.parts.replication_health import ReplicationHealth
from pynori.server.parts.sharding.instance import DatabaseShard, ShardHost
from pynori.server.parts.strong.instance import StrongInstance, StrongNode
from pynori.server.parts.strong.mode import Mode
from pynori.server.parts.tenants.part import DatabaseLimits, Tenants
from pynori.server.parts.unique_rules import DatabaseUniqueRules
from pynori.server.tasks.backups.part import DatabaseBackups
from pynori.server.tasks.dependants import list_dependants
from pynori.server.tasks.etl.part import DatabaseEtl
from pynori.server.tasks.etl.pipeline import Site
from pynori.server.tasks.replication_standby import ReplicationStandby
from pynori.server.tasks.responsible import ClusterHost
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.subscriptions.part import Subscriptions
from pynori.upgrade.server.old_rules import OldRules

UNFOLLOWED = "a record that cannot be followed"  # the name under which tombstones are held meanwhile


@dataclass(slots=True)
class UnloadedDatabase:
    """A database of this node that the next request loads, and what is known of it from when it was last open."""

    group_id: str
    statistics: DatabaseStatistics | None = None
    problems: list[Problem] = field(default_factory=list)
    remembered: dict[type[Part], Any] = field(default_factory=dict)
    lacks_files: bool = False  # It should be open, and is loaded as soon as there are enough file descriptors.


class OpenDatabase:
    """One database of this node that serves requests. `open` before use."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, index_path: Path | None, threads: IndexThreads,
        clock: Clock, tenants: Tenants | None = None, etl_folders: Folders | None = None,
        shard_host: ShardHost | None = None, strong_node: StrongNode | None = None,
    ) -> None:  # fmt: skip
        self.database = database
        self.name: str = record["DatabaseName"]
        self.group_id = group_id(record)  # a later database of the same name has another one
        self.values_id = values_id(record)  # the same, but shared by all shards of a database
        self.used_ms = clock.monotonic_ms()  # when somebody used it last
        self.woken_ms = self.used_ms  # of the last event other than a request that calls for checks
        self.may_rest = False  # See `polls.py`.
        self.on_wake: Callable[[OpenDatabase], None] | None = None  # set while requests can find it
        # A retired instance refuses requests. It is sealed if it has done so since it was opened, for only then no
        # write of an earlier request can follow.
        self.is_retired = self.is_sealed = Topology.of_record(record).is_retired(state.node_tag)
        self.disk_failure = ""  # why clients should use another instance for the time being
        self.topology_stamp = 0  # of the record that the parts follow
        self.checked_stamp = 0  # of the topology under which the files were last found in place
        self.files_lost = ""  # why it takes no documents any more
        # An empty write that a retired in-memory instance submits last. When it is done, all earlier writes are too.
        self._last_write: asyncio.Future[Any] | None = None
        self._state = state
        self._clock = clock
        self.running_queries = RunningQueries()  # A query ends when the snapshots that it reads are closed.
        self.staged_batches: dict[str, Any] = {}  # by their ids; see `http/batch/staging.py`
        self.deleted_ranges = DeletedRanges(database, clock)
        self._record_problems: list[Problem] = []  # why parts could not follow the record as it is now
        self._strong_node = strong_node
        self.mode = Mode(database, record, state, self._make_strong_instance, self._follow_switch)
        self.strong = self.mode.instance  # A conversion changes it while the database is open.
        self._parts = parts = Parts(database, ClusterHost(database, state, clock))
        self.time_rules = parts.time_rules
        self.tasks = parts.tasks
        self.revisions = parts.revisions
        self.catalog = parts.catalog
        self.rules_file = parts.add(RulesFile(database, self.catalog))
        parts.add(OldRules(self.name, state))
        parts.add(self.mode)
        self.unique = parts.add(DatabaseUniqueRules(database, record, state))
        parts.add(FirstCopy(database, record, state.node_tag, clock))
        self.shard = parts.add(DatabaseShard(database, record, state, shard_host))
        self.shard.on_look = self._seal_in_memory
        self.indexes = parts.add(DatabaseIndexes(database, record, state, index_path, threads, clock))
        self.limits = parts.add(DatabaseLimits(database, record, state, self.indexes, tenants or Tenants(), clock))
        self.pipelines = Pipelines(database, self.indexes, clock, self.running_queries)
        self.held_moments = HeldMoments(self.pipelines)
        self.transactions = parts.add(ClusterTransactions(database, record, state, self._resolve_conflicts))
        self.replication = parts.add(DatabaseReplication(database, record, state, self.transactions, self.tasks, clock))
        self.holds = parts.add(Holds(database, state, self.transactions, self._has_all_documents))
        parts.add(ReplicationHealth(database, self.replication, clock))
        parts.add(ReplicationStandby(database, record, state, self.replication))
        self.changes = parts.add(ChangeFeed(database, self.indexes, state))
        has_history = database.last_etag > 0 or not state.files.is_unmade(self.name)
        self.operations = parts.add(Operations(clock, self._operation_changed, has_history))
        if shard_host is not None and self.database.options.buckets is not None:
            self.operations.start_at_random(shard_host.rand)
        self._spread_operation_ids()
        self.backups = parts.add(DatabaseBackups(database, state))
        store = ClusterSubscriptions(state, self.name, shard_host.network if shard_host else None)
        wait_for_members = partial(wait_for_latest_writes, state, self.name, self.replication.side)
        self.subscriptions = parts.add(Subscriptions(database, self.tasks, store, self.time_rules, wait_for_members))
        site = Site(database, self.group_id, state, clock, etl_folders or Folders(), self.replication.complete_etags)
        self.etl = parts.add(DatabaseEtl(site, self.tasks))
        dependants = partial(list_dependants, state, self.name, store)
        cluster_site = ClusterSite(self.name, state, self.mode, self.shard, self.indexes, dependants)
        self.collection_operations = parts.add(CollectionOperations(database, self.tasks, cluster_site))

    @property
    def is_strong(self) -> bool:
        """Whether it gives the guarantees of a strong database. A shard with one copy does so without a log."""
        return self.strong is not None or self.shard.instance is not None

    def _make_strong_instance(self, record: Record) -> StrongInstance:
        assert self._strong_node is not None
        return StrongInstance(self.database, record, self._state, self._strong_node, self.wake)

    def wake(self) -> None:
        """Have the node's periodic checks visit this database in every round for a while."""
        self.woken_ms = self._clock.monotonic_ms()
        if self.on_wake is not None:
            self.on_wake(self)

    def _follow_switch(self) -> None:
        self.strong = self.mode.instance
        self._spread_operation_ids()
        self.follow()

    def _spread_operation_ids(self) -> None:
        """Keep a client that asks another member of a strong database from getting an unrelated operation."""
        if self.strong is not None and self._strong_node is not None:
            self.operations.start_at_random(self._strong_node.sequences.rand)

    async def open(self) -> None:
        """Open the indexes. When that fails the database is closed."""
        try:
            if self.strong is not None:
                await self.strong.open()
            await self.shard.open()
            self.holds.recover()
            await self.indexes.open()
            await self.limits.look()  # before the first write
        except BaseException:
            await self.close()
            raise

    @property
    def record(self) -> Record:
        """A copy of the database's complete record."""
        record = self._state.records.get(self.name)
        if record is None:
            raise DatabaseDoesNotExist(self.name)
        return record

    def follow(self) -> None:
        """Apply the current database record to every part.

        A part that fails keeps its old settings, and is reported as a problem.
        """
        record = self._state.records.get(self.name)
        # Ignore the record of a later database of the same name. This one is about to be closed.
        if record is None or group_id(record) != self.group_id:
            return
        record = self.mode.take_record(record)
        if self._strong_node is not None and self.mode.is_switching:
            self._strong_node.converted.add(to_lower(self.name))
        topology = Topology.of_record(record)
        self.topology_stamp = topology.stamp
        self.is_retired = topology.is_retired(self._state.node_tag) or (self.is_retired and self._has_left(topology))
        self.database.precedence.is_replicated = len(topology.instances) > 1 and self.strong is None
        self.may_rest = self.strong is not None and len(topology.members) == len(topology.instances) > 1
        self.wake()
        cannot_reopen = self.database.directory is None or bool(self.files_lost)  # closing would lose unsent writes
        self.is_sealed = self.is_retired and (self.is_sealed or cannot_reopen)
        self._seal_in_memory()
        client = record["Client"] if isinstance(record["Client"], dict) else None  # a stored one may be any value
        self.database.id_separator = self._state.client_configuration.id_separator(client)
        if record.get(OWN_ID_TAGS) and not self.database.is_restored:
            self.database.mark_restored()
        self._record_problems = []
        for part in self._parts:
            try:
                part.follow(record)
            except Exception as error:
                reason = f"{type(part).__name__} cannot apply the database record: {why_failed(record, error)}"
                self._record_problems.append(Problem(f"record/{type(part).__name__}", reason))
                log.error("databases", f"database {self.name}: {reason}", error=error, db=self.name)
        if self._record_problems:
            # Keep all tombstones, because it is unknown which readers still need them.
            self.database.tombstones.hold(UNFOLLOWED, 0)
        else:
            self.database.tombstones.release(UNFOLLOWED)

    def _has_left(self, topology: Topology) -> bool:
        """Return whether this instance has been removed from its group, and is about to be closed."""
        tag = self._state.node_tag
        return tag not in topology.instances or self._state.files.has_earlier_instance(self.name, tag)

    def _has_all_documents(self) -> bool:
        return self.replication.completeness.is_complete

    def _resolve_conflicts(self, ids: Sequence[str]) -> None:
        self.replication.resolver.found(ids)

    def _operation_changed(self, operation: Operation) -> None:
        self.changes.operation_changed(operation)
        self.shard.operation_changed(operation)

    def stamp_to_report(self, topology: Topology) -> int:
        """Return the stamp for a report of this instance.

        A retired instance is deleted on the strength of a report with the current stamp. So the instances that stay
        give that only when they have found their own files in place since the retirement.
        """
        is_keeper = not self.is_retired and any(map(topology.is_retired, topology.instances))
        if is_keeper and self.database.directory is not None:
            return min(topology.stamp, self.checked_stamp)
        return topology.stamp

    def follow_other_groups(self) -> None:
        """Apply a change of another shard's record to the parts that depend on it."""
        if not self._state.records.has(self.name):
            return
        record = self._state.records.shared(self.name)
        if group_id(record) == self.group_id:
            self.shard.follow(record)
            self.replication.follow(record)

    def _seal_in_memory(self) -> None:
        """Refuse the later writes of requests that are running, such as bulk inserts, while the instance is retired."""
        if self.database.directory is not None:
            return
        if self.is_retired and self._last_write is None and self.shard.is_settled:
            with contextlib.suppress(PynoriError):  # a database that has failed writes nothing
                self._last_write = self.database.finish_writes()
                reason = f"database '{self.name}' is being removed from node {self._state.node_tag}"
                self.database.admission.refuse_writes(reason)
        elif not self.is_retired and self._last_write is not None:
            self._last_write = None
            self.database.admission.accept_writes()

    @property
    def has_final_vector(self) -> bool:
        """Whether the instance is sealed, and has finished the writes that came before."""
        if self.database.directory is None and self.shard.instance is not None and self._last_write is None:
            return False
        return self.is_sealed and self.shard.is_settled and (self._last_write is None or self._last_write.done())

    def problems(self) -> list[Problem]:
        """What does not work in this database."""
        problems = [*self._record_problems, *(problem for part in self._parts for problem in part.problems())]
        return [problem.of(self.name) for problem in problems]

    def is_busy(self) -> bool:
        """Whether it has to stay loaded at the moment. One that has failed waits for its recovery."""
        try:
            return self.database.failure is not None or any(part.is_busy() for part in self._parts)
        except PynoriError:
            return True

    def remember(self) -> UnloadedDatabase:
        """Return the summary that represents this database while it is unloaded."""
        remembered = {type(part): part.remember() for part in self._parts}
        problems = [problem for problem in self.problems() if problem.severity is not Severity.HINT]
        unloaded = UnloadedDatabase(self.group_id, None, problems, remembered)
        with contextlib.suppress(PynoriError, OSError):
            unloaded.statistics = self.database.statistics()
        return unloaded

    def recall(self, unloaded: UnloadedDatabase) -> None:
        """Give each part what it has remembered when the database was unloaded."""
        for part in self._parts:
            if type(part) in unloaded.remembered:
                part.recall(unloaded.remembered[type(part)])

    async def close(self) -> None:
        """Close the parts, the last one first, then the files."""
        self.mode.begin_closing()
        self.database.precedence.end_transactions()  # Parts finish their writes, which must not wait for those.
        self.held_moments.close()
        await self._parts.close()
        await self.database.close()
