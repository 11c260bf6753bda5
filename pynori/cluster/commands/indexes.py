"""Commands that change the indexes of a database's record: `Indexes`, `AutoIndexes`, `IndexesHistory`.

The proposer normalizes a definition, so equal definitions are equal values here, and putting one again changes nothing.
Lock modes are checked when the command is applied, since two nodes may propose at the same time. Names of indexes are
case-insensitive, and keep their first spelling.

In a *rolling deployment*, the Members build a new index one after another. `RollingIndexes` tracks whose turn it is.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import find_name
from pynori.cluster.model.shardable import CORRECTIONS, index_refusals
from pynori.cluster.model.sharding import is_shard
from pynori.errors import (
    IndexDoesNotExist,
    IndexNotCreated,
    IndexNotDeleted,
    LimitExceeded,
    NotSupportedInSharding,
    OperationFailed,
)
from pynori.letters import to_lower

# Fields of a definition that change in place; by the property names of the record.
PLAIN_FIELDS = ("LockMode", "Priority", "State")


def put_one(view: View, fields: Fields, definition: Mapping[str, Any], index: int) -> bool:
    """Add or replace an index, subject to its lock mode, and return whether anything changed."""
    record = dict(view.record(fields["database"]))
    existing_name = find_name(record["Indexes"], definition["Name"])
    if existing_name is None:
        if len(record["Indexes"]) + len(record["AutoIndexes"]) >= limits.INDEXES_MAX:
            raise LimitExceeded(f"a database can have at most {limits.INDEXES_MAX} indexes (INDEXES_MAX)")
        name = str(definition["Name"])
    else:
        current = record["Indexes"][existing_name]
        if current["LockMode"] == "LockedIgnore":
            return False
        if current["LockMode"] == "LockedError":
            raise IndexNotCreated(f"Can not overwrite locked index: {existing_name}")
        if current == {**definition, "Name": existing_name}:
            return False
        name = existing_name
    if is_shard(record) and (reasons := index_refusals(definition, fields.get(CORRECTIONS, {}))):
        raise NotSupportedInSharding(f"a sharded database cannot have this index: {'; '.join(reasons)}")
    _check_output(record, name, definition)
    stored = {**definition, "Name": name}
    entry = {"Definition": stored, "Source": fields["source"], "CreatedAt": fields["created_at"]}
    history = record["IndexesHistory"]
    new_history = [entry, *history.get(name, ())][: limits.INDEX_HISTORY_MAX]
    record["Indexes"] = {**record["Indexes"], name: stored}
    record["IndexesHistory"] = {**history, name: new_history}
    if definition["DeploymentMode"] == "Rolling":
        record["RollingIndexes"] = {**record["RollingIndexes"], name: _deployment(record, fields["created_at"], index)}
    view.put_record(record, index)
    return True


def put_together(view: View, fields: Fields, index: int) -> bool:
    """Add or replace several indexes atomically, and return whether anything changed.

    fields: database; definitions; source, who deployed them; created_at; for a sharded database, optional CORRECTIONS.
    """
    changed = False
    for definition in fields["definitions"]:
        existing_name = find_name(view.record(fields["database"])["Indexes"], definition["Name"])
        current = {} if existing_name is None else view.record(fields["database"])["Indexes"][existing_name]
        in_place_fields = {"Name": existing_name, **{name: current.get(name) for name in PLAIN_FIELDS}}
        # Clients deploy their indexes at each start, so an unchanged definition of a locked index is not an error.
        if current.get("LockMode") != "LockedError" or current != {**definition, **in_place_fields}:
            changed = put_one(view, fields, definition, index) or changed
    return changed


def put_auto(view: View, fields: Fields, index: int) -> bool:
    """Add an auto-index, and return whether it is new. fields: database, definition."""
    record = dict(view.record(fields["database"]))
    definition = fields["definition"]
    if find_name(record["AutoIndexes"], definition["Name"]) is not None:
        return False
    if len(record["Indexes"]) + len(record["AutoIndexes"]) >= limits.INDEXES_MAX:
        raise LimitExceeded(f"a database can have at most {limits.INDEXES_MAX} indexes (INDEXES_MAX)")
    record["AutoIndexes"] = {**record["AutoIndexes"], definition["Name"]: dict(definition)}
    view.put_record(record, index)
    return True


def delete(view: View, fields: Fields, index: int) -> bool:
    """Delete an index that is not locked. fields: database, name. Returns whether one was deleted."""
    indexes = view.record(fields["database"])["Indexes"]
    existing_name = find_name(indexes, fields["name"])
    lock_mode = "Unlock" if existing_name is None else indexes[existing_name]["LockMode"]
    if lock_mode == "LockedError":
        raise IndexNotDeleted(f"Can not delete locked index: {existing_name}")
    return lock_mode != "LockedIgnore" and remove(view, fields["database"], fields["name"], index)


def remove(view: View, database: str, name: str, index: int) -> bool:
    """Remove an index, locked or not, and return whether there was one."""
    record = dict(view.record(database))
    was_present = False
    for table in ("Indexes", "AutoIndexes", "IndexesHistory", "RollingIndexes"):
        existing_name = find_name(record[table], name)
        if existing_name is not None:
            record[table] = {other: value for other, value in record[table].items() if other != existing_name}
            was_present = True
    if was_present:
        view.put_record(record, index)
    return was_present


def finish_rolling(view: View, fields: Fields, index: int) -> bool:
    """Record that a node has finished its turn in a rolling deployment, and start the next node.

    Returns whether that changed anything. fields: database, name, node, finished_at.
    """
    record = dict(view.record(fields["database"]))
    name = find_name(record["RollingIndexes"], fields["name"])
    if name is None:
        return False
    nodes = dict(record["RollingIndexes"][name]["ActiveDeployments"])
    own_state = nodes.get(fields["node"])
    if own_state is None or own_state["State"] == "Done":
        return False
    nodes[fields["node"]] = {**own_state, "State": "Done", "FinishedAt": fields["finished_at"]}
    next_node = next((node for node, state in nodes.items() if state["State"] == "Pending"), None)
    if next_node is not None:
        nodes[next_node] = {**nodes[next_node], "State": "Running", "StartedAt": fields["finished_at"]}
    changed = {"ActiveDeployments": nodes, "RaftIndexChange": index}
    record["RollingIndexes"] = {**record["RollingIndexes"], name: changed}
    view.put_record(record, index)
    return True


def release_nodes(record: Mapping[str, Any], members: list[str], index: int) -> dict[str, Any]:
    """Return a record whose rolling deployments no longer wait for nodes that are not among `members`."""
    rolling = {}
    for name, deployment in record["RollingIndexes"].items():
        nodes = {node: state for node, state in deployment["ActiveDeployments"].items() if node in members}
        waiting = next((node for node, state in nodes.items() if state["State"] == "Pending"), None)
        if waiting is not None and not any(state["State"] == "Running" for state in nodes.values()):
            nodes[waiting] = {**nodes[waiting], "State": "Running"}
        is_same = nodes == deployment["ActiveDeployments"]
        rolling[name] = deployment if is_same else {"ActiveDeployments": nodes, "RaftIndexChange": index}
    return {**record, "RollingIndexes": rolling}


def _deployment(record: Mapping[str, Any], now: str, index: int) -> dict[str, Any]:
    """Return a new rolling deployment, in which the first Member is running and the others are pending."""
    nodes = {
        node: {
            "State": "Pending" if number else "Running",
            "CreatedAt": now,
            "StartedAt": None if number else now,
            "FinishedAt": None,
        }
        for number, node in enumerate(Topology.of_record(record).members)
    }
    return {"ActiveDeployments": nodes, "RaftIndexChange": index}


def set_property(view: View, fields: Fields, index: int) -> bool:
    """Set one of PLAIN_FIELDS in some indexes, and return whether anything changed.

    fields: database, names, property, value.
    """
    record = dict(view.record(fields["database"]))
    assert fields["property"] in PLAIN_FIELDS
    changed = False
    for requested_name in fields["names"]:
        table = next(
            (candidate for candidate in ("Indexes", "AutoIndexes") if find_name(record[candidate], requested_name)),
            None,
        )
        if table is None:
            raise IndexDoesNotExist(f"There is no index with '{requested_name}' name.")
        name = find_name(record[table], requested_name)
        assert name is not None
        current = record[table][name]
        if current[fields["property"]] != fields["value"]:
            record[table] = {**record[table], name: {**current, fields["property"]: fields["value"]}}
            changed = True
    if changed:
        view.put_record(record, index)
    return changed


def _check_output(record: Mapping[str, Any], name: str, definition: Mapping[str, Any]) -> None:
    """Raise OperationFailed if another index already writes its results to this index's output collection."""
    collection = definition["OutputReduceToCollection"]
    if collection is None:
        return
    for other, other_definition in record["Indexes"].items():
        other_collection = other_definition["OutputReduceToCollection"]
        if other != name and other_collection is not None and to_lower(other_collection) == to_lower(collection):
            raise OperationFailed(
                f"index '{name}' cannot write its results to collection '{collection}': index '{other}' already does"
            )
