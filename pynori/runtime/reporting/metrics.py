"""Metrics in the text form of Prometheus.

A request adds to plain counters: those of a `RequestCounters`, and those of the engine. `/metrics` turns them into
metric families, so a request pays nothing for prometheus-client. Modules with other numbers add a source, a callable
that yields families.
"""

from __future__ import annotations

import resource
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.exposition import generate_latest
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from pynori.runtime.system.host import process_memory
from pynori.runtime.time.clock import Clock

# Upper bounds in milliseconds; the last bucket, +Inf, is the entry behind them.
DURATION_BOUNDS_MS = (0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1000.0, 2500.0, 10000.0)
_BUCKET_NAMES = [*(str(bound) for bound in DURATION_BOUNDS_MS), "+Inf"]

Source = Callable[[], Iterable[Metric]]


class RequestCounters:
    """Counts of one operation, such as put, get or query."""

    __slots__ = ("failed", "failed_sum_ms", "operation", "succeeded", "succeeded_sum_ms")

    def __init__(self, operation: str) -> None:
        self.operation = operation
        # One count per bucket of DURATION_BOUNDS_MS and one beyond; not cumulative.
        self.succeeded = [0] * len(_BUCKET_NAMES)
        self.failed = [0] * len(_BUCKET_NAMES)
        self.succeeded_sum_ms = 0.0
        self.failed_sum_ms = 0.0

    def observe(self, duration_ms: float, failed: bool = False) -> None:
        """Count one request. `failed` means that it got an error, whether the server or the client was at fault."""
        bucket = bisect_left(DURATION_BOUNDS_MS, duration_ms)
        if failed:
            self.failed[bucket] += 1
            self.failed_sum_ms += duration_ms
        else:
            self.succeeded[bucket] += 1
            self.succeeded_sum_ms += duration_ms

    def add(self, counts: list[int], sum_ms: float) -> None:
        """Add successes that were counted elsewhere, in the same buckets."""
        for bucket, count in enumerate(counts):
            self.succeeded[bucket] += count
        self.succeeded_sum_ms += sum_ms

    @property
    def total(self) -> int:
        return sum(self.succeeded) + sum(self.failed)


class Metrics(Collector):
    """All metrics of one process."""

    def __init__(self, clock: Clock, version: str) -> None:
        self._clock = clock
        self._version = version
        self._started_ms = clock.monotonic_ms()
        self._requests: dict[str, RequestCounters] = {}
        self._key_requests: dict[tuple[str, str], RequestCounters] = {}
        self._sources: list[Source] = []
        # Present from the start, as boards and alerts expect them.
        for operation in ("put", "get", "delete"):
            self.requests(operation)

    def requests(self, operation: str) -> RequestCounters:
        """The counters of `operation`, the same object each time. Routes with the same name share them."""
        counters = self._requests.get(operation)
        if counters is None:
            counters = self._requests[operation] = RequestCounters(operation)
        return counters

    def key_requests(self, operation: str, status: str) -> RequestCounters:
        """Return the counters of a key-value operation. These series also have the label `status`, for the outcome."""
        counters = self._key_requests.get((operation, status))
        if counters is None:
            counters = self._key_requests[operation, status] = RequestCounters(operation)
        return counters

    def all_requests(self) -> list[tuple[str, RequestCounters]]:
        """Return all counters, each after its `status` label, which is "" for HTTP requests."""
        of_keys = [(status, counters) for (_, status), counters in self._key_requests.items()]
        return [("", counters) for counters in self._requests.values()] + of_keys

    def add_source(self, source: Source) -> None:
        """Ask `source` for families at each scrape."""
        self._sources.append(source)

    def uptime_ms(self) -> float:
        return self._clock.monotonic_ms() - self._started_ms

    def render(self) -> bytes:
        """Return the body of `/metrics`, whose type is `text/plain; version=1.0.0; charset=utf-8`."""
        return generate_latest(self)

    def collect(self) -> Iterator[Metric]:
        yield from self._collect_requests()
        yield from self._collect_process()
        for source in self._sources:
            yield from source()

    def _collect_requests(self) -> Iterator[Metric]:
        requests = CounterMetricFamily("kv_requests", "Requests by operation.", labels=["operation", "status"])
        durations = HistogramMetricFamily(
            "kv_request_duration_ms",
            "Latency from a request's first byte to its response, in milliseconds, by operation and outcome.",
            labels=["operation", "outcome", "status"],
        )
        for name, counters in sorted(self._requests.items()):
            requests.add_metric([name], counters.total)
            outcomes = (
                ("ok", counters.succeeded, counters.succeeded_sum_ms),
                ("error", counters.failed, counters.failed_sum_ms),
            )
            for outcome, buckets, sum_ms in outcomes:
                durations.add_metric(
                    [name, outcome], list(zip(_BUCKET_NAMES, _cumulated(buckets), strict=True)), sum_ms
                )
        for (name, status), counters in sorted(self._key_requests.items()):
            requests.add_metric([name, status], counters.total)
            counts = list(zip(_BUCKET_NAMES, _cumulated(counters.succeeded), strict=True))
            durations.add_metric(
                [name, "ok" if status == "success" else "error", status], counts, counters.succeeded_sum_ms
            )
        yield requests
        yield durations

    def _collect_process(self) -> Iterator[Metric]:
        info = GaugeMetricFamily(
            "pynori_info", "Always 1; the labels describe the running server.", labels=["version", "python"]
        )
        info.add_metric([self._version, ".".join(str(part) for part in sys.version_info[:3])], 1)
        yield info
        yield GaugeMetricFamily("pynori_uptime_seconds", "Time since the start.", value=self.uptime_ms() / 1_000.0)
        usage = resource.getrusage(resource.RUSAGE_SELF)
        yield CounterMetricFamily(
            "process_cpu_seconds", "User and system CPU time used.", value=usage.ru_utime + usage.ru_stime
        )
        resident, _ = process_memory()
        if resident:
            yield GaugeMetricFamily("process_resident_memory_bytes", "Resident memory.", value=resident)


def _cumulated(counts: list[int]) -> Iterator[int]:
    total = 0
    for count in counts:
        total += count
        yield total


def filled(family: CounterMetricFamily | GaugeMetricFamily, rows: Iterable[tuple[Sequence[str], float]]) -> Metric:
    """Add a sample for each row of label values and a number, and return the family."""
    for labels, value in rows:
        family.add_metric(labels, value)
    return family
