"""Keeps closed what only this node has, unless its files are those that its last run has left (`runs.py`).

Catching up with the cluster cannot bring back the writes to a store without other copies. A run that keeps such stores
closed is not recorded, so the operator can still return to the latest files.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from typing import Final

from pynori.cluster.model import keyvalue, sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.recovery.local_node import LocalNode
from pynori.cluster.recovery.runs import Runs

KEYS: Final = keyvalue.PREFIX  # stands for the key-value shards among the names of databases, which have no slash


class OnlyCopies:
    """Whether this node's files are *set back*, and which stores that closes. `doubt.py` acts on it."""

    def __init__(self, node: LocalNode, runs: Runs) -> None:
        self.closed: frozenset[str] = frozenset()  # the lower-case names of databases and shards, and KEYS
        self.objection = ""  # why they are closed
        self.on_old_files: Callable[[], Awaitable[None]] | None = None  # awaited before their run can be recorded
        self._node = node
        self._runs = runs
        self._set_back_id = 0  # A node that leaves its cluster takes another raft id.

    @property
    def is_set_back(self) -> bool:
        return self._set_back_id == self._node.driver.node_id

    async def examine(self, *, has_sign: bool) -> bool:
        """Record this run or close the only copies, and return whether either is done. Raises as `Driver.propose`.

        Call it after a read barrier.
        """
        objection = self._runs.find_objection(has_sign=has_sign)
        if objection and self.on_old_files is not None:
            await self.on_old_files()
        if objection and any(self._find_stores()):
            self._set_objection(objection)
            await self._runs.keep_objection(objection)
            return True
        self._set_objection("")
        return await self._runs.record()

    def examine_alone(self) -> None:
        """Keep them closed on a node that has lost its peers since. Signs do not count, as on any single server."""
        self._set_objection(self._runs.find_objection(has_sign=False))

    def accept_files(self) -> None:
        """Open them for an operator. Blocks. Raises StorageFailed."""
        self._runs.accept_files()
        self._set_objection("")

    def _set_objection(self, objection: str) -> None:
        self.objection = objection
        self._set_back_id = self._node.driver.node_id if objection else 0
        self.update()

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
                group = Topology.of_record(record)  # A promotable may still be empty.
                is_only_copy = not is_merged and [*group.members, *group.rehabs] == own_tags
            if is_only_copy:
                yield key
        if self.has_keys():
            yield KEYS

    def has_keys(self) -> bool:
        """Return whether this node has the only replica of a key-value shard."""
        shards = (entry for key, entry in self._node.tables["cluster"].items() if key.startswith(keyvalue.SHARD))
        return any(list(entry["replicas"]) == [self._node.driver.node_id] for entry in shards)
