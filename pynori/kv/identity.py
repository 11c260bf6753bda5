"""Keeps a client from accidentally talking to another cluster than the one that it first connected to.

A client stays with the first cluster whose id it sees. Each call carries that id, and nodes of other clusters refuse
it.

A cluster has no id until its first write. Until then, the client calls only the nodes that have sent it a *view*, which
is the cluster's list of its nodes and shards, or that were listed in one.
"""

from __future__ import annotations

from collections.abc import Iterable

from pynori.protocol.fields import CLUSTER_SUFFIX
from pynori.rpc.messages import ClusterView
from pynori.rpc.status import CLUSTER_FIELD
from pynori.runtime.net.address import Address


class ClusterIdentity:
    """What one call of `connect` or `aconnect` has learned of its cluster.

    It holds no connection, lock or event loop, so the router of a forked child continues with it.
    """

    def __init__(self) -> None:
        self._id = ""
        self.metadata = _metadata_of("")  # names the cluster in each call, once it has an id
        self.view = ClusterView()  # the latest one
        self._addresses = frozenset[Address]()  # they have sent a view or were listed in one

    @property
    def has_id(self) -> bool:
        return bool(self._id)

    def may_call(self, address: Address) -> bool:
        """Return whether a call to this address is safe from being served by another cluster."""
        return self.has_id or not self._addresses or address in self._addresses

    def is_foreign(self, view: ClusterView, sender: Address) -> bool:
        """Return whether a view is of another cluster."""
        if self.has_id:
            return view.cluster_id not in (self._id, "")
        if self.may_call(sender):
            return False
        known_nodes = {(node.id, node.addr) for node in self.view.nodes}
        common_nodes = known_nodes.intersection((node.id, node.addr) for node in view.nodes)
        return len(common_nodes) < 2  # two single servers may have the same name and address

    def adopt(self, view: ClusterView, addresses: Iterable[Address]) -> None:
        """Remember a view that is not foreign, and the addresses of its sender and its nodes."""
        if view.cluster_id:
            self._id = view.cluster_id
            self.metadata = _metadata_of(view.cluster_id)
        self._addresses = self._addresses.union(addresses)
        self.view = view


def _metadata_of(cluster_id: str) -> tuple[tuple[bytes, bytes], ...]:
    return ((CLUSTER_FIELD, (cluster_id + CLUSTER_SUFFIX).encode()),)
