"""Takes over the state of a server from before there were clusters, which has tables but neither a node nor a log."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.consensus.store import Loaded, Store
from pynori.cluster.raft.types import Membership


def adopt_unlogged_state(store: Store, loaded: Loaded, node: Mapping[str, Any], membership: Membership) -> bool:
    """Make such tables the state of a new node, which keeps their ids. Return False if the store has none."""
    identity = loaded.tables["cluster"].get("identity")
    if identity is None:
        return False
    store.adopt({**node, "server_id": identity["server_id"], "topology_id": identity["topology_id"]}, membership)
    return True
