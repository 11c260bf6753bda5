"""What this package reads of the node on which it runs.

`ClusterState` provides all of it. It imports this package, so this package names it only by this interface.
"""

from __future__ import annotations

from typing import Any, Protocol

from pynori.cluster.consensus.driver import Driver
from pynori.cluster.consensus.store import Tables


class LocalNode(Protocol):
    """This node, and its copy of the cluster's state."""

    driver: Driver  # runs Raft; it is replaced after a failed write, and when the node joins or leaves a cluster
    tables: Tables  # the small tables of the cluster's state
    url: str  # where it is reached, or "" until it listens

    @property
    def has_left(self) -> bool:
        """Whether it is passive because it was removed from a cluster."""

    @property
    def node_tag(self) -> str:
        """Its tag in the cluster."""

    @property
    def topology_id(self) -> str:
        """The id of the node's cluster, or "" if it is in none."""

    @property
    def topology(self) -> dict[str, Any]:
        """The nodes of the cluster."""

    def away(self) -> list[str]:
        """Return the tags of the other nodes that cannot be reached from here."""
