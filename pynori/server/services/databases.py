"""The service that looks after a node's databases in the background, and reports their health.

Most of this file collects Prometheus metrics: those of the databases, of replication, and of the SWIM gossip between
nodes. A *family* is Prometheus's term for one metric with all of its labelled values.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric

from pynori.cluster.membership.gossip import Gossip
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.replication.outgoing import OutgoingLink
from pynori.runtime.reporting.metrics import filled
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.system import resources
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.tenants.part import limit_families
from pynori.server.process import open_files

# name, sentence, field of the database's statistics
_DATABASE_GAUGES = (
    ("documents", "Documents of the database.", "documents"),
    ("tombstones", "Tombstones of the database.", "tombstones"),
    ("conflicts", "Documents that are in conflict.", "conflicts"),
    ("last_etag", "Etag of the last change.", "last_etag"),
    ("database_size_bytes", "Size of the database's files.", "size_bytes"),
    ("database_free_pages", "Pages of the data file that are free.", "free_pages"),
    ("queue_transactions", "User transactions that wait for the writer.", "queue_count"),
    ("queue_size_bytes", "Size of the user transactions that wait for the writer.", "queue_bytes"),
    ("scratch_size_bytes", "Memory of pages that are newer than the data file or still read.", "scratch_bytes"),
    ("readers", "Snapshots that are open.", "readers"),
)
# All since the database was opened.
_DATABASE_COUNTERS = (
    ("transactions", "User transactions handed to the writer.", "transactions"),
    ("transactions_failed", "User transactions that failed and were rolled back.", "transactions_failed"),
    ("transactions_refused", "User transactions refused because the writer's queue was full.", "transactions_refused"),
    ("commands", "Commands of user transactions that were committed.", "commands"),
    ("commits", "Commits, each of one or more user transactions.", "commits"),
    ("commits_inline", "Commits that were written without the journal's thread.", "commits_inline"),
    ("journal_syncs", "Syncs of the journal.", "syncs"),
    ("journal_written_bytes", "Bytes written to the journal.", "journal_bytes"),
    ("journal_whole_pages", "Pages logged whole.", "pages_whole"),
    ("journal_diff_pages", "Pages logged as a difference to their last state.", "pages_diff"),
    ("checkpoints", "Checkpoints of the journal into the data file.", "checkpoints"),
    ("checkpoint_pages", "Pages that checkpoints wrote into the data file.", "checkpoint_pages"),
    ("writer_waits", "Times that the writer waited for memory for pages.", "writer_waits"),
)


class DatabaseService(Service):
    """Reopens databases that have failed, unloads idle ones, and reports on all of them."""

    def __init__(
        self, databases: Databases, state: ClusterState, shard_leader_changes: Callable[[], int] | None
    ) -> None:
        self._databases = databases
        self._state = state
        self._shard_leader_changes = shard_leader_changes  # on a node of the key-value service

    async def run(self) -> None:
        await asyncio.gather(self._databases.watch(), self._databases.loading.run())

    def is_ready(self) -> bool:
        """Return False only if there are databases and none can be served. One failure must not disable the others."""
        databases = self._databases
        has_unserved = bool(databases.failures() or databases.files.copies.checking)
        return bool(databases.open_databases() or databases.unloaded or not has_unserved)

    def problems(self) -> list[Problem]:
        return self._databases.problems() + open_files.problems()

    def families(self) -> Iterator[Metric]:
        yield from server_families(self._databases, self._state)
        changes = CounterMetricFamily("raft_leader_changes", "Changes of leader by group.", labels=["group"])
        changes.add_metric(["cluster"], self._state.driver.leaders.changes)
        if self._shard_leader_changes is not None:
            changes.add_metric(["shards"], self._shard_leader_changes())
        yield changes


def server_families(databases: Databases, state: ClusterState) -> Iterator[Metric]:
    """The metrics of everything that is open."""
    opened = databases.open_databases()
    yield GaugeMetricFamily("pynori_databases", "Databases of this node.", value=len(databases.names()))
    yield GaugeMetricFamily("pynori_databases_open", "Databases that are open.", value=len(opened))
    yield GaugeMetricFamily(
        "pynori_databases_failed", "Databases that could not be opened.", value=len(databases.failures())
    )
    for name, sentence, value in (
        ("databases_unloaded", "Databases that are unloaded until their next request.", len(databases.unloaded)),
        ("open_files", "Files and sockets that the process has open.", resources.open_files()),
        ("open_files_max", "The limit of open files.", resources.open_files_max()),
    ):
        yield GaugeMetricFamily(f"pynori_{name}", sentence, value=value)
    yield GaugeMetricFamily("pynori_raft_index", "Index of the last applied command.", value=state.raft_index)
    yield from _gossip_families(state.gossip)
    yield from _database_families(opened)
    yield from _replication_families(opened)
    yield from limit_families(database.limits for database in opened)
    operations = GaugeMetricFamily("pynori_operations_running", "Long operations in progress.", labels=["database"])
    repeated_patches = CounterMetricFamily(
        "pynori_patches_repeated",
        "Patch requests that were retried because a document had changed.",
        labels=["database"],
    )
    slow_patches = CounterMetricFamily(
        "pynori_patches_long", "Patch scripts that ran in a child process because they were slow.",
        labels=["database"],
    )  # fmt: skip
    fallbacks = CounterMetricFamily(
        "pynori_prepared_query_fallbacks",
        "Stages of queries that ran in their Python form, not in the engine.",
        labels=["database"],
    )
    for instance in opened:
        operations.add_metric([instance.name], instance.operations.running())
        repeated_patches.add_metric([instance.name], instance.database.patches.repeated)
        slow_patches.add_metric([instance.name], instance.database.patches.long)
        fallbacks.add_metric([instance.name], instance.pipelines.python_stage_count)
    yield operations
    yield repeated_patches
    yield slow_patches
    yield fallbacks


LINK_LABELS = ("database", "destination", "task")  # two tasks may have one name; other instances have no task
# name, sentence, attribute of an outgoing link
_LINK_GAUGES = (
    ("connected", "1 while the link to another instance is open, else 0.", "is_connected"),
    ("accepted_etag", "Etag up to which the other instance has everything on disk.", "accepted"),
)
_LINK_COUNTERS = (
    ("items", "Items sent to another instance.", "sent_items"),
    ("batches", "Batches sent to another instance.", "sent_batches"),
    ("sent_bytes", "Bytes of batches sent to another instance, as they were sent.", "sent_bytes"),
)


def _gossip_families(gossip: Gossip) -> Iterator[Metric]:
    sights = gossip.sights()
    nodes = GaugeMetricFamily(
        "pynori_swim_nodes", "Other nodes of the cluster, by their state as seen from this node.", labels=["state"]
    )
    for state in Liveness:
        nodes.add_metric([to_lower(state.name)], sum(other_node.state is state for other_node in sights.values()))
    yield nodes
    times = GaugeMetricFamily(
        "pynori_swim_round_trip_seconds", "Round-trip time of probes to a node, smoothed.", labels=["node"]
    )
    for tag, sight in sights.items():
        if sight.round_trip_ms is not None:
            times.add_metric([tag], sight.round_trip_ms / 1_000)
    yield times
    counts = gossip.counts
    probes = CounterMetricFamily(
        "pynori_swim_probes",
        "Probes of nodes by outcome: direct response, indirect response, or none.",
        labels=["answered"],
    )
    for outcome, count in (("yes", counts.answered), ("other", counts.answered_to_others), ("no", counts.missed)):
        probes.add_metric([outcome], count)
    yield probes
    for name, sentence, value in (
        ("refuted", "Times that this node has refuted a suspicion that it had failed.", counts.refuted),
        ("sent", "Probe messages sent.", gossip.sent),
        ("sent_bytes", "Payload bytes of the probe messages sent.", gossip.sent_bytes),
    ):
        yield CounterMetricFamily(f"pynori_swim_{name}", sentence, value=value)
    yield GaugeMetricFamily(
        "pynori_swim_score",
        "Local health score: the extra periods that this node allows its probes.",
        value=gossip.score,
    )


def _replication_families(opened: list[OpenDatabase]) -> Iterator[Metric]:
    resolved = CounterMetricFamily(
        "pynori_conflicts_resolved", "Conflicts that rules have resolved on this node.", labels=["database"]
    )
    yield filled(resolved, (([instance.name], instance.replication.resolver.resolved) for instance in opened))
    links = [(link_labels(instance.name, link), link) for instance in opened for link in instance.replication.outgoing]
    for kind, rows in ((GaugeMetricFamily, _LINK_GAUGES), (CounterMetricFamily, _LINK_COUNTERS)):
        for name, sentence, attribute in rows:
            family = kind(f"pynori_replication_{name}", sentence, labels=LINK_LABELS)
            yield filled(family, ((labels, getattr(link, attribute)) for labels, link in links))


def link_labels(database: str, link: OutgoingLink) -> tuple[str, str, str]:
    """Return the values of LINK_LABELS."""
    return database, link.destination.name, str(link.destination.task_id or "")


def _database_families(opened: list[OpenDatabase]) -> Iterator[Metric]:
    readable = GaugeMetricFamily(
        "pynori_database_readable", "1 when the database's statistics can be read, else 0.", labels=["database"]
    )
    labelled_statistics = []
    for instance in opened:
        try:
            labelled_statistics.append(([instance.name], instance.database.statistics()))
        except PynoriError:
            # A broken database must not hide the metrics of the others.
            readable.add_metric([instance.name], 0)
        else:
            readable.add_metric([instance.name], 1)
    yield readable
    for kind, rows in ((GaugeMetricFamily, _DATABASE_GAUGES), (CounterMetricFamily, _DATABASE_COUNTERS)):
        for name, sentence, field in rows:
            family = kind(f"pynori_{name}", sentence, labels=["database"])
            yield filled(family, ((labels, getattr(statistics, field)) for labels, statistics in labelled_statistics))
