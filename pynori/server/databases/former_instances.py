"""Waits for the nodes that may not know that their instance of a name is deleted.

**Invariant:** a database is converted to strong only when no node can still serve an eventually consistent instance of
it. That would acknowledge writes which the strong database never gets.

A new strong database waits in the same way, since the node with the only copy of a deleted one would acknowledge
writes for its name. The exception is a database that had chosen multi-master, whose cut-off nodes are meant to serve.
Such a node refuses the clients of the new database, since it lacks the topology that they have seen.
"""

from __future__ import annotations

import asyncio
from typing import Final

from pynori import limits
from pynori.cluster.model import sharding, topology
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError, Unavailable
from pynori.letters import to_lower
from pynori.runtime.net.calls import Items
from pynori.server.databases.open_databases import OpenDatabases
from pynori.sharding.shards import Instance, Network, together

CALL: Final = "close former instance"
_POLL_S: Final = 0.02
_POLLS_MAX: Final = 500  # The caller has given up by then.


async def wait_for_former_instances(state: ClusterState, network: Network, name: str) -> None:
    """Return when each node has closed its deleted instance of a name. `state` must be current. Raises Unavailable."""

    is_new = not state.records.has(name)
    holders = state.files.former_holders(name)
    required = state.files.former_holders(name, with_multi_master=not is_new)
    if sharding.KEPT_SHARDS + to_lower(name) in state.tables["cluster"]:
        required.update(topology.nodes(state.topology))  # Any later database of the name erases where the shards were.

    async def ask(tag: str) -> None:
        try:
            async with asyncio.timeout(limits.STRONG_TIMEOUT_MS / 1_000):
                await network.send(Instance(tag, name, ""), CALL, (state.raft_index,))
        except (PynoriError, TimeoutError) as error:
            if tag not in required:
                return
            raise Unavailable(
                f"node {tag} does not respond, and may still take writes for a deleted instance of '{name}'. Start "
                "or reconnect it. If it is lost, switch it off, and remove it with `pynori cluster remove`."
            ) from error

    await together(map(ask, sorted(required | holders.difference(state.away()))))


async def serve(
    databases: OpenDatabases, state: ClusterState, name: str, group_id: str, input: Items | None, raft_index: int
) -> None:
    """Return when this node has applied a raft index, and serves no instance that was deleted by then."""
    await state.wait_for_index(raft_index)
    records = state.records
    for _ in range(_POLLS_MAX):
        opened = databases.look_up(to_lower(name))[0]
        if opened is None:
            return
        if records.has(name) and records.is_here(name) and records.group_id(name) == opened.group_id:
            return
        await asyncio.sleep(_POLL_S)
    raise Unavailable(f"the deleted instance of '{name}' is still open")
