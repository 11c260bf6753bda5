"""What the parts and tasks of a database know of the cluster in which it runs."""

from __future__ import annotations

import asyncio

from pynori import limits
from pynori.cluster.model.compare_exchange import GUARD_PREFIX, guard_index
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database, StoredDocument
from pynori.parts.runner import Host, Task
from pynori.runtime.clock import Clock
from pynori.server.tasks.responsible import responsible_node


class ClusterHost(Host):
    """That of one instance."""

    catch_up_ms = limits.TIME_RULE_INTERVAL_MS

    def __init__(self, database: Database, state: ClusterState, clock: Clock) -> None:
        super().__init__(clock, state.gossip.clock_watch)
        self._database = database
        self._state = state

    def is_responsible(self, task: Task) -> bool:
        record = self._state.records.shared(self._database.name)
        node = responsible_node(record, task.id) if task.id else next(iter(record["Topology"]["Members"]), "")
        return node == self._state.node_tag

    def has_majority(self) -> bool:
        """A node on its own is its majority, also while its full disk takes no changes of the cluster's state."""
        return self._state.driver.is_alone or not self._state.driver.is_cut_off

    async def confirm_majority(self) -> None:
        if not self._state.driver.is_alone:
            await self._state.driver.read_barrier()

    async def expired(self, documents: list[StoredDocument]) -> None:
        """The guard of a cluster-wide transaction would keep the id taken. One that has moved since stays."""
        name, values = self._database.name, self._state.compare_exchange
        transactions_id = self._state.records.shared(name)["Topology"]["ClusterTransactionIdBase64"]
        guards = {GUARD_PREFIX + each.id: guard_index(each.change_vector, transactions_id) for each in documents}
        # A change vector also counts transactions that other instances made for other documents.
        own = [key for key, index in guards.items() if index and self._database.value_of(key) is not None]
        await asyncio.gather(*(values.delete(name, key, guards[key]) for key in own))
