"""Switches the shards of a cluster to format 2, which has namespaces and fair locks.

A node of version 0.2.0 would misread the new entries, so the cluster decides this once, when all nodes can apply them.
It does so at the first call that needs them. Until then, a node can still go back to the older version.
"""

from __future__ import annotations

import asyncio
import contextlib

from pynori.cluster.commands.levels import Feature
from pynori.cluster.model import keyvalue
from pynori.cluster.state import ClusterState
from pynori.errors import UpgradeRequired

_ASK_S = 1.0  # for nodes that have not told their version; a lock falls back to polling within its first attempt


def all_know_histories(state: ClusterState) -> bool:
    """Return whether all nodes know histories. One that is down counts with the level that it last told."""
    return state.is_known_to_support(Feature.KEY_VALUE_HISTORIES) or state.were_all_upgraded(
        Feature.KEY_VALUE_HISTORIES
    )


def is_upgraded(state: ClusterState) -> bool:
    return keyvalue.FORMAT in state.tables["cluster"]


async def upgrade(state: ClusterState) -> None:
    """Return when the shards have format 2. Raise UpgradeRequired if some node may not know it."""
    if is_upgraded(state):
        return
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_ASK_S):
            await state.supports(Feature.KEY_VALUE_FORMAT_2)
    if state.is_known_to_support(Feature.KEY_VALUE_FORMAT_2):
        await state.driver.propose("shards.upgrade", {})
        return
    if older := state.nodes_below(Feature.KEY_VALUE_FORMAT_2):
        cause = f"node {', '.join(map(state.naming.names.name_of, older))} runs an older version. Upgrade it first."
    else:
        cause = "a node has not told its version. Start it, or remove it from the cluster."
    raise UpgradeRequired(f"the first use of namespaces needs version 0.3.0 on every node, but {cause}")
