"""Detects a node that has lost its whole data directory, by the calls of the cluster that it belonged to.

Such a node has no marks left, and starts as a new cluster of one. It would tell the clients of its former cluster that
no key or document exists, and would grant their locks again. The evidence is that its former peers keep dialling
its address as that of a member. That is a *claim*. A claimed node serves no keys. Unless it has a database already, it
also refuses to create one and to add other nodes.

The peers may go down too, so their silence does not end a claim. It is stored in a file, until the node joins a
cluster or an operator deletes the file.

Until the first peer dials, the machine stands in for them: a high-water mark says that a member has run with this
directory and address. The whole cluster may have been deleted on purpose, so this lets an operator add nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import zlib
from pathlib import Path

from pynori import limits
from pynori.cluster.model import keyvalue
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.local_node import LocalNode
from pynori.errors import OperationFailed
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import Clock

_FILE_NAME = "claimed"
CLAIMED = "another cluster counts this node as a member, so it may have lost its data directory"
CLAIM_ADVICE = (
    "Mount the node's disk, or run `pynori cluster replace` through another node. To use this node by itself, remove "
    f"it from that cluster, delete the file Shards/{_FILE_NAME} and restart it. If there is no such file, because no "
    "member has called yet, run: pynori cluster resume-voting"
)
_MISSED_DIALS_MAX = 3  # A cluster that has let this many of its longest retry pauses pass has stopped dialling.


class Claim:
    """Whether another cluster claims this node. Call `load` first, and keep `run` running."""

    def __init__(self, node: LocalNode, clock: Clock, directory: Path | None, serves_keys: bool) -> None:
        """`directory` is the folder `Shards`, or None for a node in memory."""
        self._node = node
        self._clock = clock
        self._path = None if directory is None else directory / _FILE_NAME
        self._serves_keys = serves_keys
        self._is_remembered = False  # whether the claim holds even if nobody dials
        self._dialled_ms = -math.inf  # the monotonic time of the last dial
        self._claimant: object = None  # the id of the cluster that has dialled last
        self._was_dialled = asyncio.Event()
        self._membership = None if directory is None else HighWater(directory, "member")  # see `_own_mark`; or 0
        self._former_member = 0  # that mark, if this node has started without any data

    def note_dial(self, topology_id: object) -> None:
        """Note that a node of this cluster has dialled this address as that of a member, and was refused."""
        self._dialled_ms = self._clock.monotonic_ms()
        self._claimant = topology_id
        self._was_dialled.set()

    @property
    def holds(self) -> bool:
        """Whether this node is claimed, and so must serve no keys."""
        return self._is_claimed_by_machine() or self._is_claimed_by_peers()

    def _is_claimed_by_machine(self) -> bool:
        """Return whether a member with another raft id has run at this URL. A re-formed node keeps its id."""
        if not self._former_member or not self._node.driver.is_alone:
            return False
        own_mark = self._own_mark()
        return self._former_member != own_mark and self._former_member >> 32 == own_mark >> 32

    def _own_mark(self) -> int:
        """Return a checksum of this node's URL, followed by 32 bits of its raft id."""
        return zlib.crc32(self._node.url.encode()) << 32 | self._node.driver.node_id % 2**32

    def note_membership(self) -> None:
        """Tell the machine whether this node has peers. Call it whenever the nodes of the cluster have changed."""
        if self._membership is None or not self._node.url:
            return
        if not self._node.driver.is_alone:
            self._former_member = 0
            self._membership.note(self._own_mark())
        elif not self._is_claimed_by_machine():
            self._membership.note(0)

    def forget_membership(self) -> bool:
        """End the claim of the machine, and return whether there was one."""
        was_claimed = self._is_claimed_by_machine()
        self._former_member = 0
        self.note_membership()
        return was_claimed

    def _is_claimed_by_peers(self) -> bool:
        if not self._node.driver.is_alone:
            return False
        if self._is_remembered:
            return True
        if self._node.was_removed:
            return False  # It knows why it is alone. The caller has yet to hear of the removal.
        return self._is_being_dialled() and self._looks_emptied()

    def _is_being_dialled(self) -> bool:
        silence_ms = self._clock.monotonic_ms() - self._dialled_ms
        return silence_ms < _MISSED_DIALS_MAX * limits.PEER_RETRY_MS_MAX

    def _looks_emptied(self) -> bool:
        """Return whether one of this node's services has no data.

        A server that has data for all of them is more likely to have inherited the address of a member.
        """
        tables = self._node.tables
        lacks_keys = self._serves_keys and keyvalue.LAYOUT not in tables["cluster"]
        lacks_databases = not tables["records"]
        return lacks_keys or lacks_databases

    def _is_lasting(self) -> bool:
        """Return whether a claim holds that must outlast the dials.

        After a re-formation, the nodes that were given up still dial with this node's own cluster id. They are no sign
        of a lost directory, so their claim ends when they stop.
        """
        if not self._is_claimed_by_peers():
            return False
        return self._is_remembered or self._claimant != self._node.topology_id

    def refuse_own_cluster(self) -> None:
        """Refuse to give a claimed node its first database, by raising OperationFailed."""
        if self._is_claimed_by_machine():
            raise OperationFailed(f"{CLAIMED}. {CLAIM_ADVICE}")
        self.refuse_other_nodes()

    def refuse_other_nodes(self) -> None:
        """Refuse to add nodes to an empty one that its peers have claimed, by raising OperationFailed."""
        if self._is_lasting() and not self._node.tables["records"]:
            raise OperationFailed(f"{CLAIMED}. {CLAIM_ADVICE}")

    async def load(self) -> None:
        """Read whether an earlier run has stored a claim."""
        if self._path is not None:
            self._is_remembered = await asyncio.to_thread(self._path.exists)
        tables = self._node.tables
        if self._membership is not None and not tables["records"] and keyvalue.LAYOUT not in tables["cluster"]:
            self._former_member = self._membership.read() or 0

    async def run(self) -> None:
        """Store each lasting claim, and delete it when the node has joined a cluster."""
        while True:
            self._was_dialled.clear()
            is_lasting = self._is_lasting()
            if is_lasting != self._is_remembered:
                await self._remember(is_lasting)
            if self._is_remembered:
                await asyncio.sleep(limits.SHARD_LOOK_MS / 1_000)
            else:
                await self._was_dialled.wait()

    async def _remember(self, is_claimed: bool) -> None:
        self._is_remembered = is_claimed
        if is_claimed:
            log.error("cluster", f"{CLAIMED}. {CLAIM_ADVICE}")
        if self._path is not None:
            with contextlib.suppress(OSError):  # The claim is then remembered only until the process ends.
                await asyncio.to_thread(_store_claim, self._path, is_claimed)
                self.forget_membership()  # From now on, the file decides.


def _store_claim(path: Path, is_claimed: bool) -> None:
    """Durably create or delete the file of a claim. Blocks."""
    path.parent.mkdir(exist_ok=True)
    if is_claimed:
        path.touch()
    else:
        path.unlink(missing_ok=True)
    sync_directory(path.parent)
    sync_directory(path.parent.parent)
