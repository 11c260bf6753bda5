"""Lets a node that is stopping send its last writes to the other instances of its databases.

In a rolling restart, the previously restarted node has just returned, and lacks what was written while it was down. If
this node stopped at once, that node would serve without those writes until this one is back.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Mapping

from pynori import limits
from pynori.cluster.state import ClusterState
from pynori.errors import StorageFailed
from pynori.runtime.reporting import log
from pynori.server.databases.open_database import OpenDatabase

LOOK_S = 0.02


async def send_last_writes(databases: Iterable[OpenDatabase], state: ClusterState, grace_s: float) -> None:
    """Wait, for a while, until the instances on the nodes that respond have all that is stored here now."""
    last_etags = {}
    for opened in databases:
        with contextlib.suppress(StorageFailed):  # A database that cannot be read has nothing to send.
            last_etags[opened] = opened.database.last_etag
    loop = asyncio.get_running_loop()
    deadline = loop.time() + min(grace_s, limits.SHUTDOWN_REPLICATION_MS / 1_000)
    while (behind := _behind(state, last_etags)) and loop.time() < deadline:
        await asyncio.sleep(LOOK_S)
    for name, node in behind:
        log.warn("replication", f"node {node} gets the last writes of this node only after its next start", db=name)


def _behind(state: ClusterState, last_etags: Mapping[OpenDatabase, int]) -> list[tuple[str, str]]:
    """Return the database and node of each reachable instance that has not yet received these last etags."""
    away = state.away()
    return [
        (opened.name, node)
        for opened, etag in last_etags.items()
        for node in opened.replication.holders_behind(etag)
        if node not in away
    ]
