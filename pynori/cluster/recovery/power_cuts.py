"""Tells a power cut from a boot from a snapshot, while a node is missing that could prove either.

To a single node the two look alike: it finds the same files under a new boot id. But a snapshot is restored on one
machine, whereas a power cut stops all. So if a majority of the voters have just rebooted, and none of them has seen a
leader since, they assume a power cut. They wait a little for the missing nodes, and then trust their files. A rollback
is still detected if one of the running nodes has later writes of another.

Times are seconds of the event loop.
"""

from __future__ import annotations

import math
from collections.abc import Set

from pynori import limits
from pynori.cluster.model.topology import quorum


class PowerCut:
    """What one node knows of a power cut that may have ended its last run."""

    def __init__(self, is_trusted: bool) -> None:
        self._is_trusted = is_trusted  # the setting Cluster.TrustPowerCuts; without it, no power cut is ever assumed
        self.trust_files_at = math.inf  # when the wait for the missing nodes ends; infinity until a cut is assumed
        self._rebooted_nodes: set[int] = set()  # raft ids

    def note_reboot(self, peer_id: int, own_id: int, voters: Set[int], now: float) -> None:
        """Note that both a peer and this node have just rebooted. Assume a power cut once a majority has."""
        self._rebooted_nodes |= {peer_id, own_id}
        has_majority_rebooted = len(self._rebooted_nodes & voters) >= quorum(len(voters))
        if self._is_trusted and has_majority_rebooted:
            self.trust_files_at = min(self.trust_files_at, now + limits.POWER_CUT_WAIT_MS / 1_000)

    def note_vouched(self, now: float) -> None:
        """End the wait, because a voter that has kept running vouches for this node's files (`absences.py`)."""
        if self._is_trusted:
            self.trust_files_at = min(self.trust_files_at, now)
