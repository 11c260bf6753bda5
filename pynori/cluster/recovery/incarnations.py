"""Lets a node's peers tell it that it has run on other files since these.

A directory that was left behind by a move, or whose clone has stood in for it, is untouched, so its marks say that it
is current. A node therefore takes a higher *incarnation* when it begins to take part on files that were copied or old.
Its peers store the highest that they have seen, and name it in each hello. Files with a lower one are *superseded*.

A copy votes only after a majority of the others has confirmed it. Any later majority includes one of those nodes, whose
hello arrives before any of its messages. The machine counts as one more peer, for a majority that was left behind.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.model import topology
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.local_node import LocalNode
from pynori.cluster.recovery.peer_notes import PeerNotebook
from pynori.errors import BadRequest
from pynori.runtime.system.rand import Rand

_STEP_MAX: Final = 2**20  # Steps are random, so that two copies of one directory differ.


class _Hello(msgspec.Struct):
    """The fields of a hello that this module reads."""

    id: int = 0
    incarnations: list[tuple[int, int]] = []  # each after its raft id; the caller's own too


class Incarnations:
    """Those of this node and of its peers. A node whose files were never copied has 0."""

    def __init__(self, node: LocalNode, notebook: PeerNotebook, rand: Rand, folder: Path | None) -> None:
        self.superseded_count = 0  # how often this process has learnt that its files are superseded
        self.on_superseded: Callable[[], None] = lambda: None
        self._node = node
        self._notebook = notebook
        self._rand = rand
        self._folder = folder  # None in memory
        self._running: dict[int, int] = {}  # by raft id, the incarnation of the files on which a peer has last called
        self._latest: dict[int, int] = {}  # by the raft id of this node, its highest incarnation that a peer has named

    def hello_fields(self) -> dict[str, Any]:
        return {"incarnations": sorted(self._notebook.notes.incarnations.items())}

    def renew(self) -> None:
        """Supersede all other files of this node, if it runs on a copy. One that stays silent supersedes nothing."""
        driver = self._node.driver
        if driver.guard.cause is Cause.OLD_FILES:
            self._note(driver.node_id, self._highest_own + 1 + self._rand.below(_STEP_MAX))
            self._notebook.store_now()  # Otherwise a crash would leave files that seem to be superseded.
            self._tell_machine()
            driver.transport.renew_hellos()

    def check_machine(self) -> bool:
        """Return whether a later incarnation of this node has run on this machine. Call it once, at the start."""
        driver = self._node.driver
        if driver.is_alone:
            self._tell_machine()  # It may run on any copy, and these files are now the ones that count.
            return False
        high_water = self._high_water()
        seen = (high_water and high_water.read()) or 0
        if seen <= self._highest_own:
            return False
        self._latest = {driver.node_id: seen}
        self.superseded_count += 1
        return True

    def _tell_machine(self) -> None:
        if (high_water := self._high_water()) is not None and (self._highest_own or high_water.read()):
            high_water.note(self._highest_own)

    def _high_water(self) -> HighWater | None:
        owner = f"{self._node.topology_id}/{self._node.driver.node_id}/incarnation"
        return None if self._folder is None else HighWater(self._folder, owner, is_for_all_copies=True)

    def check_own(self, hello: dict[str, Any]) -> None:
        """Begin the recovery guard if a caller has met a later incarnation of this node. Raises BadRequest."""
        driver = self._node.driver
        caller = _parse(hello)
        seen = dict(caller.incarnations).get(driver.node_id, 0)
        if seen <= self._highest_own or topology.is_removed(self._node.topology, caller.id):
            return
        self._latest = {driver.node_id: seen}
        self.superseded_count += 1
        driver.begin_guard_for_old_files()
        if not driver.guard.is_silent:
            self.renew()
        self.on_superseded()

    @property
    def _highest_own(self) -> int:
        own_id = self._node.driver.node_id
        return max(self._known(own_id), self._latest.get(own_id, 0))

    def note_callers(self, hello: dict[str, Any]) -> None:
        """Store the incarnations that an accepted caller knows of itself and of the other peers."""
        driver = self._node.driver
        caller = _parse(hello)
        for node_id, incarnation in caller.incarnations:
            if node_id != driver.node_id and incarnation > self._known(node_id):
                self._note(node_id, incarnation)
        self._running[caller.id] = dict(caller.incarnations).get(caller.id, 0)
        driver.guard.trusts_reports = not self._is_in_superseded_majority()

    def _is_in_superseded_majority(self) -> bool:
        """Return whether this node and others, which may have committed without the rest, run on superseded files."""
        driver = self._node.driver
        voters = driver.membership.voters
        if len(voters) < 2 or self._highest_own == self._known(driver.node_id):
            return False
        peers = {peer for peer, incarnation in self._running.items() if incarnation < self._known(peer)}
        return len(voters & {driver.node_id, *peers}) >= topology.quorum(len(voters))

    def _known(self, node_id: int) -> int:
        return self._notebook.notes.incarnations.get(node_id, 0)

    def _note(self, node_id: int, incarnation: int) -> None:
        known = self._notebook.notes.incarnations | {node_id: incarnation}
        cluster = self._node.topology
        self._notebook.set_incarnations({peer: known[peer] for peer in known if not topology.is_removed(cluster, peer)})


def _parse(hello: dict[str, Any]) -> _Hello:
    try:
        return msgspec.convert(hello, _Hello)
    except msgspec.ValidationError as error:
        raise BadRequest(f"the hello is malformed: {error}") from None
