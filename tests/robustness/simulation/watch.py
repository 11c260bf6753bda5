"""Checks what must hold at every moment, after each turn of a node's loop.

A term has one leader, all nodes have the same state at the same Raft index, every database group has a Member, and
no node logs an unexpected error.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import msgspec

if TYPE_CHECKING:
    from tests.robustness.simulation.node import Node

# These parts of error messages are legitimate when nodes are cut off, crash and are removed.
EXPECTED = (
    "may have unsent writes, so its files stay",  # an instance that was deleted while it had more
    "may have writes that the members lack",  # its folder, until the operator has chosen
    "cannot be applied: the cluster",  # a transaction, while there is no leader
    "another cluster counts this node as a member",  # an emptied node; any other one would keep it as a problem
    "databases refuse documents: the disk of",
    "cannot be applied: the disk of",  # a transaction, until there is room
    "has lost a node during a batch, of which a new shard may have a part",  # which cancels a resharding
)


class Broken(AssertionError):
    """A check has failed."""


class Watch:
    """Checks the invariants of one run, and collects the violations in `broken`."""

    def __init__(self, now: Callable[[], float]) -> None:
        self.broken: list[str] = []
        self._now = now
        self._leaders: dict[tuple[str, int], str] = {}  # by cluster and term: who led
        self._states: dict[tuple[str, int], tuple[str, str]] = {}  # by cluster and raft index: digest, and whose it is
        # by node, at its last check: number of starts, applied index, whether it led
        self._seen: dict[str, tuple[int, int, bool]] = {}

    def look(self, node: Node) -> None:
        """Check after a turn of the node's loop."""
        server = node.server
        if server is None:
            return
        state = server.state
        driver = state.driver
        seen = (node.starts, driver.applied_index, driver.is_leader)
        if self._seen.get(node.name) == seen:
            return
        self._seen[node.name] = seen
        if state.is_passive or not state.topology_id:
            return
        cluster = state.topology_id
        if driver.is_leader:
            other = self._leaders.setdefault((cluster, driver.term), node.name)
            if other != node.name:
                self.tell(f"{other} and {node.name} both lead in term {driver.term}")
        self._compare(node, cluster, driver.applied_index, state.tables)

    def _compare(self, node: Node, cluster: str, index: int, tables: dict[str, dict[str, Any]]) -> None:
        data = msgspec.json.encode({name: sorted(table.items()) for name, table in tables.items()}, order="sorted")
        digest = hashlib.blake2b(data, digest_size=12).hexdigest()
        other, whose = self._states.setdefault((cluster, index), (digest, node.name))
        if other != digest:
            self.tell(f"the state of {node.name} and of {whose} differ at raft index {index}")
        for key, record in tables["records"].items():
            if not record["Topology"]["Members"]:
                self.tell(f"the group of {key} has no Member at raft index {index}")

    def heard(self, text: str, error: object) -> None:
        """Note an error that a node has logged."""
        if not any(known in text for known in EXPECTED):
            self.tell(f"{text} ({error!r})" if error is not None else text)

    def tell(self, text: str) -> None:
        """Note a finding."""
        self.broken.append(f"at {self._now():.3f}: {text}")
