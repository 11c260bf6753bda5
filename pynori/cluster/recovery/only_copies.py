"""Keeps closed what only this node has, once there is proof that the node has run on later files.

Catching up with the cluster cannot bring back the writes to a store without other copies. So the proof is kept as a
file, until an operator accepts the loss, or until the confirmed state shows that the node has no such store.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from pynori.cluster.model import keyvalue, sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.recovery.local_node import LocalNode
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log

KEYS: Final = keyvalue.PREFIX  # stands for the key-value shards among the names of databases, which have no slash


class OnlyCopies:
    """Whether this node's files are *set back*, and which stores that closes. `doubt.py` acts on it."""

    def __init__(self, node: LocalNode, folder: Path | None) -> None:
        self.closed: frozenset[str] = frozenset()  # the lower-case names of databases and shards, and KEYS
        self._node = node
        self._folder = folder
        self._set_back_id = 0  # A node that leaves its cluster takes another raft id.

    @property
    def is_set_back(self) -> bool:
        return self._set_back_id == self._node.driver.node_id

    def load(self) -> None:
        """Read what the last run has left."""
        if self._marker is not None and filesystem.exists(self._marker):
            self._set_back_id = self._node.driver.node_id

    def note_proof(self) -> None:
        self._set_back_id = self._node.driver.node_id
        if self._marker is not None:
            try:
                self._marker.touch()
                sync_directory(self._marker.parent)
            except OSError as error:
                log.error("cluster", f"this node cannot store that its files are old, so a restart forgets it: {error}")

    def forget_proof(self) -> None:
        self._set_back_id = 0
        if self._marker is not None:
            with contextlib.suppress(OSError):  # The next start then closes the stores again.
                self._marker.unlink(missing_ok=True)
                sync_directory(self._marker.parent)

    def update(self) -> bool:
        """Bring `closed` up to date with the cluster's state, and return whether it has changed."""
        earlier = self.closed
        self.closed = frozenset(self._find_stores() if self.is_set_back else ())
        return self.closed != earlier

    def _find_stores(self) -> Iterator[str]:
        tables, own_id = self._node.tables, self._node.driver.node_id
        own_tags = [tag for tag, node in topology.nodes(self._node.topology).items() if node["id"] == own_id]
        for key, record in tables["records"].items():
            if (voters := strong.voters_of(record, tables["cluster"])) is not None:
                is_only_copy = voters.quorum == 1 and voters.tags == own_tags
            else:
                is_merged = not sharding.is_numbered(record) and strong.setting_of(record) == strong.EVENTUAL
                is_only_copy = not is_merged and Topology.of_record(record).instances == own_tags
            if is_only_copy:
                yield key
        shards = (entry for key, entry in tables["cluster"].items() if key.startswith(keyvalue.SHARD))
        if any(list(entry["replicas"]) == [own_id] for entry in shards):
            yield KEYS

    @property
    def _marker(self) -> Path | None:
        return None if self._folder is None else self._folder / f"set-back-{self._node.driver.node_id:014x}"
