"""The nodes of the cluster: tags, addresses, raft ids and roles, as one value of the cluster's state.

    {"nodes": {"A": {"id": 77, "url": "http://...", "role": "Member"}}, "last": "A", "etag": 12,
     "removed": [{"tag": "B", "id": 78, "url": "http://..."}]}

A Member votes. A Promotable becomes a Member as soon as it has caught up. A Watcher never votes. (The topology of a
*database* is another thing, see `database_topology.py`.)

Nodes join and leave by changes of Raft's membership. The log entry of such a change has a *context* with the node's
tag, address and role, from which this value is updated, so the two never disagree. The value also keeps the nodes that
were removed recently. If such a node calls, it is told of its removal, and if it joins again, it gets its old tag.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.raft.membership import ChangeKind, MembershipChange, NodeChange
from pynori.errors import InvalidArgument, LimitExceeded, OperationFailed
from pynori.protocol.fields import reformed_id
from pynori.protocol.hello import PROTOCOL

MEMBER, PROMOTABLE, WATCHER = "Member", "Promotable", "Watcher"
DRAINED = "drained"  # a field that is true in a node which is to serve no clients and lead nothing
LEAVING = "leaving"  # a field that is true in a node which is being removed, and is no longer to be a witness
KEY = ("cluster", "topology")

Node = dict[str, Any]


def cluster_id_of(entries: Mapping[str, Any]) -> str:
    """Return the id by which clients keep to their cluster, or "" without one. `entries` is the table `cluster`."""
    if (identity := entries.get("identity")) is None:
        return ""
    origin = str(identity["topology_id"])
    return reformed_id(origin, identity["reformation"]) if "reformation" in identity else origin


class Guard(msgspec.Struct, frozen=True):
    """What the proposer of a removal or demotion has seen. The change is applied only if that still makes it safe."""

    live: list[str]  # the tags of the nodes that responded
    given_up: list[str] = []  # the databases whose instances may go with the node


class _Context(msgspec.Struct, omit_defaults=True):
    """The data for the topology that the log entry of a membership change carries."""

    tag: str
    node: Node | None  # None: it leaves
    leaves_groups: bool = False  # a leaving node's instances are removed too
    guard: Guard | None = None  # of a removal or a demotion
    protocol: int = 0  # of the proposer
    changes_role: bool = False  # The node has to be in the cluster still.


def first(tag: str, node_id: int, url: str) -> dict[str, Any]:
    """The topology of a cluster of one."""
    return {"nodes": {tag: {"id": node_id, "url": url, "role": MEMBER}}, "last": tag, "etag": 0}


def nodes(topology: Mapping[str, Any]) -> dict[str, Node]:
    """The nodes by tag, in the order in which they came."""
    by_tag: dict[str, Node] = topology["nodes"]
    return by_tag


def tag_of(topology: Mapping[str, Any], node_id: int) -> str:
    """The tag of a raft id; "" when it is none of the cluster's."""
    return next((tag for tag, node in nodes(topology).items() if node["id"] == node_id), "")


def urls(topology: Mapping[str, Any], *roles: str) -> dict[str, str]:
    """Addresses by tag, of all nodes or of those with one of the roles."""
    return {tag: node["url"] for tag, node in nodes(topology).items() if not roles or node["role"] in roles}


def drained(topology: Mapping[str, Any]) -> list[str]:
    return [tag for tag, node in nodes(topology).items() if node.get(DRAINED)]


def next_tag(topology: Mapping[str, Any]) -> str:
    """Return the tag after the last one that was ever assigned, in the order A, B, ... Z, AA, AB, ..."""
    letters = [ord(letter) - ord("A") for letter in topology["last"]]  # A is 0, and Z is 25
    position = len(letters) - 1
    while position >= 0 and letters[position] == 25:
        letters[position] = 0
        position -= 1
    if position < 0:
        letters.insert(0, 0)
    else:
        letters[position] += 1
    return "".join(chr(ord("A") + letter) for letter in letters)


def check_tag(tag: str) -> str:
    """Return a node's tag unchanged, or raise InvalidArgument if it is malformed or reserved."""
    if not 1 <= len(tag) <= limits.NODE_TAG_SIZE_MAX or not (tag.isascii() and tag.isalpha() and tag.isupper()):
        raise InvalidArgument(
            f"a node tag must be 1 to {limits.NODE_TAG_SIZE_MAX} letters from A to Z, got '{tag[:40]}'"
        )
    if tag in ("RAFT", "TRXN"):
        raise InvalidArgument(f"It is not allowed to use the tag '{tag}', it is reserved")
    return tag


def addition(tag: str, node_id: int, url: str, role: str) -> MembershipChange:
    """The change by which a node joins."""
    return _giving_role(node_id, role, _Context(tag, {"id": node_id, "url": url, "role": role}, protocol=PROTOCOL))


def role_change(tag: str, node: Node, role: str, guard: Guard | None = None) -> MembershipChange:
    """Return the change by which a node of the cluster gets another role."""
    changed_node = {"id": node["id"], "url": node["url"], "role": role}
    return _giving_role(
        node["id"], role, _Context(tag, changed_node, guard=guard, protocol=PROTOCOL, changes_role=True)
    )


def _giving_role(node_id: int, role: str, context: _Context) -> MembershipChange:
    kind = ChangeKind.ADD_VOTER if role == MEMBER else ChangeKind.ADD_LEARNER
    return MembershipChange((NodeChange(kind, node_id),), context=msgspec.json.encode(context))


def check_role_change(topology: Mapping[str, Any], change: MembershipChange) -> None:
    """Raise OperationFailed if a change gives a role to a node that has left, since it would add that node again."""
    context = msgspec.json.decode(change.context, type=_Context) if change.context else None
    if context is None or context.node is None or not context.changes_role:
        return
    if tag_of(topology, context.node["id"]) != context.tag:
        raise OperationFailed(f"node {context.tag} has left the cluster")


def removal(tag: str, node_id: int, guard: Guard | None = None) -> MembershipChange:
    """The change by which a node leaves, and with it its instances of databases."""
    context = _Context(tag, None, leaves_groups=True, guard=guard, protocol=PROTOCOL)
    return MembershipChange((NodeChange(ChangeKind.REMOVE, node_id),), context=msgspec.json.encode(context))


def guard_of(change: MembershipChange) -> tuple[str, bool, Guard] | None:
    """Return the tag that a change is about, whether that node leaves, and the change's guard; None without one."""
    context = msgspec.json.decode(change.context, type=_Context) if change.context else None
    return None if context is None or context.guard is None else (context.tag, context.node is None, context.guard)


def changed(topology: Mapping[str, Any], change: MembershipChange, index: int) -> tuple[dict[str, Any], str]:
    """Return the topology after a change of Raft's membership, which must have a context.

    Also return the tag of the node whose database instances are to be removed with it, or "" if there is none.
    """
    context = msgspec.json.decode(change.context, type=_Context)
    new_nodes = dict(nodes(topology))
    removed_node = new_nodes.pop(context.tag, None) if context.node is None else None
    last_tag = topology["last"]
    if context.node is not None:
        new_nodes[context.tag] = context.node
        last_tag = max(last_tag, context.tag, key=lambda tag: (len(tag), tag))
    removed_nodes = removed(topology)
    if removed_node is not None:
        entry = {"tag": context.tag, "id": removed_node["id"], "url": removed_node["url"]}
        removed_nodes = [*removed_nodes, entry][-limits.CLUSTER_REMOVED_KEPT :]
    leaving = context.tag if context.leaves_groups and removed_node is not None else ""
    return {"nodes": new_nodes, "last": last_tag, "etag": index, "removed": removed_nodes}, leaving


def removed(topology: Mapping[str, Any]) -> list[dict[str, Any]]:
    """The nodes that have left lately: tag, raft id and address of each, the last one last."""
    removed_nodes: list[dict[str, Any]] = topology.get("removed", [])
    return removed_nodes


def is_removed(topology: Mapping[str, Any], node_id: object) -> bool:
    """Whether a raft id is that of a node that has left."""
    return any(node["id"] == node_id for node in removed(topology))


def tag_for(topology: Mapping[str, Any], url: str) -> str:
    """Return the tag for a node that joins: the one that this address had before if it is free, or else the next."""
    former = next((node["tag"] for node in reversed(removed(topology)) if node["url"] == url), None)
    return former if former is not None and former not in nodes(topology) else next_tag(topology)


def quorum(voters: int) -> int:
    """How many of so many voting members must agree."""
    return voters // 2 + 1


def check_room(topology: Mapping[str, Any]) -> None:
    if len(nodes(topology)) >= limits.CLUSTER_NODES_MAX:
        raise LimitExceeded(f"a cluster can have at most {limits.CLUSTER_NODES_MAX} nodes (CLUSTER_NODES_MAX)")
