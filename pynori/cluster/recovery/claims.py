"""Detects a node that has lost its whole data directory, by the calls of the cluster that it belonged to.

Such a node has no marks left, and starts as a new cluster of one. It would tell the clients of its former cluster that
no key or document exists, and would grant their locks again. The evidence is that its former peers keep dialling
its address as that of a member. That is a *claim*. A claimed node serves nothing (`doubt.py`), whatever it has stored
meanwhile, and keeps its files.

The peers may go down too, so their silence does not end a claim. It is stored in a file, until the node joins a
cluster or an operator dismisses it.

Until the first peer dials, the machine stands in for them: a high-water mark says that a member has run at this
address. The whole cluster may have been deleted on purpose, so this lets an operator add nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from pathlib import Path

from pynori import limits
from pynori.cluster.model import keyvalue
from pynori.cluster.recovery.doubt import Doubt
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.local_node import LocalNode
from pynori.errors import OperationFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.net.address import Address, is_loopback
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import Clock

_FILE_NAME = "claimed"
CLAIMED = "another cluster counts this node as a member, so it may have lost its data directory"
CLAIM_ADVICE = (
    "Start it on the member's data directory, or on an empty one and run `pynori cluster replace` through another "
    "node. Whatever was written here stays in this directory. To use this node by itself, remove it from that cluster "
    "if that still exists, and run: pynori cluster resume-voting"
)
_MISSED_DIALS_MAX = 3  # A cluster that has let this many of its longest retry pauses pass has stopped dialling.


class Claim:
    """Whether another cluster claims this node. Call `load` before anything is served, and keep `run` running."""

    def __init__(self, node: LocalNode, doubt: Doubt, clock: Clock, directory: Path | None) -> None:
        """`directory` is the folder `Shards`, or None for a node in memory."""
        self._node = node
        self._doubt = doubt
        self._clock = clock
        self._directory = directory
        self._was_dialled = False  # in this run or an earlier one
        self._is_stored = False
        self._dialled_ms = -math.inf  # the monotonic time of the last dial
        self._caller_url = ""  # of the last dial
        self._changed = asyncio.Event()
        self._storing = asyncio.Lock()
        self._may_be_emptied = False  # It has started without data, and has yet to ask the machine.
        self._is_claimed_by_machine = False
        self._did_hold = False
        doubt.claim_refusal = lambda: f"{CLAIMED}. {CLAIM_ADVICE}" if self.holds else ""

    @property
    def holds(self) -> bool:
        """Whether this node is claimed, and so must serve nothing."""
        return (self._was_dialled or self._is_claimed_by_machine) and self._node.driver.is_alone

    async def load(self) -> None:
        """Read whether an earlier run has stored a claim."""
        if self._directory is not None:
            self._is_stored = await asyncio.to_thread(filesystem.exists, self._directory / _FILE_NAME)
            self._was_dialled = self._is_stored
        tables = self._node.tables
        self._may_be_emptied = not tables["records"] and keyvalue.LAYOUT not in tables["cluster"]
        self._review()

    def note_dial(self, topology_id: object, caller_url: object) -> None:
        """Note that a node of some cluster has dialled this address as that of a member, and was refused.

        A removed node knows why it is alone. So does a re-formed one, whose former peers have its own cluster id.
        """
        node = self._node
        if node.driver.is_alone and not node.has_left and topology_id != node.topology_id:
            self._dialled_ms = self._clock.monotonic_ms()
            self._caller_url = str(caller_url)[:200]
            self._was_dialled = True
            self._review()

    def note_membership(self) -> None:
        """Compare this node with the machine's mark, and renew that. Call it whenever the nodes have changed."""
        node = self._node
        if not node.driver.is_alone:
            self._was_dialled = False
            self._is_claimed_by_machine = False
        if self._directory is not None and node.url:
            mark = member_mark(node.url, self._directory)
            if not node.driver.is_alone:
                mark.note(node.driver.node_id)
            elif former_mark := mark.read():
                # A re-formed node keeps its raft id.
                self._is_claimed_by_machine |= self._may_be_emptied and former_mark != node.driver.node_id
                if not self.holds:
                    mark.note(0)
            self._may_be_emptied = False
        self._review()

    def _review(self) -> None:
        if self._was_dialled != self._is_stored:
            self._changed.set()
        if self._did_hold != self.holds:
            self._did_hold = self.holds
            if self.holds:
                log.error("cluster", f"{CLAIMED}. {CLAIM_ADVICE}")
            self._doubt.tell_listeners()

    def refuse_own_cluster(self) -> None:
        """Refuse to give a claimed node a database, by raising OperationFailed."""
        if self.holds:
            raise OperationFailed(f"{CLAIMED}. {CLAIM_ADVICE}")

    def refuse_other_nodes(self) -> None:
        """Refuse to add nodes to one that its peers have claimed, by raising OperationFailed."""
        if self._was_dialled:
            self.refuse_own_cluster()

    async def dismiss(self) -> bool:
        """End the claim for an operator, and return whether there was one.

        Raises OperationFailed, and changes nothing, while the other cluster keeps dialling.
        """
        if not self.holds:
            return False
        silence_s_min = _MISSED_DIALS_MAX * limits.PEER_RETRY_MS_MAX / 1_000
        if self._clock.monotonic_ms() - self._dialled_ms < silence_s_min * 1_000:
            raise OperationFailed(
                f"another cluster, with a node at {self._caller_url}, calls this node as its member. Start this one on "
                "the member's data directory. To use it by itself, remove it from that cluster or stop that cluster's "
                f"nodes, wait {silence_s_min:g} s, and try again."
            )
        self._was_dialled = False
        self._is_claimed_by_machine = False
        self.note_membership()
        await self._store()
        return True

    async def run(self) -> None:
        """Store each claim of the peers, and delete it when the node has joined a cluster."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            await self._store()

    async def _store(self) -> None:
        async with self._storing:
            if self._directory is not None and self._is_stored != self._was_dialled:
                self._is_stored = self._was_dialled
                with contextlib.suppress(OSError):  # The claim is then remembered only until the process ends.
                    await asyncio.to_thread(_store_claim, self._directory / _FILE_NAME, self._is_stored)


def member_mark(url: str, folder: Path) -> HighWater:
    """Return the mark in which this machine keeps the raft id of the member at an address, or 0.

    One server after another uses a loopback address, in tests and tutorials. There the folder must be the same too.
    """
    return HighWater(folder, f"member at {url}", is_for_all_copies=not is_loopback(Address.parse(url).host))


def _store_claim(path: Path, is_claimed: bool) -> None:
    """Durably create or delete the file of a claim. Blocks."""
    path.parent.mkdir(exist_ok=True)
    if is_claimed:
        path.touch()
    else:
        path.unlink(missing_ok=True)
    sync_directory(path.parent)
    sync_directory(path.parent.parent)
