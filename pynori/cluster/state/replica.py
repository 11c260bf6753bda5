"""`Replica`, the base of `ClusterState`: this node's copy of the tables, its identity, and its Raft driver.

The components of the state get a `Replica`, so that they need not depend on `ClusterState` and on each other.
"""

from __future__ import annotations

import contextlib
from typing import Any

from pynori import limits
from pynori.cluster.commands import requests
from pynori.cluster.consensus.driver import Driver
from pynori.cluster.consensus.store import Store, Tables
from pynori.cluster.model import records, topology
from pynori.errors import DatabaseDoesNotExist, NodeIsPassive, OutcomeNotKnown, RaftConcurrency, RequestTimeout
from pynori.letters import to_lower

FIRST_TAG = "A"
PASSIVE_TAG = "?"
HAS_LEFT = "this node was removed from its cluster, and serves nothing"
HAS_LEFT_ADVICE = (
    "Use the other nodes, or add this one to a cluster with `pynori cluster add`. To make it a new server, stop all "
    "programs that still have its address, and run `pynori cluster resume-voting` against it."
)


class Replica:
    """This node's copy of the state. Components read `tables` and `store`, and propose changes to `driver`.

    The values in the tables are shared by all readers, so only applied commands may change them.
    """

    def __init__(
        self, store: Store, driver: Driver, node: dict[str, Any], tables: Tables, leader_since_ms: float
    ) -> None:
        self.store = store
        self.driver = driver  # another one when this node joins another cluster
        self.tables = tables  # the small ones
        self.url = ""  # where this node is reached, once it listens
        self.leader_since_ms = leader_since_ms  # monotonic time at which the leader changed last
        self._node = node  # what it knows of itself, see TABLES.md

    # ------------------------------------------------------------ this node

    @property
    def is_passive(self) -> bool:
        """Whether this node is in no cluster, not even in one of its own."""
        return "identity" not in self.tables["cluster"] and self.driver.membership.members() == {self.driver.node_id}

    @property
    def has_left(self) -> bool:
        """Whether this node is passive because it was removed from a cluster, in this run or an earlier one."""
        return "was_member" in self._node and self.is_passive

    def refuse_if_left(self) -> None:
        """Raise NodeIsPassive if this node `has_left`. Clients then turn to their next address."""
        if self.has_left:
            raise NodeIsPassive(f"{HAS_LEFT}. {HAS_LEFT_ADVICE}")

    @property
    def node_tag(self) -> str:
        """The tag of this node, "?" while it is passive."""
        return PASSIVE_TAG if self.is_passive else str(self._node["tag"])

    @property
    def server_id(self) -> str:
        """GUID of this server, made when its state was created."""
        return str(self._node["server_id"])

    @property
    def role(self) -> str:
        """`Leader`, `Follower`, `Candidate`, ... or `Passive`."""
        return "Passive" if self.is_passive else self.driver.role

    async def found(self) -> None:
        """Found a cluster with this node as its only member, if the node is passive. Otherwise do nothing.

        Raises: NodeIsPassive if the node `has_left`. Its former clients would take the new cluster for their own.
        """
        self.refuse_if_left()
        await self._found()

    async def _found(self) -> None:
        if self.is_passive:
            node_topology = topology.first(FIRST_TAG, self.driver.node_id, self.url)
            fields = {"topology_id": self._node["topology_id"], "topology": node_topology}
            # Somebody else may have asked for it at the same time.
            with contextlib.suppress(RaftConcurrency):
                await self.driver.propose("cluster.bootstrap", fields)

    # ------------------------------------------------------------ the cluster

    @property
    def topology_id(self) -> str:
        """The id of the cluster, "" when this node is in none."""
        identity = self.tables["cluster"].get("identity")
        return "" if identity is None else str(identity["topology_id"])

    @property
    def cluster_id(self) -> str:
        """The id that all clients compare. Unlike `topology_id`, it changes when the cluster is re-formed."""
        return topology.cluster_id_of(self.tables["cluster"])

    @property
    def topology(self) -> dict[str, Any]:
        """The nodes of the cluster, see `topology.py`; shared: not to be changed."""
        found: dict[str, Any] | None = self.tables["cluster"].get("topology")
        return found if found is not None else topology.first(self.node_tag, self.driver.node_id, self.url)

    @property
    def leader_tag(self) -> str:
        """Tag of the leader, "" when none is known."""
        return topology.tag_of(self.topology, self.driver.leader_id)

    def node_urls(self, url: str) -> dict[str, str]:
        """Return the addresses of all nodes by tag. `url` is this node's address as the client knows it."""
        return {**topology.urls(self.topology), self.node_tag: url}

    def is_connected(self, node_id: int) -> bool:
        """Whether there is a channel to the node with this raft id."""
        return self.driver.transport.connected().get(node_id, False)

    def away(self) -> list[str]:
        """The other nodes of the cluster that cannot be reached from here."""
        nodes = topology.nodes(self.topology)
        return [tag for tag, node in nodes.items() if tag != self.node_tag and not self.is_connected(node["id"])]

    # ------------------------------------------------------------ the agreement

    @property
    def raft_index(self) -> int:
        """Index of the last change that is applied here."""
        return self.driver.applied_index

    async def wait_for_index(self, index: int, timeout: float = limits.RAFT_INDEX_WAIT_MS_MAX / 1_000) -> None:
        """Return when this node has applied raft index `index`; timeout in seconds. Raises: RequestTimeout."""
        try:
            await self.driver.wait_for_index(index, timeout)
        except TimeoutError as error:
            raise RequestTimeout(
                f"waited {timeout:g} s for raft index {index}, but this node has applied {self.raft_index}"
            ) from error

    async def propose_once(self, request: str, name: str, fields: dict[str, Any], version: int = 1) -> tuple[int, Any]:
        """Propose a command, and return its raft index and its result.

        `request` is an id that the client has given, or "". The command is applied only once under that id, however
        often it is proposed.

        Raises: as `Driver.propose`. With a request id, OutcomeNotKnown becomes RequestTimeout, since the client can
            safely repeat the request at another node.
        """
        try:
            return await self.propose_under(request, name, fields, version)
        except OutcomeNotKnown as error:
            if not request:
                raise
            raise RequestTimeout(str(error)) from error

    async def propose_under(self, request: str, name: str, fields: dict[str, Any], version: int = 1) -> tuple[int, Any]:
        """Do what `propose_once` does, but raise the errors of `Driver.propose` as they are."""
        if not request:
            return await self.driver.propose(name, fields, version)
        wrapped = {"request": requests.check_id(request), "name": name, "version": version, "fields": fields}
        _, (index, result) = await self.driver.propose("once", wrapped)
        return index, result

    def record(self, database: str) -> records.Record:
        """The stored record of a database, shared: not to be changed. Raises: DatabaseDoesNotExist."""
        record: records.Record | None = self.tables["records"].get(to_lower(database))
        if record is None:
            raise DatabaseDoesNotExist(database)
        return record
