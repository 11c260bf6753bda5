"""Remembers that another cluster has taken this node for one of its members, which it may be without its disk.

As a cluster of one, such a node would tell the clients of its former cluster that no key exists, and grant their locks
again. Its peers' silence proves nothing, so the claim is kept in a file until the node joins a cluster or an operator
deletes the file.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

from pynori.cluster.state import ClusterState
from pynori.runtime import log
from pynori.runtime.folders import sync_directory
from pynori.runtime.problems import Problem, Severity
from pynori.server.kv.table import ShardTable
from pynori.server.services.cluster import ClusterService

CLAIMED = "another cluster counts this node as a member, so it may have lost its data directory"
_FILE_NAME = "claimed"


class Claim:
    def __init__(self, state: ClusterState, table: ShardTable, cluster: ClusterService, directory: Path | None) -> None:
        self._state = state
        self._table = table
        self._cluster = cluster
        self._path = None if directory is None else directory / _FILE_NAME
        self._is_remembered = False

    @property
    def holds(self) -> bool:
        """Whether this node must serve no keys.

        A server that has both databases and keys of its own is more likely to have inherited the address of a member.
        """
        if self._is_remembered and self._state.driver.is_alone:
            return True
        return self._cluster.is_claimed and not (self._state.tables["records"] and self._table.layout is not None)

    async def load(self) -> None:
        self._is_remembered = self._path is not None and await asyncio.to_thread(self._path.exists)

    async def look(self) -> None:
        """Remember a new claim, or forget one that has ended."""
        # A node of this node's own cluster that is refused, as after a re-formation, claims nothing that lasts.
        is_lasting = self.holds and (self._is_remembered or self._cluster.claimant != self._state.topology_id)
        if is_lasting == self._is_remembered:
            return
        self._is_remembered = is_lasting
        if self._is_remembered:
            log.error("shards", f"this node serves no keys: {CLAIMED}")
        if self._path is not None:
            with contextlib.suppress(OSError):  # it is then remembered until the process ends
                await asyncio.to_thread(_store, self._path, self._is_remembered)

    def problems(self) -> list[Problem]:
        if not self.holds:
            return []
        advice = (
            "Mount the node's disk, or run `pynori cluster replace` through another node. To use this node by itself, "
            f"delete the file Shards/{_FILE_NAME} and restart it."
        )
        return [Problem("shards-claimed", f"this node serves no keys: {CLAIMED}", advice, severity=Severity.CRITICAL)]


def _store(path: Path, is_claimed: bool) -> None:
    path.parent.mkdir(exist_ok=True)
    if is_claimed:
        path.touch()
    else:
        path.unlink(missing_ok=True)
    sync_directory(path.parent)
    sync_directory(path.parent.parent)
