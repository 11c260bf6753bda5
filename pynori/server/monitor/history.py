"""The key figures of this node over the last hour, such as request rates, latencies and memory.

The monitor calls `History.sample` periodically. That takes a *reading* of the running counters, and stores the
difference from the previous reading as a `Sample`. The samples are kept only in memory, so they are lost at a restart.
"""

from __future__ import annotations

import contextlib
import os
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from pynori import limits
from pynori.errors import PynoriError
from pynori.runtime.reporting.metrics import DURATION_BOUNDS_MS, Metrics
from pynori.runtime.system import resources
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.monitor.alerts import Alerts
from pynori.server.monitor.lag import LagWatch
from pynori.server.monitor.machine import Durations, disk_durations

_READS = ("get", "multi_get", "scan")
_WRITES = ("put", "delete", "batch", "patch", "bulk_insert")
_QUERIES = ("query", "stream")
_NO_FAILURES = ("success", "cas_failed", "cas_not_found")  # statuses of the key-value service


class Sample(msgspec.Struct, rename="pascal", gc=False):
    """The figures at one time. Rates and latencies cover the time since the previous sample."""

    time: str
    requests_per_second: float
    errors_per_second: float
    reads_per_second: float
    writes_per_second: float
    queries_per_second: float
    latency_p50_ms: float
    latency_p99_ms: float
    cpu_percent: float
    memory_bytes: int
    disk_free_bytes: int
    syncs_per_second: float
    sync_ms: float
    indexed_per_second: float
    stale_indexes: int
    index_lag_seconds: float
    replication_lag_seconds: float
    alerts: int


@dataclass(frozen=True, slots=True)
class _Reading:
    """The counters at one time."""

    at_ms: float
    cpu_seconds: float
    operations: Counter[str]
    errors: int
    latencies: Durations
    syncs: Durations
    indexed: dict[tuple[str, str], int]  # by database and index
    etags: dict[str, int]  # by database


class History:
    def __init__(
        self, metrics: Metrics, lag: LagWatch, alerts: Alerts, free_bytes: Callable[[], int], clock: Clock
    ) -> None:
        self._metrics = metrics
        self._lag = lag
        self._alerts = alerts
        self._free_bytes = free_bytes
        self._clock = clock
        self._samples = deque[tuple[float, Sample]](maxlen=limits.MONITOR_SAMPLES_KEPT)
        self._sampled = self._read()
        self._recent = (self._sampled, self._sampled)  # the last two readings, of samples or for callers

    def sample(self) -> None:
        before = self._sampled
        self._sampled = self._read()
        self._samples.append((self._sampled.at_ms, self._sample_between(before, self._sampled)))
        self._advance(self._sampled)

    def samples(self, seconds: float) -> list[Sample]:
        from_ms = self._clock.monotonic_ms() - seconds * 1_000
        return [sample for at_ms, sample in self._samples if at_ms > from_ms]

    def latest_of_node(self) -> Sample:
        """Return the node's figures between the last two readings, with the present time."""
        return self._sample_between(*self._recent)

    def latest(self) -> tuple[Sample, list[dict[str, Any]]]:
        """Return the current figures of the node and of each database.

        Rates are measured from an earlier reading that is at least MONITOR_FRESH_MS old.
        """
        now = self._read()
        self._advance(now)
        before = self._recent[0]
        seconds = max(now.at_ms - before.at_ms, 1) / 1_000
        databases = []
        for lag in self._lag.measure():
            name = lag.opened.name
            etag = now.etags.get(name, 0)
            with contextlib.suppress(PynoriError):
                databases.append({
                    "Name": name, "Documents": sum(lag.opened.database.collections().values()),
                    "WritesPerSecond": round(max(0, etag - before.etags.get(name, etag)) / seconds, 1),
                    "Indexes": len(lag.indexes), "StaleIndexes": lag.stale_count,
                    "IndexLagSeconds": lag.index_seconds, "ReplicationLagSeconds": lag.link_seconds,
                    "Conflicts": lag.opened.database.conflict_count,
                })  # fmt: skip
        return self._sample_between(before, now), databases

    def _advance(self, reading: _Reading) -> None:
        """Keep a reading as the most recent one, unless that is younger than MONITOR_FRESH_MS."""
        if reading.at_ms - self._recent[1].at_ms >= limits.MONITOR_FRESH_MS:
            self._recent = (self._recent[1], reading)

    def _read(self) -> _Reading:
        operations = Counter[str]()
        errors = 0
        sum_ms = 0.0
        buckets = [0] * (len(DURATION_BOUNDS_MS) + 1)
        for status, counters in self._metrics.all_requests():
            operations[counters.operation] += counters.total
            errors += sum(counters.failed) if status in ("", *_NO_FAILURES) else counters.total
            buckets = [sum(counts) for counts in zip(buckets, counters.succeeded, counters.failed, strict=True)]
            sum_ms += counters.succeeded_sum_ms + counters.failed_sum_ms
        indexed: dict[tuple[str, str], int] = {}
        etags = {}
        for lag in self._lag.measure():
            for index, _, _ in lag.indexes:
                indexed[lag.opened.name, index.name] = index.progress.map_attempts
            if lag.last_etag is not None:
                etags[lag.opened.name] = lag.last_etag
        return _Reading(
            self._clock.monotonic_ms(), sum(os.times()[:2]), operations, errors,
            Durations(DURATION_BOUNDS_MS, buckets, sum_ms), disk_durations()[0], indexed, etags,
        )  # fmt: skip

    def _sample_between(self, before: _Reading, now: _Reading) -> Sample:
        def rate(count: float) -> float:
            return round(count * 1_000 / max(now.at_ms - before.at_ms, 1), 1)

        counts = now.operations - before.operations
        lags = self._lag.measure_lagging()
        latencies = now.latencies.since(before.latencies)
        syncs = now.syncs.since(before.syncs)
        indexed = sum(max(0, count - before.indexed.get(key, count)) for key, count in now.indexed.items())
        return Sample(
            time=wire_time(self._clock.now()),
            requests_per_second=rate(counts.total()),
            errors_per_second=rate(now.errors - before.errors),
            reads_per_second=rate(sum(counts[name] for name in _READS)),
            writes_per_second=rate(sum(counts[name] for name in _WRITES)),
            queries_per_second=rate(sum(counts[name] for name in _QUERIES)),
            latency_p50_ms=latencies.quantile_ms(0.5),
            latency_p99_ms=latencies.quantile_ms(0.99),
            cpu_percent=rate(100 * (now.cpu_seconds - before.cpu_seconds)),
            memory_bytes=resources.private_bytes(),
            disk_free_bytes=self._free_bytes(),
            syncs_per_second=rate(syncs.count),
            sync_ms=syncs.mean_ms,
            indexed_per_second=rate(indexed),
            stale_indexes=sum(lag.stale_count for lag in lags),
            index_lag_seconds=max((lag.index_seconds for lag in lags), default=0.0),
            replication_lag_seconds=max((lag.link_seconds for lag in lags), default=0.0),
            alerts=len(self._alerts.active()),
        )
