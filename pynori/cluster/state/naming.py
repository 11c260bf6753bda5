"""Keeps a current `NodeNames`, which translates the tags of nodes in messages to the names that operators gave them.

Such a name is a NodeId. The cluster's state has those of the nodes that run the key-value service.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import keyvalue, topology
from pynori.runtime.reporting.node_names import NO_NAMES, NodeNames

_SOURCES = (topology.KEY, ("cluster", keyvalue.NODES))


class Naming:
    def __init__(self, table: Mapping[str, Any]) -> None:
        """`table` is the table `cluster` of the state, which changes in place."""
        self._table = table
        self._node_ids: dict[int, str] = {}  # by raft id, also of removed nodes, since messages tell of their removal
        self.names = NO_NAMES
        self._read()

    def changed(self, changed: Changed) -> None:
        if any(source in changed for source in _SOURCES):
            self._read()

    def _read(self) -> None:
        """Rebuild `names`. A removed node keeps its name until another node has its tag or its NodeId."""
        known = self._table.get(topology.KEY[1], {"nodes": {}})
        registered = self._table.get(keyvalue.NODES, {}).get("nodes", {})
        node_ids = self._node_ids | {int(raft_id): node["name"] for raft_id, node in registered.items()}
        raft_ids = {tag: node["id"] for tag, node in topology.nodes(known).items()}
        by_tag = {tag: node_ids.get(raft_id, "") for tag, raft_id in raft_ids.items()}
        for node in reversed(topology.removed(known)):
            node_id = node_ids.get(node["id"], "")
            has_successor = node["tag"] in by_tag or node_id in by_tag.values()
            if node_id and not has_successor:
                raft_ids[node["tag"]] = node["id"]
                by_tag[node["tag"]] = node_id
        self._node_ids = {raft_ids[tag]: node_id for tag, node_id in by_tag.items()}
        self.names = NodeNames(by_tag)
