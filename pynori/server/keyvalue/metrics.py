"""The metrics of the shards and of their store. No label names a shard, so a scrape stays small."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import accumulate

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from pynori_core.lsm import DURATION_BOUNDS_MS

from pynori.keyvalue.types import Summary
from pynori.server.keyvalue.hosting import Hosting, Surroundings

# name, key of the statistics, sentence
_LSM_GAUGES = (
    ("lsm_wal_size_bytes", "journal_bytes", "Size of the files of the write-ahead log."),
    ("lsm_sstable_size_bytes", "run_bytes", "Size of the files of the sorted runs."),
    ("lsm_sstable_count", "run_files", "Files of the sorted runs."),
    ("lsm_sorted_runs", "runs", "Sorted runs. A read may have to look at each."),
    ("lsm_memtable_size_bytes", "memtable_bytes", "Size of the memtables."),
    ("lsm_cache_size_bytes", "cache_bytes", "Size of the block cache."),
    ("lsm_compaction_debt_bytes", "debt_bytes", "Data that compactions have yet to merge."),
    ("lsm_write_pressure", "pressure", "How much writes are throttled, from 0 to 1000."),
)
_LSM_COUNTERS = (
    ("lsm_wal_written_bytes", "logged_bytes", "Bytes written to the write-ahead log."),
    ("lsm_wal_syncs", "syncs", "Syncs of the write-ahead log."),
    ("lsm_flushed_bytes", "flushed_bytes", "Bytes written by flushes of memtables."),
    ("lsm_compacted_bytes", "compacted_bytes", "Bytes written by compactions."),
    ("lsm_cache_hits", "cache_hits", "Blocks that were found in the cache."),
    ("lsm_cache_misses", "cache_misses", "Blocks that were read from files."),
)
_HOST_GAUGES = (("raft_log_size_bytes", "log_bytes", "Size of the Raft logs of the shards."),)
_HOST_COUNTERS = (
    ("raft_elections", "elections", "Elections that this node has begun in shards."),
    ("raft_frames_sent", "frames_sent", "Frames sent to other nodes. One frame has the messages of many shards."),
    ("raft_sent_bytes", "bytes_sent", "Bytes of those frames."),
    ("raft_snapshots_sent", "snapshots_sent", "Whole shards that were sent to new or lagging replicas."),
    ("raft_snapshots_received", "snapshots_received", "Whole shards that were received."),
    ("kv_requests_forwarded", "forwarded", "Requests that were forwarded to the leader of their shard."),
)


def families(around: Surroundings, hosting: Hosting | None) -> Iterator[Metric]:
    """Yield the metrics. All of them exist from the start, even while the shards are not open."""
    yield _compactions(hosting)
    statistics = {} if hosting is None else hosting.disk.lsm.statistics()
    counters = {} if hosting is None else hosting.host.counters()
    yield from _plain(GaugeMetricFamily, _LSM_GAUGES, statistics)
    yield from _plain(CounterMetricFamily, _LSM_COUNTERS, statistics)
    yield from _plain(GaugeMetricFamily, _HOST_GAUGES, counters)
    yield from _plain(CounterMetricFamily, _HOST_COUNTERS, counters)
    shards = Summary() if hosting is None else hosting.host.summary()
    replicas = GaugeMetricFamily("kv_shard_replicas", "Replicas of shards on this node, by role.", labels=["role"])
    for role in ("leader", "follower", "idle"):
        replicas.add_metric([role], shards.roles[role])
    yield replicas
    table = around.table
    without_quorum_count = len(shards.without_quorum)
    down = {id for id in table.nodes if table.is_down(id)}
    under_replicated_count = (
        sum(not down.isdisjoint(entry["replicas"]) for entry in table.started.values()) if down else 0
    )
    for name, value, help_text in (
        ("kv_shards_started", len(table.started), "Shards of the cluster that have been used."),
        ("kv_shards_without_quorum", without_quorum_count, "Replicas on this node that reach no majority."),
        (
            "kv_shards_under_replicated",
            under_replicated_count,
            "Shards of the cluster with a replica on a failed node.",
        ),
        ("kv_shards_to_move", len(table.misplaced()), "Shards of the cluster that rebalancing has yet to move."),
        ("kv_cluster_view_epoch", table.epoch, "The epoch of the cluster view on this node."),
    ):
        yield GaugeMetricFamily(name, help_text, value=value)


def _plain(
    kind: type[GaugeMetricFamily | CounterMetricFamily],
    rows: tuple[tuple[str, str, str], ...],
    values: Mapping[str, int],
) -> Iterator[Metric]:
    for name, key, sentence in rows:
        yield kind(name, sentence, value=values[key] if values else 0)


def _compactions(hosting: Hosting | None) -> Metric:
    family = HistogramMetricFamily(
        "lsm_compaction_duration_ms",
        "Duration of flushes (L0), merges of recent runs (L1) and of all runs (L2), in milliseconds.",
        labels=["level", "result"],
    )
    bounds = [*(str(float(bound)) for bound in DURATION_BOUNDS_MS), "+Inf"]
    if hosting is None:
        return family
    for row in hosting.disk.lsm.durations():
        buckets = list(zip(bounds, accumulate(row["counts"]), strict=True))
        family.add_metric([row["level"], row["result"]], buckets, row["sum_ms"])
    return family
