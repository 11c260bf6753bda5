"""Gives the sequences of strong databases their Raft groups, and takes those back.

A group is *used* by a database, then *ended*, and *free* once a node has deleted its commits. A free group serves the
next sequence that has the same voters, so creating and deleting databases does not use up the numbers.

A group that has lost its majority is *abandoned* instead: its entry is deleted, each node drops its replica, and its
number is never used again. `server/strong/recovery.py` describes how its database gets a new one.

**Invariant:** a name never has two databases that acknowledge writes. A group works without the cluster, so nodes that
are cut off may go on serving a deleted database. Its name is therefore *reserved* until its sequence takes no more
commits, or until each node with an instance has closed that or has left the cluster.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import database_topology, sharding, strong, timeline, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.errors import LimitExceeded, OperationFailed, RaftConcurrency
from pynori.letters import to_lower


def begin_sequence(view: View, record: Record, sources: Sequence[str], index: int) -> None:
    """Store a record with a new sequence, which starts on the files of the instances with the ids `sources`."""
    voters = strong.wanted_voter_ids(Topology.of_record(record), view.get(*topology.KEY))
    number = _free_group_of(view, voters)
    record = _with_fixed_order(record, index)
    _begin_in_group(view, record, _found_group(view, voters, index) if number is None else number, sources, index)


def _with_fixed_order(record: Record, index: int) -> Record:
    """Have the supervisor restore the order of the members, or each restart would move the leads to fewer nodes.

    The balancer does that for shards. It would take a fixed order for an operator's, and leave the shard alone.
    """
    group = Topology.of_record(record)
    if group.priority_order or len(group.members) < 2 or sharding.is_shard(record):
        return record
    fixed = database_topology.reorder(group, group.members, is_fixed=True)
    return database_topology.in_record(record, database_topology.stamped(fixed, index))


def _begin_in_group(view: View, record: Record, number: int, sources: Sequence[str], index: int) -> None:
    group = {
        **view.get("cluster", strong.group_key(number)),
        "database": to_lower(record["DatabaseName"]),
        "epoch": index,
    }
    view.put("cluster", strong.group_key(number), group)
    view.put_record({**record, strong.FIELD: {"Group": number, "Epoch": index, "Sources": list(sources)}}, index)
    note_milestone(view, index)


def note_milestone(view: View, index: int) -> None:
    """Add the entry that is being applied to the cluster's timeline, since it changes who may commit."""
    cluster = view.get(*topology.KEY)
    if len(topology.nodes(cluster)) < 2:
        return
    milestones = view.get("cluster", timeline.KEY) or []
    milestone = timeline.make_milestone(index, view.term, cluster)
    if milestone not in milestones:
        view.put("cluster", timeline.KEY, [*milestones, milestone][-timeline.MILESTONES_KEPT :])


def _free_group_of(view: View, voters: list[int]) -> int | None:
    for number in range(view.get("cluster", strong.GROUP_COUNT) or 0):
        group = view.get("cluster", strong.group_key(number))
        if group is None or group["epoch"]:
            continue
        if set(group["voters"]) == set(strong.joined_ids(group)) == set(voters):
            return number
    return None


def _found_group(view: View, founders: list[int], index: int) -> int:
    count: int = view.get("cluster", strong.GROUP_COUNT) or 0
    if count == strong.GROUPS_MAX:
        raise LimitExceeded(f"a cluster can have at most {strong.GROUPS_MAX} Raft groups for strong databases")
    view.put("cluster", strong.GROUP_COUNT, count + 1)
    view.put("cluster", strong.group_key(count), {"founders": founders, "voters": founders, "founded": index})
    return count


def note_voters(view: View, fields: Fields, index: int) -> None:
    """Store the voters that logs have. fields: reports, each with a group, its voters, and an index of its log."""
    for report in fields["reports"]:
        key = strong.group_key(report["group"])
        group = view.get("cluster", key)
        if group is not None and report["index"] > group.get("joined_at", 0):
            view.put("cluster", key, {**group, "joined": report["voters"], "joined_at": report["index"]})
            note_milestone(view, index)


def refuse_members_without_vote(view: View, record: Record, changed: Topology) -> None:
    """Raise OperationFailed if a new topology makes a node a member of a strong database on which it does not vote."""
    if (sequence := strong.sequence_of(record)) is None:
        return
    cluster = view.get(*topology.KEY)
    ids = strong.joined_ids(view.get("cluster", strong.group_key(sequence.group_number)))
    voters = {topology.tag_of(cluster, node_id) for node_id in ids}
    if tags := set(changed.members).difference(voters, Topology.of_record(record).members):
        raise OperationFailed(
            f"node {', '.join(sorted(tags))} does not vote on the strong database '{record['DatabaseName']}' yet. "
            "It becomes a member by itself when it runs and has caught up."
        )


def end_sequence(view: View, record: Record) -> None:
    """Note that a database no longer uses its group, if it has one. The caller changes or deletes the record."""
    if (sequence := strong.sequence_of(record)) is None:
        return
    key = strong.group_key(sequence.group_number)
    if "survivor" in view.get("cluster", key):
        view.delete("cluster", key)
        return
    voters = strong.wanted_voter_ids(Topology.of_record(record), view.get(*topology.KEY))
    view.put("cluster", key, {**view.get("cluster", key), "database": "", "voters": voters})


def free(view: View, fields: Fields, index: int) -> None:
    """Note that the commits of an ended sequence are deleted, which frees its name too. fields: group, epoch."""
    for key in view.keys("cluster", strong.RESERVED):
        reservation = view.get("cluster", key)
        if (reservation["group"], reservation["epoch"]) == (fields["group"], fields["epoch"]):
            view.delete("cluster", key)
    key = strong.group_key(fields["group"])
    group = view.get("cluster", key)
    if group is not None and not group["database"] and group["epoch"] == fields["epoch"]:
        view.put("cluster", key, {**group, "epoch": 0})


def abandon(view: View, fields: Fields, index: int) -> None:
    """Abandon all groups that no database uses, because some may have lost their majority. It has no fields."""
    for key in view.keys("cluster", strong.GROUP):
        if not view.get("cluster", key)["database"]:
            view.delete("cluster", key)


def reserve_name(view: View, record: Record) -> None:
    """Keep the name of a strong database that is being deleted from a new one."""
    if (sequence := strong.sequence_of(record)) is not None:
        nodes = list(Topology.of_record(record).instances)
        reservation = {"group": sequence.group_number, "epoch": sequence.epoch, "nodes": nodes}
        view.put("cluster", strong.reservation_key(record["DatabaseName"]), reservation)


def refuse_reserved_name(view: View, name: str) -> None:
    """Raise OperationFailed if a deleted database of this name may still acknowledge writes."""
    if (reservation := view.get("cluster", strong.reservation_key(name))) is not None:
        raise OperationFailed(
            f"the name '{name}' is not free yet, because node {', '.join(sorted(reservation['nodes']))} may still take "
            "writes for the deleted strong database. Start or reconnect that node. If it is lost, switch it off, and "
            "remove it with `pynori cluster remove`."
        )


def release_name(view: View, fields: Fields, index: int) -> None:
    """Note that a node has closed its instance of a deleted database. fields: name, epoch, node."""
    key = strong.reservation_key(fields["name"])
    reservation = view.get("cluster", key)
    if reservation is not None and reservation["epoch"] == fields["epoch"]:
        _release_on(view, key, fields["node"])


def forget_node(view: View, tag: str, index: int) -> None:
    """Have no name and no unused group wait for a node that has left the cluster."""
    for key in view.keys("cluster", strong.RESERVED):
        _release_on(view, key, tag)
    abandon(view, {}, index)


def _release_on(view: View, key: str, tag: str) -> None:
    reservation = view.get("cluster", key)
    if others := [other for other in reservation["nodes"] if other != tag]:
        view.put("cluster", key, {**reservation, "nodes": others})
    else:
        view.delete("cluster", key)


def mark_leaving(view: View, fields: Fields, index: int) -> None:
    """Note whether a node is about to leave the cluster, so that it cannot be a witness. fields: tag, leaving."""
    cluster = view.get(*topology.KEY)
    if (node := topology.nodes(cluster).get(fields["tag"])) is not None:
        nodes = {**topology.nodes(cluster), fields["tag"]: {**node, topology.LEAVING: fields["leaving"]}}
        view.put(*topology.KEY, {**cluster, "nodes": nodes, "etag": index})


def freeze(view: View, fields: Fields, index: int) -> None:
    """Stop the group of a database for good, and name the instance that continues. fields: name, epoch, node."""
    key, node_id = _group_and_survivor(view, fields)
    view.put("cluster", key, {**view.get("cluster", key), "survivor": node_id})


def restart(view: View, fields: Fields, index: int) -> None:
    """Abandon a frozen group, and begin a sequence whose only founder is the survivor. fields: as above, and source."""
    key, node_id = _group_and_survivor(view, fields)
    if view.get("cluster", key).get("survivor") != node_id:
        raise RaftConcurrency(f"database '{fields['name']}' is being recovered from another node")
    view.delete("cluster", key)
    record = view.record(fields["name"])
    group = database_topology.promote(Topology.of_record(record), fields["node"])
    for tag in [tag for tag in group.members if tag != fields["node"]]:
        group = database_topology.demote(group, tag, f"the database was recovered from node {fields['node']}")
    record = database_topology.in_record(record, database_topology.stamped(group, index))
    _begin_in_group(view, record, _found_group(view, [node_id], index), [fields["source"]], index)


def _group_and_survivor(view: View, fields: Fields) -> tuple[str, int]:
    """Return the key of the group and the id of the node that a recovery names. Raises RaftConcurrency."""
    record = view.record(fields["name"])
    sequence = strong.sequence_of(record)
    has_instance = fields["node"] in Topology.of_record(record).instances
    if sequence is None or sequence.epoch != fields["epoch"] or not has_instance:
        raise RaftConcurrency(f"database '{fields['name']}' has changed since its recovery began")
    return strong.group_key(sequence.group_number), topology.nodes(view.get(*topology.KEY))[fields["node"]]["id"]
