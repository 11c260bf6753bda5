"""Tells a power cut from a machine that was booted from a snapshot, when a node is missing that could prove either.

Both leave the same files under a new boot id. But a snapshot is restored on one machine, and a power cut stops all. So
when a majority of the voters have all just rebooted, and none has seen a leader since, they take their files as they
are after a short wait for the rest. What one of them knows of another's later writes still shows a rollback. Times are
seconds of the event loop.
"""

from __future__ import annotations

import math
from collections.abc import Set

from pynori import limits
from pynori.cluster.model.topology import quorum


class PowerCut:
    """What one node knows of a power cut that has ended its last run."""

    def __init__(self) -> None:
        self.is_trusted = True  # the setting
        self.ends_doubt_at = math.inf  # infinity: there is no sign of a power cut
        self._rebooted: set[int] = set()  # raft ids

    def hear(self, node_id: int, own_id: int, voters: Set[int], now: float) -> None:
        """Note that another node has just rebooted, as this one has."""
        self._rebooted |= {node_id, own_id}
        if self.is_trusted and len(self._rebooted & voters) >= quorum(len(voters)):
            self.ends_doubt_at = min(self.ends_doubt_at, now + limits.POWER_CUT_WAIT_MS / 1_000)
