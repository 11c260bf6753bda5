"""Copies of other nodes' key figures, so that the last hour of a node can be seen after it has died or restarted.

A node copies the samples of the MONITOR_PEERS_KEPT nodes that follow it in the order of the tags, which bounds its
memory and its requests in a cluster of any size. The `Relay` fetches them with the report `history`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from pynori import limits
from pynori.runtime.time.clock import Clock
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.server.monitor.history import Sample

_HOUR_MS = limits.MONITOR_SAMPLES_KEPT * limits.MONITOR_LOOK_MS


class _History(msgspec.Struct, rename="pascal"):
    """The part of a node's report that is copied."""

    samples: list[Sample]
    latest: Sample


def kept_by(keeper: str, tags: Iterable[str]) -> list[str]:
    """Return the tags of the nodes whose samples the node `keeper` copies."""
    others = sorted(set(tags) - {keeper}, key=lambda tag: (tag < keeper, tag))
    return others[: limits.MONITOR_PEERS_KEPT]


class PeerHistory:
    """The copies on one node. Only its event loop may use them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # By tag: each sample with the time at which it was taken, on this node's monotonic clock.
        self._samples: dict[str, deque[tuple[float, Sample]]] = {}

    def samples(self, tag: str, age_seconds_min: float, age_seconds_max: float) -> list[Sample]:
        now_ms = self._clock.monotonic_ms()
        from_ms = now_ms - min(age_seconds_max * 1_000, _HOUR_MS)
        until_ms = now_ms - age_seconds_min * 1_000
        return [sample for at_ms, sample in self._samples.get(tag, ()) if from_ms < at_ms <= until_ms]

    def keep_only(self, tags: Iterable[str]) -> None:
        """Name the nodes whose samples are copied, and forget those of all others."""
        self._samples = {tag: self._samples.get(tag, deque(maxlen=limits.MONITOR_SAMPLES_KEPT)) for tag in tags}

    def missing_seconds(self, tag: str) -> int:
        """Return how far back a node's report must reach to continue the copy."""
        copied = self._samples[tag]
        missing_ms = self._clock.monotonic_ms() - copied[-1][0] if copied else _HOUR_MS
        return int(missing_ms / 1_000) + 1

    def add(self, tag: str, report: Mapping[str, Any]) -> None:
        """Copy the new samples of a node's report. Raises: msgspec.ValidationError."""
        history = msgspec.convert(report, _History)
        copied = self._samples[tag]
        known_times = {sample.time for _, sample in copied}
        now_ms = self._clock.monotonic_ms()
        for sample in history.samples:
            if sample.time not in known_times:
                # Both timestamps are of the other node's clock, which may differ from this one.
                age = parse_timestamp(history.latest.time) - parse_timestamp(sample.time)
                copied.append((now_ms - age.total_seconds() * 1_000, sample))
