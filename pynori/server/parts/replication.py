"""Replication follows the cluster: which instances a database sends to and by which rules it resolves conflicts.

An instance takes links from the other instances of its group, which its record names, and from anybody who replicates
from outside; it opens links as its place in the topology says.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.model.database_topology import destinations
from pynori.cluster.model.records import Record, group_id, instances
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import Forbidden
from pynori.replication.conflicts import ConflictRules
from pynori.replication.outgoing import INTERNAL, Destination, owner_of
from pynori.replication.replication import Replication
from pynori.runtime.clock import Clock
from pynori.runtime.net.channel import Channel
from pynori.server.base.part import Part
from pynori.server.parts.cluster_transactions import ClusterTransactions
from pynori.server.tasks import external_replication
from pynori.server.tasks.responsible import responsible_node

CUT_OFF = (
    "paused: this node reaches no majority of its cluster, so another node may be running this task; "
    "it resumes when there is a majority"
)


class DatabaseReplication(Replication, Part):
    """Replication of an open database, as its record and the cluster's topology say."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, transactions: ClusterTransactions, clock: Clock
    ) -> None:
        super().__init__(
            database, database.scripts, clock, ConflictRules(), self._introduce, lambda: transactions.own, state.tls
        )  # fmt: skip
        self._state = state
        self._group = group_id(record)

    def _introduce(self) -> Mapping[str, Any]:
        return {"node": self._state.node_tag, "url": self._state.url, "group": self._group}

    def follow(self, record: Record) -> None:
        """Open and close links, and change the rules that resolve conflicts."""
        node, urls = self._state.node_tag, self._state.node_urls("")
        wanted = [
            Destination(tag, record["DatabaseName"], (urls[tag],))
            for tag in destinations(record["Topology"], node)
            if urls.get(tag)
        ]
        siblings = [tag for tag in instances(record) if tag != node]
        receivers = [owner_of(tag) for tag in siblings]
        for task in record[external_replication.LIST_NAME]:
            if responsible_node(record, task["TaskId"]) == node:
                target = external_replication.destination_of(record, task)
                receivers.append(target.owner)
                if target.urls and not task.get("Disabled"):
                    wanted.append(target)
        holders = {*record["Topology"]["Members"], *record["Topology"]["Rehabs"]}.intersection(siblings)
        self.look_at_majority()
        self.link_to(wanted, ConflictRules.of_record(record), receivers, holders)

    def look_at_majority(self) -> None:
        """Pause the links of tasks while no majority is heard of: another node may do these tasks by now."""
        self.pause_tasks(CUT_OFF if self._state.driver.is_cut_off else "")

    def is_busy(self) -> bool:
        return bool(self.incoming or self.outgoing)

    def task_status(self, task_id: int) -> tuple[str, str | None] | None:
        """See `ongoing.Runner`."""
        for link in self.outgoing:
            if not link.destination.is_internal and link.destination.task_id == task_id:
                connection = "NotActive" if link.is_paused else "Active" if link.is_connected else "Reconnect"
                return connection, link.failure or None
        return None

    def accept(self, hello: dict[str, Any]) -> Channel:
        """As `Replication.accept`. Raises: Forbidden, for an instance of another database that has the same name."""
        if hello.get("kind") == INTERNAL and hello.get("group") != self._group:
            name, node = self._database.name, hello.get("node")
            raise Forbidden(f"database '{name}' of node {node} is not the same as the database of that name here")
        return super().accept(hello)
