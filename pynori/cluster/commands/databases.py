"""Commands that create, change and delete databases: their records, and the nodes that have instances of them.

A database's *group* is the set of its instances, and its *topology* says on which nodes they are. The topology's
*stamp* is the raft index of its last change. Commands only change the state. They leave notes for the nodes, which then
create or remove the files (`instance_files.py`).

A deleted database may have many compare-exchange values and transactions, so those are removed in steps, by `purge`.
The table `purging` holds the ids of the groups that still have some.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from pynori import limits
from pynori.cluster.commands import (
    backups,
    certificates,
    held_names,
    indexes,
    instance_files,
    kept_files,
    strong_groups,
    subscriptions,
    task_statuses,
    tokens,
    transactions,
)
from pynori.cluster.commands.compare_exchange import forget_expiry
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import database_topology, sharding, strong, topology
from pynori.cluster.model.compare_exchange import TRANSACTIONS, VALUES
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, group_id, instances, values_id
from pynori.errors import AlreadyExists, InvalidArgument, LimitExceeded, OperationFailed, RaftConcurrency
from pynori.letters import to_lower

# ---------------------------------------------------------------- create


def create(view: View, fields: Fields, index: int) -> None:
    """Create a database, and choose its nodes.

    fields: record, whose members are the nodes that the client has named; factor, candidates and away, which are the
    arguments of `database_topology.place`; holders, which may be missing (`kept_files.py`).
    """
    record = backups.with_server_wide(view, new_record(view, fields))
    asked = Topology.of_record(record)
    check_nodes(view, asked.members)
    others = (Topology.of_record(view.get("records", key)) for key in view.keys("records"))
    candidates = [tag for tag in fields["candidates"] if tag not in _strangers(view, fields["candidates"])]
    members = database_topology.place(fields["factor"], asked.members, candidates, fields["away"], others)
    placed = database_topology.with_factor(database_topology.with_members(asked, members), len(members))
    placed = kept_files.with_late_joiners(view, record["DatabaseName"], placed, fields.get("holders", ()))
    kept_files.outdate_others(view, record["DatabaseName"], members, fields.get("holders", ()), index)
    kept_files.forget(view, record["DatabaseName"], members)
    view.put_record(with_stamped(record, placed, index), index)
    view.put("creating", to_lower(record["DatabaseName"]), {"nodes": members})


def create_strong(view: View, fields: Fields, index: int) -> None:
    """Create a database as `create` does, with a sequence of commits that starts empty (version 3).

    One that may take over kept files gets no sequence. It is converted, with their documents. Raises OperationFailed if
    it has several instances then, since its proposer has not known of those files.
    """
    name = fields["record"]["DatabaseName"]
    holders = possible_holders(view, fields)
    create(view, fields, index)
    if not begin_sequence_if_empty(view, name, holders, index) and len(instances(view.record(name))) > 1:
        raise OperationFailed(
            f"a deleted database '{name}' has kept files, which a strong one with several copies cannot merge. "
            "Try again."
        )


def possible_holders(view: View, fields: Fields) -> set[str]:
    """Return the nodes that may have kept files for the database that a command is about to create."""
    noted = view.get("cluster", kept_files.PREFIX + fields["record"]["DatabaseName"]) or ()
    return {*fields.get("holders", ()), *noted}


def begin_sequence_if_empty(view: View, name: str, holders: set[str], index: int) -> bool:
    """Give a new database a sequence if none of its nodes is among the `holders`, and return whether none is."""
    record = view.record(name)
    if not holders.isdisjoint(instances(record)):
        return False
    founded = database_topology.with_added(Topology.of_record(record), [])  # No instance has earlier files.
    strong_groups.begin_sequence(view, database_topology.in_record(record, founded), (), index)
    return True


def new_record(view: View, fields: Fields) -> Record:
    """Return the record in a command's fields. Raises AlreadyExists, LimitExceeded or OperationFailed."""
    record: Record = fields["record"]
    if held_names.is_in_use(view, record["DatabaseName"]):
        raise AlreadyExists(f"Database '{record['DatabaseName']}' already exists!")
    strong_groups.refuse_reserved_name(view, record["DatabaseName"])
    if len(view.keys("records")) >= limits.DATABASES_MAX:
        raise LimitExceeded(f"a cluster can have at most {limits.DATABASES_MAX} databases (DATABASES_MAX)")
    return record


def check_nodes(view: View, tags: Iterable[str]) -> None:
    """Raise InvalidArgument if a tag is not that of a node, since an instance there would never be created."""
    for tag in _strangers(view, tags):
        raise InvalidArgument(f"node '{tag}' is not in the cluster, so it cannot hold the database")


def _strangers(view: View, tags: Iterable[str]) -> list[str]:
    """Return those of the tags that belong to no node. A node may have left since the command was proposed."""
    cluster_topology = view.get(*topology.KEY)
    return [] if cluster_topology is None else [tag for tag in tags if tag not in topology.nodes(cluster_topology)]


def with_stamped(record: Mapping[str, Any], changed: Topology, index: int) -> Record:
    """Return a copy of a record with a topology that the command with this raft index has changed."""
    return database_topology.in_record(record, database_topology.stamped(changed, index))


# ---------------------------------------------------------------- change


def update(view: View, fields: Fields, index: int) -> None:
    """Replace a database's record, or raise RaftConcurrency if it has changed since the proposer read it.

    fields: name; record; expected_index, the record's Etag when it was read.
    """
    current = read_unchanged_record(view, fields)
    record = dict(fields["record"])
    record["DatabaseName"] = current["DatabaseName"]
    changed = Topology.of_record(record)
    if changed != Topology.of_record(current):
        record = with_stamped(record, changed, index)
    if record.get("Client") is not None and record["Client"] != current.get("Client"):
        record["Client"] = {**record["Client"], "Etag": index}
    view.put_record(record, index)
    add_awaited(view, record["DatabaseName"], index)


def read_unchanged_record(view: View, fields: Fields) -> Record:
    """Return the record of the database `name`, or raise RaftConcurrency unless its Etag is `expected_index`."""
    current = view.record(fields["name"])
    if current["Etag"] != fields["expected_index"]:
        raise RaftConcurrency(
            f"the record of database '{fields['name']}' has index {current['Etag']}, "
            f"but the change was made from index {fields['expected_index']}"
        )
    return current


def change_topology(view: View, fields: Fields, index: int) -> None:
    """Replace a database's topology, or raise RaftConcurrency if it has changed since the proposer read it.

    fields: name; topology; expected_index, the topology's stamp when it was read.
    """
    record = view.record(fields["name"])
    put_topology(view, record, with_delayed_copies(view, record, check_topology(view, record, fields)), index)


def check_topology(view: View, record: Record, fields: Fields) -> Topology:
    """Return the topology in the fields of `change_topology`, or raise the error with which that is refused."""
    stamp = Topology.of_record(record).stamp
    if stamp != fields["expected_index"]:
        raise RaftConcurrency(
            f"the topology of database '{fields['name']}' has index {stamp}, "
            f"but the change was made from index {fields['expected_index']}"
        )
    changed = Topology(fields["topology"])
    strong_groups.refuse_members_without_vote(view, record, changed)
    return changed


def with_delayed_copies(view: View, record: Record, changed: Topology) -> Topology:
    """Return a changed topology, whose new instances are only awaited if the database must become strong first."""
    if not strong.delays_copies(record):
        return changed
    delayed = database_topology.delay_additions(Topology.of_record(record), changed)
    check_nodes(view, delayed.awaited)
    return delayed


def add_awaited(view: View, name: str, index: int) -> None:
    """Give a database the instances that it awaits, unless they still have to wait."""
    record = view.record(name)
    group = Topology.of_record(record)
    if group.awaited and not strong.delays_copies(record):
        put_topology(view, record, database_topology.add_awaited(group), index)


def put_topology(view: View, record: Record, changed: Topology, index: int) -> None:
    """Store a changed topology, and update what depends on its instances.

    That is the note of the files to be created, the rolling deployments of indexes, and the cluster-wide transactions
    that are kept until all instances have applied them.
    """
    before, after = instances(record), changed.instances
    added = [tag for tag in after if tag not in before]
    check_nodes(view, added)
    instance_files.forget_unmade(view, record, [tag for tag in before if tag not in after])
    if added:
        instance_files.note_added(view, record, added, index)
    released = indexes.release_nodes(record, changed.members, index)
    view.put_record(with_stamped(released, changed, index), index)
    transactions.forget_applied(view, view.record(record["DatabaseName"]))


# ---------------------------------------------------------------- delete


def delete(view: View, fields: Fields, index: int) -> bool:
    """Delete the instances on some nodes, and with the last one the database. Return whether there was any.

    fields: name; nodes, or None for all; hard, to remove the files too, except on the nodes in `spared`;
    notes_kept_files, keeps_permissions and group, which may be missing. `keeps_permissions` marks the rollback of a
    creation, which has written nothing and so outdates no kept files. With `group`, no other database is deleted.
    """
    return delete_instances(view, fields, index, outdates_kept_files=True)


def delete_instances(view: View, fields: Fields, index: int, *, outdates_kept_files: bool) -> bool:
    """Apply `delete`. Without `outdates_kept_files`, it leaves the notes of earlier kept files as they are."""
    record = view.get("records", to_lower(fields["name"]))
    if record is None or fields.get("group") not in (None, group_id(record)):
        return False
    all_nodes = instances(record)
    nodes = all_nodes if fields["nodes"] is None else [tag for tag in all_nodes if tag in fields["nodes"]]
    if not nodes:
        return False
    held_names.hold(view, record, nodes, index)
    is_rollback = bool(fields.get("keeps_permissions"))  # Stored entries have the field under this name.
    if len(nodes) == len(all_nodes):
        if outdates_kept_files and not is_rollback:
            kept_files.outdate(view, sharding.plain_name(record["DatabaseName"]))
            if fields.get("notes_kept_files") and not fields["hard"] and not sharding.is_numbered(record):
                unmade = instance_files.unmade(view.get("creating", to_lower(fields["name"])))
                kept_files.note_copies(view, record, [tag for tag in nodes if tag not in unmade])
        forget_database(view, record, keeps_permissions=is_rollback)
    else:
        changed = Topology.of_record(record)
        for tag in nodes:
            changed = database_topology.remove(changed, tag)
        put_topology(view, record, changed, index)
    removed = [tag for tag in nodes if tag not in fields["spared"]]
    if fields["hard"] and removed:
        instance_files.note_unremoved(view, record, removed, index, {})
    if fields.get("notes_kept_files"):
        keepers = [tag for tag in nodes if not fields["hard"] or tag in fields["spared"]]
        kept_files.note(view, record, keepers, index, is_partial=len(nodes) < len(all_nodes))
    return True


def forget_node(view: View, tag: str, index: int, shrinks: bool) -> None:
    """Remove the instances of a node that has left the cluster, and the databases that only it had.

    Its files stay. With `shrinks`, the replication factors are lowered.
    """
    for key in view.keys("records"):
        record = view.get("records", key)
        if tag in (group := Topology.of_record(record)).awaited:
            awaited = {other: source for other, source in group.awaited.items() if other != tag}
            put_topology(view, record, database_topology.with_awaited(group, awaited), index)
        if tag not in instances(record):
            continue
        if len(instances(record)) == 1:
            forget_database(view, record)
        else:
            put_topology(view, record, database_topology.remove(Topology.of_record(record), tag, shrinks), index)
    instance_files.forget_node(view, tag)
    kept_files.forget_node(view, tag)
    held_names.forget_node(view, tag)
    strong_groups.forget_node(view, tag, index)


def forget_database(view: View, record: Record, keeps_permissions: bool = False) -> None:
    """Remove a group from the state. What the shards of a database share is removed with the last of them."""
    key = to_lower(record["DatabaseName"])
    view.delete("records", key)
    view.delete("creating", key)
    strong_groups.end_sequence(view, record)
    strong_groups.reserve_name(view, record)
    view.delete(task_statuses.STATUSES, key)
    subscriptions.forget_database(view, key)
    if view.get("cluster", sharding.LAST_CONDITION + group_id(record)) is not None:  # also after a cancelled division
        view.delete("cluster", sharding.LAST_CONDITION + group_id(record))
    if sharding.is_shard(record):
        transactions.forget_group(view, group_id(record))
        if view.groups(key):
            return
    database = sharding.plain_name(key)
    if not keeps_permissions:
        certificates.forget_database(view, database, certificates.PREFIX)
        certificates.forget_database(view, database, tokens.PREFIX)
    for identity in view.keys("identities", f"{database}/"):
        view.delete("identities", identity)
    _start_purge(view, record)


def _start_purge(view: View, record: Mapping[str, Any]) -> None:
    """Delete a database's counters, and mark it for `purge` if it has anything in the large tables."""
    group = values_id(record)
    if view.get("compare_exchange_counts", group) or view.get("cluster_transactions", group):
        view.put("purging", group, True)
    view.delete("cluster_transactions", group)
    view.delete("compare_exchange_counts", group)
    view.delete("transactions_applied", group)


def purge(view: View, fields: Fields, index: int) -> bool:
    """Remove some of the values and transactions of a deleted group. Return whether that was all. fields: group."""
    group: str = fields["group"]
    deletions_left = limits.COMPARE_EXCHANGE_PURGE_STEP
    for table in (VALUES, TRANSACTIONS):
        for key in view.first_keys(table, f"{group}/", deletions_left):
            if table == VALUES:
                forget_expiry(view, key)
            view.delete(table, key)
            deletions_left -= 1
    if deletions_left:
        view.delete("purging", group)
    return deletions_left > 0
