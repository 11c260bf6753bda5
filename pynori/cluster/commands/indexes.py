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
from pynori.cluster.commands import levels
from pynori.cluster.commands.levels import Feature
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

# Fields of a definition that change in place; by the property names of the record.
PLAIN_FIELDS = ("LockMode", "Priority", "State")


def put(view: View, fields: Fields, index: int) -> bool:
    """Add or replace an index, subject to its lock mode, and return whether anything changed.

    fields: database; definition; source, who deployed it; created_at.
    """
    record = dict(view.record(fields["database"]))
    definition: Mapping[str, Any] = fields["definition"]
    known = find_name(record["Indexes"], definition["Name"])
    if known is None:
        if len(record["Indexes"]) + len(record["AutoIndexes"]) >= limits.INDEXES_MAX:
            raise LimitExceeded(f"a database can have at most {limits.INDEXES_MAX} indexes (INDEXES_MAX)")
        name = str(definition["Name"])
    else:
        current = record["Indexes"][known]
        if current["LockMode"] == "LockedIgnore":
            return False
        if current["LockMode"] == "LockedError":
            raise IndexNotCreated(f"Can not overwrite locked index: {known}")
        if current == {**definition, "Name": known}:
            return False
        name = known
    if is_shard(record) and (reasons := index_refusals(definition, fields.get(CORRECTIONS, {}))):
        raise NotSupportedInSharding(f"a sharded database cannot have this index: {'; '.join(reasons)}")
    if CORRECTIONS in fields:
        levels.note_level(view, Feature.UNTRACKED_LOAD_CORRECTIONS)  # An older node would refuse the index.
    _check_output(record, name, definition)
    stored = {**definition, "Name": name}
    entry = {"Definition": stored, "Source": fields["source"], "CreatedAt": fields["created_at"]}
    history = record["IndexesHistory"]
    kept = [entry, *history.get(name, ())][: limits.INDEX_HISTORY_MAX]
    record["Indexes"] = {**record["Indexes"], name: stored}
    record["IndexesHistory"] = {**history, name: kept}
    if definition["DeploymentMode"] == "Rolling":
        record["RollingIndexes"] = {**record["RollingIndexes"], name: _deployment(record, fields["created_at"], index)}
    view.put_record(record, index)
    return True


def put_together(view: View, fields: Fields, index: int) -> bool:
    """Add or replace several indexes atomically, and return whether anything changed.

    fields: database, definitions, source, created_at. For a sharded database they may also have CORRECTIONS.
    """
    changed = False
    for definition in fields["definitions"]:
        known = find_name(view.record(fields["database"])["Indexes"], definition["Name"])
        current = {} if known is None else view.record(fields["database"])["Indexes"][known]
        kept = {"Name": known, **{name: current.get(name) for name in PLAIN_FIELDS}}
        # Clients deploy their indexes at each start, so an unchanged definition of a locked index is not an error.
        if current.get("LockMode") != "LockedError" or current != {**definition, **kept}:
            changed = put(view, {**fields, "definition": definition}, index) or changed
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
    known = find_name(indexes, fields["name"])
    mode = "Unlock" if known is None else indexes[known]["LockMode"]
    if mode == "LockedError":
        raise IndexNotDeleted(f"Can not delete locked index: {known}")
    return mode != "LockedIgnore" and delete_always(view, fields, index)


def delete_always(view: View, fields: Fields, index: int) -> bool:
    """Delete an index, locked or not. fields: database, name. Returns whether there was one."""
    record = dict(view.record(fields["database"]))
    found = False
    for table in ("Indexes", "AutoIndexes", "IndexesHistory", "RollingIndexes"):
        known = find_name(record[table], fields["name"])
        if known is not None:
            record[table] = {name: value for name, value in record[table].items() if name != known}
            found = True
    if found:
        view.put_record(record, index)
    return found


def finish_rolling(view: View, fields: Fields, index: int) -> bool:
    """Record that a node has finished its turn in a rolling deployment, and start the next node.

    Returns whether that changed anything. fields: database, name, node, finished_at.
    """
    record = dict(view.record(fields["database"]))
    name = find_name(record["RollingIndexes"], fields["name"])
    if name is None:
        return False
    nodes = dict(record["RollingIndexes"][name]["ActiveDeployments"])
    mine = nodes.get(fields["node"])
    if mine is None or mine["State"] == "Done":
        return False
    nodes[fields["node"]] = {**mine, "State": "Done", "FinishedAt": fields["finished_at"]}
    following = next((each for each, state in nodes.items() if state["State"] == "Pending"), None)
    if following is not None:
        nodes[following] = {**nodes[following], "State": "Running", "StartedAt": fields["finished_at"]}
    changed = {"ActiveDeployments": nodes, "RaftIndexChange": index}
    record["RollingIndexes"] = {**record["RollingIndexes"], name: changed}
    view.put_record(record, index)
    return True


def release_nodes(record: Mapping[str, Any], members: list[str], index: int) -> dict[str, Any]:
    """Return a record whose rolling deployments no longer wait for nodes that are not among `members`."""
    rolling = {}
    for name, deployment in record["RollingIndexes"].items():
        nodes = {node: each for node, each in deployment["ActiveDeployments"].items() if node in members}
        waiting = next((node for node, each in nodes.items() if each["State"] == "Pending"), None)
        if waiting is not None and not any(each["State"] == "Running" for each in nodes.values()):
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
    for wanted in fields["names"]:
        table = next((each for each in ("Indexes", "AutoIndexes") if find_name(record[each], wanted)), None)
        if table is None:
            raise IndexDoesNotExist(f"There is no index with '{wanted}' name.")
        name = find_name(record[table], wanted)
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
    for other, each in record["Indexes"].items():
        theirs = each["OutputReduceToCollection"]
        if other != name and theirs is not None and theirs.lower() == collection.lower():
            raise OperationFailed(
                f"index '{name}' cannot write its results to collection '{collection}': index '{other}' already does"
            )
