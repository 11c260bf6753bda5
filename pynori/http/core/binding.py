"""Refuses a request that is meant for another database than the one which now has its name at this address.

A client keeps what it has learned about a database: its rules, ranges of ids, cached responses and versions. None of
that holds for a later database of the same name, or for one in another cluster. So a client names the *identity* of
what it has opened (`protocol/fields.py`), and is refused as if its database did not exist.

The id of a database is its `values_id`. Each creation draws a new one, also for a restore or on kept files, and nothing
changes it afterwards. The shards of a database share it.
"""

from __future__ import annotations

from pynori.cluster.consensus.bound_requests import replaced_error
from pynori.cluster.model.records import values_id
from pynori.cluster.state import ClusterState
from pynori.errors import DatabaseDoesNotExist
from pynori.protocol.fields import explain_reformation, split_identity


def require_cluster(state: ClusterState, identity: bytes, name: str) -> None:
    """Raise DatabaseDoesNotExist if an identity is that of a database in another cluster."""
    wanted_id, _ = split_identity(identity)
    own_id = state.cluster_id
    if wanted_id != own_id:
        reason = "this address now belongs to another cluster. If that has replaced yours, open the database again."
        raise DatabaseDoesNotExist(name, explain_reformation(wanted_id, own_id, "open the database again") or reason)


def is_other_id(identity: bytes, database_id: str) -> bool:
    """Return whether an identity names a database, and not the one with this id."""
    return split_identity(identity)[1] not in (database_id, "")


def is_other_database(state: ClusterState, identity: bytes, name: str) -> bool:
    """Return whether this node knows another database by a name than the one with this identity."""
    if (shard_map := state.sharded.get(name)) is not None:
        return is_other_id(identity, shard_map.id)
    return state.records.has(name) and is_other_id(identity, values_id(state.records.shared(name)))


def require_identity(state: ClusterState, identity: str, name: str) -> None:
    """Raise DatabaseDoesNotExist if a subscription worker names another cluster or database. "" names none.

    The worker's connection has let this node catch up with its cluster before the first call.
    """
    if not identity:
        return
    require_cluster(state, identity.encode(), name)
    if is_other_database(state, identity.encode(), name):
        raise replaced_error(name)
