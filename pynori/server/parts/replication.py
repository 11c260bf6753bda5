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
from pynori.parts.part import Part
from pynori.parts.runner import TaskRunner
from pynori.replication.conflicts import ConflictRules
from pynori.replication.outgoing import INTERNAL, Destination, owner_of
from pynori.replication.replication import Replication
from pynori.runtime.clock import Clock
from pynori.runtime.net.channel import Channel
from pynori.server.parts.cluster_transactions import ClusterTransactions
from pynori.server.tasks import external_replication
from pynori.server.tasks.responsible import responsible_node


class DatabaseReplication(Replication, Part):
    """Replication of an open database, as its record and the cluster's topology say."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, transactions: ClusterTransactions,
        tasks: TaskRunner, clock: Clock,
    ) -> None:  # fmt: skip
        super().__init__(
            database, database.scripts, clock, ConflictRules(), self._introduce, lambda: transactions.own, state.tls
        )  # fmt: skip
        self._state = state
        self._group = group_id(record)
        self._runner = tasks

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
                receivers.append(external_replication.destination_of(record, task).owner)
        self._runner.assign(self, external_replication.feeds(self, record))
        wanted += [each.destination for each in self._runner.tasks() if isinstance(each, external_replication.Feed)]
        holders = {*record["Topology"]["Members"], *record["Topology"]["Rehabs"]}.intersection(siblings)
        self.link_to(wanted, ConflictRules.of_record(record), receivers, holders)

    def is_busy(self) -> bool:
        return bool(self.incoming or self.outgoing)

    def accept(self, hello: dict[str, Any]) -> Channel:
        """As `Replication.accept`. Raises: Forbidden, for an instance of another database that has the same name."""
        if hello.get("kind") == INTERNAL and hello.get("group") != self._group:
            name, node = self._database.name, hello.get("node")
            raise Forbidden(f"database '{name}' of node {node} is not the same as the database of that name here")
        return super().accept(hello)
