"""Remembers that another cluster has taken this node for one of its members, which it may be without its disk.

As a cluster of one, such a node would tell the clients of its former cluster that no key or document exists, and grant
their locks again. Its peers' silence proves nothing, so the claim is kept in a file until the node joins a cluster or
an operator deletes the file.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from pathlib import Path

from pynori import limits
from pynori.cluster.model import keyvalue
from pynori.cluster.state import ClusterState
from pynori.errors import OperationFailed
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import Clock

CLAIMED = "another cluster counts this node as a member, so it may have lost its data directory"
_FILE_NAME = "claimed"
CLAIM_ADVICE = (
    "Mount the node's disk, or run `pynori cluster replace` through another node. To use this node by itself, remove "
    f"it from that cluster, delete the file Shards/{_FILE_NAME} and restart it."
)


class Claim:
    def __init__(self, state: ClusterState, clock: Clock, directory: Path | None, serves_keys: bool) -> None:
        self._state = state
        self._clock = clock
        self._path = None if directory is None else directory / _FILE_NAME
        self._serves_keys = serves_keys
        self._is_remembered = False
        self._dialled_ms = -math.inf
        self._claimant: object = None  # the id of the cluster that has dialled last
        self._was_dialled = asyncio.Event()

    def note_dial(self, topology_id: object) -> None:
        """A node that this one has refused has dialled its address as that of a member of this cluster."""
        self._dialled_ms = self._clock.monotonic_ms()
        self._claimant = topology_id
        self._was_dialled.set()

    @property
    def holds(self) -> bool:
        """Whether this node must serve no keys.

        A server that has data for all of its services is more likely to have inherited the address of a member.
        """
        state = self._state
        if not state.driver.is_alone:
            return False
        if self._is_remembered:
            return True
        is_dialled = self._clock.monotonic_ms() - self._dialled_ms < 3 * limits.PEER_RETRY_MS_MAX
        lacks_keys = self._serves_keys and keyvalue.LAYOUT not in state.tables["cluster"]
        return is_dialled and not state.was_removed and (lacks_keys or not state.tables["records"])

    @property
    def _is_lasting(self) -> bool:
        """A node of this node's own cluster that is refused, as after a re-formation, claims nothing that lasts."""
        return self.holds and (self._is_remembered or self._claimant != self._state.topology_id)

    def refuse_own_cluster(self) -> None:
        """Raises: OperationFailed if this node must get neither a first database nor other nodes."""
        if self._is_lasting and not self._state.tables["records"]:
            raise OperationFailed(f"{CLAIMED}. {CLAIM_ADVICE}")

    async def load(self) -> None:
        self._is_remembered = self._path is not None and await asyncio.to_thread(self._path.exists)

    async def run(self) -> None:
        """Remember each new claim, and forget one that has ended."""
        while True:
            self._was_dialled.clear()
            if self._is_lasting != self._is_remembered:
                await self._remember(self._is_lasting)
            if self._is_remembered:
                await asyncio.sleep(limits.SHARD_LOOK_MS / 1_000)
            else:
                await self._was_dialled.wait()

    async def _remember(self, is_claimed: bool) -> None:
        self._is_remembered = is_claimed
        if is_claimed:
            log.error("cluster", f"{CLAIMED}. {CLAIM_ADVICE}")
        if self._path is not None:
            with contextlib.suppress(OSError):  # it is then remembered until the process ends
                await asyncio.to_thread(_store, self._path, is_claimed)


def _store(path: Path, is_claimed: bool) -> None:
    path.parent.mkdir(exist_ok=True)
    if is_claimed:
        path.touch()
    else:
        path.unlink(missing_ok=True)
    sync_directory(path.parent)
    sync_directory(path.parent.parent)
