"""Detects pressure from outside the server: CPU time that the host gives to other machines, and a slow disk.

It reads the kernel's counters in /proc and /sys periodically, and compares them with the previous reading. It writes
nothing. A counter that the system does not provide is skipped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.metrics_core import Metric

from pynori import limits
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.system import host
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service


@dataclass(frozen=True, slots=True)
class Sign:
    """One kind of pressure, measured as the ratio of two counters' increases. A hint is shown from `threshold` on."""

    metric: str
    sentence: str
    threshold: float
    hint: str


STEAL = Sign(
    "cpu_steal_ratio", "Share of CPU time that the host gave to other machines.",
    limits.PRESSURE_STEAL_PERCENT / 100, "the host gives {value:.0%} of the CPU time to other machines",
)  # fmt: skip
WRITE = Sign(
    "disk_write_seconds", "Mean latency of a write to the data directory's device.",
    limits.PRESSURE_WRITE_MS / 1_000, "the disk {device} is slow: a write takes {value:.2f} s",
)  # fmt: skip
STALL = Sign(
    "io_stall_ratio", "Share of the time in which all work waited for disks.", limits.PRESSURE_STALL_PERCENT / 100,
    "all work waits for disks {value:.0%} of the time: the disk {device} may be overloaded or throttled",
)  # fmt: skip


class PressureWatch(Service):
    """Watches the CPU, and the disk of the data `directory`, which is None for a server in memory.

    `root` is the folder that contains /proc and /sys.
    """

    def __init__(self, directory: Path | None, clock: Clock, root: Path = Path("/")) -> None:
        self._directory = directory
        self._clock = clock
        self._root = root
        self._device = f"of {directory}"
        self._counters: dict[Sign, tuple[float, float]] = {}
        self._values: dict[Sign, float] = {}

    async def watch(self) -> None:
        """Look every PRESSURE_WATCH_MS, until cancelled. Whoever owns the process starts it."""
        while True:
            self.look()
            await asyncio.sleep(limits.PRESSURE_WATCH_MS / 1_000)

    def look(self) -> None:
        """Read the counters, compute each sign from their increases, and log the hints that are new."""
        earlier_hints = self._hints()
        before = self._counters
        self._counters = self._read()
        self._values = {}
        for sign, (part, whole) in self._counters.items():
            if sign not in before:
                continue
            earlier_part, earlier_whole = before[sign]
            if whole > earlier_whole:
                self._values[sign] = max(0, part - earlier_part) / (whole - earlier_whole)
        for sign, hint in self._hints().items():
            if sign not in earlier_hints:
                log.warn("pressure", hint)

    def problems(self) -> list[Problem]:
        """A hint for each kind of pressure between the last two looks."""
        return [
            Problem(f"pressure/{sign.metric}", text, severity=Severity.HINT) for sign, text in self._hints().items()
        ]

    def families(self) -> Iterator[Metric]:
        for sign, value in self._values.items():
            yield GaugeMetricFamily(f"pynori_{sign.metric}", sign.sentence, value=value)

    def _hints(self) -> dict[Sign, str]:
        high = ((sign, value) for sign, value in self._values.items() if value >= sign.threshold)
        return {sign: sign.hint.format(value=value, device=self._device) for sign, value in high}

    def _read(self) -> dict[Sign, tuple[float, float]]:
        """Return the two counters, numerator and denominator, of each sign that the system provides."""
        counters: dict[Sign, tuple[float, float]] = {}
        if cpu_seconds := host.stolen_seconds():
            counters[STEAL] = cpu_seconds
        if self._directory is None:
            return counters
        if writes := host.device_writes(self._directory, self._root):
            self._device, seconds, count = writes
            counters[WRITE] = seconds, count
        if (stalled_ms := host.stalled_ms(self._root)) is not None:
            counters[STALL] = stalled_ms, self._clock.monotonic_ms()
        return counters
