"""The *timeline* of a cluster: its last changes of who may commit, by which two nodes compare their histories.

A *milestone* is such a change: a new membership of the cluster, or a strong database's new sequence or voters. Only
a cluster of several nodes records them. A milestone is a number that holds its raft index and a checksum, because an
image of an only voter goes on by itself, and uses the same indexes for other entries.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.cluster.model import topology

KEY: Final = "strong/timeline"  # in the table `cluster`
MILESTONES_KEPT: Final = 64  # They are sent in an HTTP header.
_CHECKSUMS: Final = 2**16


class Timeline(msgspec.Struct, frozen=True):
    milestones: Sequence[int]  # the oldest first
    first_index: int  # Earlier milestones were dropped from the list, or given up by a re-formation.

    @classmethod
    def of(cls, milestones: Sequence[int], cluster: Mapping[str, Any]) -> Timeline:
        """Return the timeline of a state that has these milestones and this topology."""
        first_index = cluster["etag"] - cluster["etag"] % limits.REFORM_INDEX_GAP
        if len(milestones) == MILESTONES_KEPT:
            first_index = max(first_index, index_of(milestones[0]))
        return cls(milestones, first_index)

    @property
    def last(self) -> int:
        """The last milestone, or 0."""
        return self.milestones[-1] if self.milestones else 0

    @property
    def shows_peers(self) -> bool:
        """Whether a node has joined and left, or more. A re-formation alone makes milestones of one index."""
        return len({index for index in map(index_of, self.milestones) if index >= self.first_index}) > 1

    def lacks(self, milestone: int) -> bool:
        """Return whether a milestone is later than this timeline, or belongs to another. For 0, return False."""
        return milestone > 0 and index_of(milestone) >= self.first_index and milestone not in self.milestones


def make_milestone(index: int, term: int, cluster: Mapping[str, Any]) -> int:
    node_ids = sorted(node["id"] for node in topology.nodes(cluster).values())
    checksum = zlib.crc32(msgspec.json.encode([term, *node_ids]))
    return index * _CHECKSUMS + checksum % _CHECKSUMS


def index_of(milestone: int) -> int:
    return milestone // _CHECKSUMS
