"""Commands about sharded databases: their creation and deletion, and the steps of a resharding.

Each shard is a database *group* with its own record, as `cluster/model/sharding.py` describes. A resharding replaces
some shards, the *sources*, with new ones, the *targets*, in these steps:

1. `begin` adds the targets, which clients do not see while replication fills them.
2. `fence` makes the sources hold requests back, so that the targets can catch up completely.
3. `switch` lets the targets serve, and *retires* the sources. The targets are now their *successors*.
4. `release` deletes each instance of a source once the successors have all that it has.

`cancel` ends a resharding before the switch. A *conversion* is the resharding of an unsharded database.

A new group is given as {Buckets, Members, Id}, where Id is that of its topology, and with IsStrong if it has a log. The
proposer chooses the nodes, because an encrypted database needs its key on them first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from pynori import limits
from pynori.cluster.commands import backups, databases, inheritance, instance_files, shard_conditions, strong_groups
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import database_topology, sharding, strong
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, group_id, instances, values_id
from pynori.cluster.model.shardable import CORRECTIONS, Corrections, index_refusals
from pynori.cluster.model.sharding import KEPT_SHARDS, ORIGINAL, SHARD, SHARDED_DATABASE, Shard, ShardMap, State
from pynori.errors import InvalidArgument, LimitExceeded, NotSupportedInSharding, OperationFailed, RaftConcurrency
from pynori.letters import to_lower
from pynori.runtime.reporting.commands import format_command


def create(view: View, fields: Fields, index: int) -> None:
    """Create a sharded database. fields: record, under the plain name; groups, each also with its Number."""
    record = backups.with_server_wide(view, databases.new_record(view, fields))
    numbers = [group["Number"] for group in fields["groups"]]
    record = {**record, SHARDED_DATABASE: _settings(view, record, max(numbers) + 1)}
    _check_room(view, len(numbers), len(numbers))
    for number, group in zip(numbers, fields["groups"], strict=True):
        _add_group(view, record, number, group, State.SERVING, index)


def delete(view: View, fields: Fields, index: int) -> list[str]:
    """Delete all groups of a sharded database, and return their names.

    fields: as of `databases.delete`, where `group` is the id of the sharded database. To keep the files, also: fence, a
    raft index; complete, by the name of each shard, the nodes that have all commits up to the end of its batches.
    """
    groups = view.groups(fields["name"])
    if groups and fields.get("group") not in (None, values_id(groups[0])):
        return []
    names = [record["DatabaseName"] for record in groups]
    shard_map = ShardMap(groups) if groups and not fields["hard"] else None  # of the files that are kept
    if shard_map is not None:
        refuse_retired(shard_map)
        if "fence" in fields and not _are_fenced(view, shard_map.shards, fields["fence"]):
            raise RaftConcurrency(f"the shards of database '{shard_map.name}' have served again. Try again.")
    is_being_divided = not all(map(sharding.is_numbered, groups))
    for name, record in zip(names, groups, strict=True):
        is_hard = fields["hard"] or sharding.state_of(record) is State.FILLING  # it has an incomplete copy
        deletion = {**fields, "name": name, "nodes": None, "hard": is_hard, "group": None}
        # During a division, the note of kept files is that of the unsharded copy.
        is_target = is_being_divided and sharding.is_numbered(record)
        databases.delete_instances(view, deletion, index, outdates_kept_files=not is_target)
    if shard_map is not None:
        _note_kept(view, shard_map.settings, shard_map.shards, fields.get("complete"))
    return names


def add_shard(view: View, fields: Fields, index: int) -> int:
    """Add a shard that has no buckets, or lost ones, and return its number. fields: database, group."""
    shard_map = read_map(view, fields["database"])
    if shard_map.resharding is not None:
        raise busy_error(shard_map)
    if sharding.difference(sharding.union([fields["group"]["Buckets"]]), shard_map.lost):
        raise RaftConcurrency(f"the shards of database '{shard_map.name}' have changed")
    _check_room(view, 1, len(shard_map.shards) + 1)
    number: int = shard_map.settings["NextNumber"]
    record = _change_settings(view, shard_map.record_name, {"NextNumber": number + 1}, index)
    _add_group(view, record, number, fields["group"], State.SERVING, index)
    inheritance.copy_subscriptions(view, shard_map.record_name, sharding.group_name(shard_map.name, number))
    return number


# ---------------------------------------------------------------- resharding


def begin(view: View, fields: Fields, index: int) -> list[int]:
    """Add the hidden targets of a resharding, and return their numbers. An unsharded database becomes the source.

    fields: database; sources, the ids of their groups; targets, the new groups; bytes_per_second; at; reason. A
    conversion may also have CORRECTIONS.
    """
    if not view.groups(fields["database"]):
        record = view.record(fields["database"])
        strong.refuse_converting(record)
        convert(view, record, fields.get(CORRECTIONS, {}), index)
        shard_conditions.forget_decisions(view, record, index)
    shard_map = read_map(view, fields["database"])
    if shard_map.resharding is not None:
        raise busy_error(shard_map)
    sources = [shard for shard in shard_map.shards if shard.group_id in fields["sources"]]
    is_being_deleted = any(source.state is State.FENCED for source in sources)
    if not sources or len(sources) != len(fields["sources"]) or is_being_deleted:
        raise RaftConcurrency(f"the shards of database '{shard_map.name}' have changed")
    targets = fields["targets"]
    _check_same_buckets(sources, targets)
    _check_room(view, len(targets), len(shard_map.shards) - len(sources) + len(targets))

    first_number: int = shard_map.settings["NextNumber"]
    numbers = list(range(first_number, first_number + len(targets)))
    resharding = {
        "Id": index,
        "Sources": [source.number for source in sources],
        "Targets": numbers,
        "BytesPerSecond": fields["bytes_per_second"],
        "StartedAt": fields["at"],
        "Reason": fields["reason"],
    }
    changes = {"NextNumber": first_number + len(targets), "Resharding": resharding}
    record = _change_settings(view, sources[0].name, changes, index)
    for number, target in zip(numbers, targets, strict=True):
        _add_group(view, record, number, target, State.FILLING, index)
    return numbers


def fence(view: View, fields: Fields, index: int) -> None:
    """Have the sources hold requests back, or serve again. fields: database, id, is_fenced.

    The id None means all shards of a database that is not being resharded.
    """
    shard_map = read_resharding_map(view, fields)
    for source in shard_map.shards if fields["id"] is None else shard_map.sources:
        _set_state(view, source.name, State.FENCED if fields["is_fenced"] else State.SERVING, index)


def switch(view: View, fields: Fields, index: int) -> None:
    """Let the targets serve in place of the fenced sources.

    fields: database, id, at; fence, the raft index of the fence; members, by the name of each source and target, as
    they were when the proposer found the targets complete; instance_ids, by the name of each source.

    Raises RaftConcurrency if the fence or the members have changed since then.
    """
    shard_map = read_resharding_map(view, fields)
    sources, targets = shard_map.sources, shard_map.targets
    members = {group.name: list(group.members) for group in (*sources, *targets)}
    if not _are_fenced(view, sources, fields["fence"]) or members != fields["members"]:
        raise RaftConcurrency(f"the shards of database '{shard_map.name}' have changed since they were fenced")
    _check_same_buckets(sources, [{"Buckets": target.buckets} for target in targets])

    _hand_down(view, shard_map, fields["instance_ids"], index)
    for target in targets:
        _set_state(view, target.name, State.SERVING, index)
    for source in sources:
        _set_state(view, source.name, State.RETIRED, index)
    _end(view, shard_map, targets[0].name, {"Outcome": "Completed", "EndedAt": fields["at"]}, index)
    inheritance.pass_backup_statuses(view, shard_map.record_name, read_map(view, fields["database"]).record_name)


def cancel(view: View, fields: Fields, index: int) -> None:
    """End a resharding and delete its targets. A conversion is undone. fields: database, id, at, why.

    An unsharded database ends no batch that the cluster has decided for a shard. If there was one, this raises
    RaftConcurrency without the field fence, the raft index of a fence behind which the source has ended all batches.
    """
    shard_map = read_resharding_map(view, fields)
    is_conversion = [shard.number for shard in shard_map.shards] == [ORIGINAL]
    needs_fence = is_conversion and shard_conditions.has_decisions(view, shard_map.shards[0].group_id)
    if needs_fence and not _are_fenced(view, shard_map.shards, fields.get("fence", 0)):
        raise RaftConcurrency(f"database '{shard_map.name}' may have a batch that has not ended")
    for source in shard_map.sources:
        _set_state(view, source.name, State.SERVING, index)
    _end(view, shard_map, shard_map.record_name, {"Outcome": fields["why"], "EndedAt": fields["at"]}, index)
    for target in shard_map.targets:
        databases.delete(view, {"name": target.name, "nodes": None, "hard": True, "spared": []}, index)
    if is_conversion:
        record = view.record(shard_map.name)
        _note_kept(view, record[SHARDED_DATABASE])
        view.put_record(sharding.without_sharding(record), index)


def release(view: View, fields: Fields, index: int) -> None:
    """Delete an instance of a retired group.

    fields: name, group, node and instance_id, which identify it; covered, a change vector that its successors have. Its
    files are removed only if they hold nothing beyond that. It is None for a strong group, whose files always go.
    """
    record = view.get("records", to_lower(fields["name"]))
    if record is None or group_id(record) != fields["group"] or fields["node"] not in instances(record):
        return
    if sharding.state_of(record) is not State.RETIRED:
        raise OperationFailed(f"{Shard.of(record).title} is not retired, so it must stay")
    if instance_id := fields.get("instance_id"):  # The switch did not name an instance that was unreachable.
        for successor in read_map(view, fields["name"]).shards_with(Shard.of(record).buckets):
            if instance_id not in successor.lineage:
                _extend_lineage(view, successor, [instance_id], index)
    databases.delete(view, {"name": fields["name"], "nodes": [fields["node"]], "hard": False, "spared": []}, index)
    covered = {} if fields["covered"] is None else {fields["node"]: fields["covered"]}
    instance_files.note_unremoved(view, record, [fields["node"]], index, covered)


# ---------------------------------------------------------------- their parts


def _are_fenced(view: View, shards: Sequence[Shard], fence_index: int) -> bool:
    return {(shard.state, view.record(shard.name)[SHARD]["Since"]) for shard in shards} == {(State.FENCED, fence_index)}


def refuse_retired(shard_map: ShardMap) -> None:
    """Raise OperationFailed if a database still has retired groups, so that it is not deleted with its files kept.

    A new database would not use the kept folder of a retired group, which may have writes that the others lack.
    """
    if retired := shard_map.retired:
        nodes = sorted({node for group in retired for node in group.topology.instances})
        raise OperationFailed(
            f"the old shards of database '{shard_map.name}' on node {', '.join(nodes)} have yet to hand over, so its "
            "files cannot be kept. Try again when they are gone."
        )


def _note_kept(
    view: View,
    settings: Mapping[str, Any],
    shards: Sequence[Shard] = (),
    complete: Mapping[str, Sequence[str]] | None = None,
) -> None:
    """Record the shard numbers that a database has used, since their folders may outlive it.

    A later database of the same name continues from `NextNumber`, so no resharding takes or deletes those folders.
    `shards` are the ones whose folders such a database is to reuse, on the nodes that `complete` has for their names.
    """
    holders = complete or {shard.name: shard.topology.complete_copies for shard in shards}
    described = [
        {"Number": shard.number, "Buckets": shard.buckets, "Members": holders.get(shard.name, [])}
        | ({"IsStrong": True} if shard.has_log else {})
        for shard in shards
        if shard.number != ORIGINAL
    ]
    key = KEPT_SHARDS + to_lower(settings["Name"])
    kept = {"NextNumber": settings["NextNumber"], "Shards": described, "LastResharding": settings["LastResharding"]}
    view.put("cluster", key, kept)


def _settings(view: View, record: Mapping[str, Any], least_number: int) -> dict[str, Any]:
    """Return the `ShardedDatabase` field for a newly sharded database. It skips the numbers of kept folders."""
    name = record["DatabaseName"]
    kept = view.get("cluster", KEPT_SHARDS + to_lower(name))
    next_number = max(least_number, kept["NextNumber"] if kept else 0)
    return {"Name": name, "Id": group_id(record), "NextNumber": next_number, "Resharding": None, "LastResharding": None}


def convert(view: View, record: Record, corrections: Corrections, index: int) -> None:
    """Make an unsharded database the only shard of a sharded one."""
    reasons = [
        reason for definition in record["Indexes"].values() for reason in index_refusals(definition, corrections)
    ]
    if reasons:  # an index was added after the proposer's check
        raise NotSupportedInSharding(f"database '{record['DatabaseName']}' cannot be sharded: {'; '.join(reasons)}")
    shard_field = {
        "Number": ORIGINAL,
        "Buckets": [[0, sharding.BUCKET_COUNT]],
        "State": State.SERVING.value,
        "Since": index,
    }
    settings = _settings(view, record, 0)
    view.put_record({**record, SHARD: shard_field, SHARDED_DATABASE: settings}, index)


def _add_group(view: View, like: Record, number: int, group: Mapping[str, Any], state: State, index: int) -> None:
    """Add a group with the definitions of the record `like`. A target without a log starts with one Member."""
    name = sharding.group_name(like[SHARDED_DATABASE]["Name"], number)
    nodes: list[str] = group["Members"]
    databases.check_nodes(view, nodes)
    strong_groups.refuse_reserved_name(view, name)
    like_topology = Topology.of_record(like)
    ids = (group["Id"], like_topology.transactions_id)
    members = nodes[:1] if state is State.FILLING and not group.get("IsStrong") else nodes
    topology = database_topology.new(members, ids, like_topology.is_dynamic)
    for tag in nodes[len(members) :]:
        topology = database_topology.add(topology, tag)
    shard_field = {"Number": number, "Buckets": group["Buckets"], "State": state.value, "Since": index}
    if group.get("Lineage"):  # of a restored shard
        shard_field["Lineage"] = group["Lineage"]
    if group.get("KeptOn"):
        shard_field["KeptOn"] = group["KeptOn"]
    record = {**sharding.shared_fields(like), "DatabaseName": name, "RollingIndexes": {}, SHARD: shard_field}
    view.put_record(databases.with_stamped(record, topology, index), index)
    view.put("creating", to_lower(name), {"nodes": nodes})
    if group.get("IsStrong"):
        strong_groups.begin_sequence(view, view.record(name), (), index)


def _hand_down(view: View, shard_map: ShardMap, instance_ids: Mapping[str, list[str]], index: int) -> None:
    """Give the targets the lineage of their sources, and the positions of their subscriptions and tasks."""
    sources = [_extend_lineage(view, source, instance_ids[source.name], index) for source in shard_map.sources]
    by_number = {source.number: source for source in sources}
    record = view.record(sources[0].name)
    task_ids = [str(task.status_id) for task in inheritance.etl_tasks_of(record)]
    sink_ids = [str(task.status_id) for task in inheritance.etl_tasks_of(record, ["CdcSinks"])]
    for target in shard_map.targets:
        parents = [by_number[source.number] for source in shard_map.shards_with(target.buckets)]
        _extend_lineage(view, target, [id for parent in parents for id in parent.lineage], index)
        if parents:
            inheritance.inherit_positions(view, parents, target, task_ids, sink_ids)
        else:
            inheritance.copy_subscriptions(view, sources[0].name, target.name)


def _extend_lineage(view: View, group: Shard, ids: Sequence[str], index: int) -> Shard:
    """Add instance ids to a group's lineage, and return the changed shard."""
    record = view.record(group.name)
    view.put_record({**record, SHARD: {**record[SHARD], "Lineage": sorted({*group.lineage, *ids})}}, index)
    return Shard.of(view.record(group.name))


def _check_room(view: View, added_count: int, shard_count: int) -> None:
    """Raise LimitExceeded if a database would have too many shards, or the cluster too many records."""
    if shard_count > limits.DATABASE_SHARDS_MAX:
        raise LimitExceeded(
            f"a database can have at most {limits.DATABASE_SHARDS_MAX} shards (DATABASE_SHARDS_MAX), got {shard_count}"
        )
    if len(view.keys("records")) + added_count > limits.DATABASES_MAX:
        raise LimitExceeded(f"a cluster can have at most {limits.DATABASES_MAX} databases and shards (DATABASES_MAX)")


def _check_same_buckets(sources: Sequence[Shard], targets: Sequence[Mapping[str, Any]]) -> None:
    """Raise InvalidArgument unless the targets cover exactly the sources' buckets, without overlap."""
    old_buckets = sharding.union(source.buckets for source in sources)
    new_buckets = [sharding.union([target["Buckets"]]) for target in targets]
    if (
        not new_buckets
        or sharding.union(new_buckets) != old_buckets
        or sum(map(sharding.count, new_buckets)) != sharding.count(old_buckets)
    ):
        raise InvalidArgument(f"the new shards must share the buckets {sharding.describe(old_buckets)} among them")


def read_map(view: View, database: str) -> ShardMap:
    if not (records := view.groups(database)):
        raise OperationFailed(f"database '{view.record(database)['DatabaseName']}' is not sharded")
    return ShardMap(records)


def read_resharding_map(view: View, fields: Fields) -> ShardMap:
    """Return the map of a database in which the resharding with the id `fields["id"]` is under way."""
    records = view.groups(fields["database"])
    if not records or (records[0][SHARDED_DATABASE]["Resharding"] or {}).get("Id") != fields["id"]:
        raise RaftConcurrency(f"this resharding of database '{fields['database']}' has ended")
    return ShardMap(records)


def busy_error(shard_map: ShardMap) -> OperationFailed:
    """Return the refusal of a change that has to wait for the running resharding."""
    return OperationFailed(
        f"database '{shard_map.name}' is being resharded. "
        f"Wait for that, or run: {format_command('database shard cancel', shard_map.name)}"
    )


def _change_settings(view: View, name: str, changes: Mapping[str, Any], index: int) -> Record:
    """Update `ShardedDatabase` through one group's record, and return that. All groups share the field."""
    record = view.record(name)
    view.put_record({**record, SHARDED_DATABASE: {**record[SHARDED_DATABASE], **changes}}, index)
    return view.record(name)


def _end(view: View, shard_map: ShardMap, name: str, outcome: Mapping[str, Any], index: int) -> None:
    """Record the outcome of the running resharding as `LastResharding`, through the record of the group `name`."""
    ended = {**(shard_map.resharding or {}), **outcome}
    _change_settings(view, name, {"Resharding": None, "LastResharding": ended}, index)


def _set_state(view: View, name: str, state: State, index: int) -> None:
    """Change the state of a group. A target that begins to serve gets a new stamp, which clients notice."""
    record = view.record(name)
    if sharding.state_of(record) is State.FILLING:
        record = databases.with_stamped(record, Topology.of_record(record), index)
    view.put_record({**record, SHARD: {**record[SHARD], "State": state.value, "Since": index}}, index)
