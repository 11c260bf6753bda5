"""Commands about the nodes of the cluster: the first one, their addresses and runs, and changes of the membership."""

from __future__ import annotations

from pynori.cluster.commands import databases, removals, strong_groups
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import topology
from pynori.cluster.raft.membership import MembershipChange
from pynori.errors import RaftConcurrency

RUNS = "runs"  # the key in the table `cluster` that has the stamp of each node's last run


def bootstrap(view: View, fields: Fields, index: int) -> None:
    """Create a new cluster. This is its first command. fields: topology_id, topology."""
    if view.get("cluster", "identity") is not None:
        raise RaftConcurrency("the cluster already exists")
    view.put("cluster", "identity", {"topology_id": fields["topology_id"]})
    view.put(*topology.KEY, fields["topology"])


def mark(view: View, fields: Fields, index: int) -> None:
    """Change nothing. The entry only dates the files that have it (`recovery/absences.py`)."""


def record_run(view: View, fields: Fields, index: int) -> None:
    """Replace the stamp of a node's last run, unless another has come between (`recovery/runs.py`).

    The stamps of nodes that have left are dropped. fields: node, a raft id; previous, 0 if there is none; stamp.
    """
    stamps = view.get("cluster", RUNS) or {}
    own_key = str(fields["node"])
    if stamps.get(own_key, 0) == fields["previous"]:
        known = view.get(*topology.KEY) or {"nodes": {}}
        kept = {key: stamp for key, stamp in stamps.items() if topology.tag_of(known, int(key))}
        view.put("cluster", RUNS, kept | {own_key: fields["stamp"]})


def put_node(view: View, fields: Fields, index: int) -> None:
    """Replace a node's entry in the topology. An unknown tag is ignored. fields: tag, node."""
    known = view.get(*topology.KEY)
    if fields["tag"] in known["nodes"]:
        nodes = {**known["nodes"], fields["tag"]: fields["node"]}
        view.put(*topology.KEY, {**known, "nodes": nodes, "etag": index})


def check_membership(view: View, change: MembershipChange) -> None:
    """Raise OperationFailed if a membership change is no longer safe. Raft's membership then stays as it is.

    A removal or demotion must still satisfy its `topology.Guard`.
    """
    topology.check_role_change(view.get(*topology.KEY), change)
    if (guarded := topology.guard_of(change)) is not None:
        tag, leaves, guard = guarded
        removals.check_majority(view.get(*topology.KEY), tag, guard.live)
        if leaves:
            removals.check_vacated(map(view.record, view.keys("records")), tag, guard.given_up)


def change_membership(view: View, change: MembershipChange, index: int) -> None:
    """Update the topology and the databases for a change of Raft's membership.

    Such a change is a log entry of its own kind, not a command. Its context carries what the topology needs.
    """
    if not change.context:
        return
    changed, leaving = topology.changed(view.get(*topology.KEY), change, index)
    if len(topology.nodes(changed)) == 1:
        strong_groups.note_milestone(view, index)  # while the cluster still has the node that leaves
    view.put(*topology.KEY, changed)
    strong_groups.note_milestone(view, index)
    is_guarded = topology.guard_of(change) is not None
    if leaving:
        databases.forget_node(view, leaving, index, shrinks=not is_guarded)
