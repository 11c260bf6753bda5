"""Lets a node that has kept running vouch for the files of one that has rebooted, while a third is absent.

The guard after a reboot waits for the absent voter, because the node may have booted from an image that lacks promises
made to that voter. An image from after the voter has left lacks none. So whoever loses a voter has the cluster commit
an empty entry, the *mark* of that absence, and names it in its hellos until the voter is back. Files that have the
mark are from after the voter has left.

This cannot see a voter that has returned while the vouching node was cut off. The rebooted node therefore skips terms,
so that a rollback is noticed when that voter returns again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Set
from contextlib import suppress

from pynori.cluster.recovery.boot_positions import Position
from pynori.cluster.recovery.local_node import LocalNode
from pynori.errors import PynoriError
from pynori.runtime.scheduling.tasks import Tasks

Mark = tuple[int, int, int]  # the raft id of an absent voter, and the term and index that a log must reach

_RETRY_S = 0.1  # The absent voter may have been the leader.


class Absences:
    """The marks that this node has had committed, and those that its peers have named."""

    def __init__(self, node: LocalNode) -> None:
        self._node = node
        self._tasks = Tasks()
        self._is_closed = False
        self._contact_counts: dict[int, int] = {}  # by raft id. A mark counts only if there was no contact meanwhile.
        self._marks: dict[int, Mark] = {}
        self._heard: set[int] = set()  # the peers that have called since the start
        self._named: dict[int, Position] = {}  # by raft id, the earliest mark of its absence that a peer has named

    async def close(self) -> None:
        self._is_closed = True
        await self._tasks.cancel()

    def marks(self) -> list[Mark]:
        """Return the marks of the voters with which this node has no channel in either direction."""
        calls_from = self._node.driver.transport.calls_from
        return [mark for node_id, mark in self._marks.items() if calls_from(node_id) is None]

    def note_channel(self, node_id: int, is_open: bool) -> None:
        """Note that the channel to a node was opened, or that a channel was lost and none leads to the node.

        A watcher counts too, since it may have replicas.
        """
        self._note_contact(node_id)
        if not is_open and not self._is_closed and node_id in self._node.driver.membership.members():
            self._tasks.start("mark of an absence", self._mark(node_id, self._contact_counts[node_id]))

    def _note_contact(self, node_id: int) -> None:
        self._contact_counts[node_id] = self._contact_counts.get(node_id, 0) + 1
        self._marks.pop(node_id, None)

    async def _mark(self, node_id: int, contact_count: int) -> None:
        """Have a mark committed, for as long as the node is absent. Without one, a reboot needs an operator."""
        while self._contact_counts[node_id] == contact_count:
            driver = self._node.driver
            if node_id not in driver.membership.members():
                return
            if driver.leader_id not in (0, node_id) and not driver.is_cut_off:
                with suppress(PynoriError):
                    index, _ = await driver.propose("cluster.mark", {})
                    _, term, _ = driver.position
                    if self._contact_counts[node_id] == contact_count:
                        self._marks[node_id] = (node_id, term, index)
                    return
            await asyncio.sleep(_RETRY_S)

    def hear(self, peer_id: int, marks: list[Mark]) -> None:
        """Take the marks in the hello of a peer."""
        self._note_contact(peer_id)
        self._heard.add(peer_id)
        for node_id, term, index in marks:
            self._named[node_id] = min((term, index), self._named.get(node_id, (term, index)))

    def left_before(self, position: Position) -> set[int]:
        """Return the absent nodes that had already left when this node's log was at this position."""
        return {node_id for node_id, mark in self._named.items() if mark <= position} - self._heard

    def is_vouched_for(self, other_nodes: Set[int], position: Position) -> bool:
        """Return whether some of these nodes are absent, and files at this position are from after each has left."""
        absent = other_nodes - self._heard
        return bool(absent) and absent <= self.left_before(position)
