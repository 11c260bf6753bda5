"""Lets an instance of a multi-master database wait for the writes that the other members have accepted so far.

Such an instance may lag behind a write that a program has just made on another node. Most reads accept that. A reader
that concludes "there is nothing more" must not, so it waits here first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from pynori_core.documents import compare_vectors

from pynori import limits
from pynori.cluster.model import topology
from pynori.cluster.model.records import group_id
from pynori.cluster.model.strong import is_strong
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError, Unavailable
from pynori.replication.sides import Side, Standing, remote_side

_POLL_S = 0.005  # Replication usually takes about this long.


async def wait_for_latest_writes(state: ClusterState, name: str, local: Callable[[], Side]) -> None:
    """Return when the instance `local` has all that the other members had at the call, except those that are down.

    Raises Unavailable if one of them does not respond, or if that takes longer than COMPARISON_CATCH_UP_MS.
    """
    if not state.records.has(name) or is_strong(state.records.shared(name)):
        return
    nodes = topology.nodes(state.topology)
    others = [
        tag
        for tag in state.records.topology(name).members
        if tag != state.node_tag and tag in nodes and state.is_connected(nodes[tag]["id"])
    ]
    goals = await asyncio.gather(*(_ask_standing(state, name, tag) for tag in others))
    loop = asyncio.get_running_loop()
    deadline = loop.time() + limits.COMPARISON_CATCH_UP_MS / 1_000
    for tag, goal in zip(others, goals, strict=True):
        while not _includes(await local().standing(), goal):
            if loop.time() >= deadline:
                raise Unavailable(f"node {state.node_tag} has not yet received all writes of node {tag}")
            await asyncio.sleep(_POLL_S)


async def _ask_standing(state: ClusterState, name: str, tag: str) -> Standing:
    """Return how far the instance on another node has come. Raises Unavailable."""
    url = state.node_urls("")[tag]
    try:
        async with (
            asyncio.timeout(limits.CHANNEL_OPEN_MS / 1_000),
            remote_side(url, name, group_id(state.records.shared(name)), state.tls) as side,
        ):
            return await side.standing()
    except (PynoriError, TimeoutError) as error:
        raise Unavailable(f"node {tag} does not tell which writes it has") from error


def _includes(standing: Standing, goal: Standing) -> bool:
    has_writes = compare_vectors(standing.vector, goal.vector) in ("equal", "newer")
    return has_writes and standing.first_command >= goal.first_command
