"""Watches the machine for a shortage of memory and for a slow disk, and exports the times of syncs and checkpoints."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path

from prometheus_client.core import GaugeMetricFamily, HistogramMetricFamily, Metric
from pynori_core.storage import DISK_TIME_BOUNDS_MS, disk_times

from pynori import limits
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.system import resources
from pynori.runtime.system.host import machine_memory
from pynori.server.base.service import Service


@dataclass(frozen=True, slots=True)
class Durations:
    """A histogram of durations. `counts` has one more entry than `bounds_ms`, for those above the last bound."""

    bounds_ms: Sequence[float]
    counts: Sequence[int]
    sum_ms: float

    @property
    def count(self) -> int:
        return sum(self.counts)

    @property
    def mean_ms(self) -> float:
        return round(self.sum_ms / max(1, self.count), 3)

    def since(self, earlier: Durations) -> Durations:
        counts = [count - before for count, before in zip(self.counts, earlier.counts, strict=True)]
        return Durations(self.bounds_ms, counts, self.sum_ms - earlier.sum_ms)

    def quantile_ms(self, share: float) -> float:
        """Return a quantile, interpolated within its bucket as Prometheus does."""
        rank = share * self.count
        low_ms = 0.0
        for count, high_ms in zip(self.counts, self.bounds_ms, strict=False):
            if rank <= count:
                return round(low_ms + (high_ms - low_ms) * rank / max(1, count), 3)
            rank -= count
            low_ms = high_ms
        return low_ms


def disk_durations() -> list[Durations]:
    """Return the histograms of small syncs, large syncs and checkpoints, since the process began."""
    return [Durations(DISK_TIME_BOUNDS_MS, counts, sum_ms) for counts, sum_ms in disk_times()]


class MachineWatch(Service):
    """Reports the problems that its last `look` has found. `root` is the folder that contains /proc and /sys."""

    def __init__(self, directory: Path | None, root: Path = Path("/")) -> None:
        self._directory = directory
        self._root = root
        self._syncs = disk_durations()[0]  # at the last verdict
        self._slow_disk: list[Problem] = []
        self._memory_shortage: list[Problem] = []
        self._looks_since_verdict = 0

    def look(self) -> None:
        """Check the memory, and judge the disk's speed once enough syncs, or enough calls, have passed."""
        self._memory_shortage = list(self._memory_problems())
        syncs = disk_durations()[0]
        recent = syncs.since(self._syncs)
        self._looks_since_verdict += 1
        if recent.count >= limits.SLOW_SYNCS_MIN or self._looks_since_verdict >= limits.SLOW_SYNC_LOOKS_MAX:
            self._syncs = syncs
            self._looks_since_verdict = 0
            self._slow_disk = []
            if recent.count >= limits.SLOW_SYNCS_MIN and recent.quantile_ms(0.5) >= limits.SLOW_SYNC_MS:
                text = f"the disk of {self._directory} is slow: a sync of the journal takes {recent.mean_ms:.0f} ms"
                advice = "Each write waits for a sync. Look for other users of the disk, and run `pynori doctor`."
                self._slow_disk = [Problem("slow-disk", text, advice, severity=Severity.HINT)]

    def _memory_problems(self) -> Iterator[Problem]:
        used_bytes = resources.private_bytes()
        limit_bytes = resources.memory_bytes_max(self._root)
        available, total = machine_memory() or (1, 1)
        if used_bytes * 100 >= limit_bytes * limits.MEMORY_ALERT_PERCENT:
            text = f"memory is short: the process uses {format_size(used_bytes)} of {format_size(limit_bytes)}"
            yield Problem("memory", text, "Lower Memory.BudgetInMb, or give the process more memory.")
        elif available * 100 < total * limits.MEMORY_FREE_PERCENT_MIN:
            text = f"memory is short: the machine has {format_size(available)} available"
            advice = "Stop other programs on the machine, or lower Memory.BudgetInMb."
            yield Problem("memory", text, advice, severity=Severity.HINT)

    def problems(self) -> list[Problem]:
        return self._memory_shortage + self._slow_disk

    def families(self) -> Iterator[Metric]:
        small, large, checkpoints = disk_durations()
        syncs = HistogramMetricFamily(
            "pynori_journal_sync_duration_ms",
            "Time to write and sync one record of any journal, in milliseconds. A large record has 1 MB or more.",
            labels=["size"],
        )
        syncs.add_metric(["small"], _buckets(small), small.sum_ms)
        syncs.add_metric(["large"], _buckets(large), large.sum_ms)
        yield syncs
        sentence = "Time that checkpoints take to write and sync their pages, in milliseconds."
        yield HistogramMetricFamily(
            "pynori_checkpoint_duration_ms", sentence, _buckets(checkpoints), checkpoints.sum_ms
        )
        sentence = "The memory of the machine, or the limit of the process's container."
        yield GaugeMetricFamily("pynori_memory_limit_bytes", sentence, resources.memory_bytes_max(self._root))


def _buckets(durations: Durations) -> list[tuple[str, float]]:
    return list(zip([*map(str, durations.bounds_ms), "+Inf"], accumulate(durations.counts), strict=True))
