"""Keeps a name from a new database while an instance of a deleted one may still acknowledge writes under it.

**Invariant:** no database is created, and none becomes strong, while its name is held.

An instance without a log serves without the cluster, so a node that is cut off goes on after its instance has been
deleted. Each command that removes such an instance therefore makes its node a *holder* of the name, until that node
confirms that it has closed the instance, or leaves the cluster. An instance with a log cannot serve alone. The name of
its database is held by a reservation instead, which a majority can end (`strong_groups.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any, Final

from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import sharding, strong, topology
from pynori.cluster.model.records import RESTORING_ON, Record
from pynori.errors import OperationFailed
from pynori.letters import to_lower
from pynori.upgrade.cluster.notes import holds_in_notes

KEY: Final = "held_names"  # in the table `cluster`

Holds = dict[str, dict[str, int]]  # by the lower-case name of a group: {tag: raft index of the removal}


def read(view: View) -> Holds:
    """Return all holds, which the caller must not change."""
    holds: Holds | None = view.get("cluster", KEY)
    if holds is not None:
        return holds
    return holds_in_notes(view) if _has_several_nodes(view) else {}


def hold(view: View, record: Record, nodes: Iterable[str], index: int) -> None:
    """Note that the instances on `nodes` are being removed. Call it before the notes about their files are written."""
    holds = dict(read(view))
    has_served = not record.get(RESTORING_ON) and sharding.state_of(record) is not sharding.State.FILLING
    if has_served and not strong.is_strong(record) and _has_several_nodes(view):  # An only node misses no command.
        key = to_lower(record["DatabaseName"])
        holds[key] = holds.get(key, {}) | dict.fromkeys(nodes, index)
    _store(view, holds)


def release(view: View, fields: Fields, index: int) -> None:
    """Note that a node has closed its removed instance. fields: name, of its group; node; removal, a raft index."""
    holds = read(view)
    holders = holds.get(fields["name"], {})
    if holders.get(fields["node"]) == fields["removal"]:
        _store(view, holds | {fields["name"]: _without(holders, fields["node"])})


def forget_node(view: View, tag: str) -> None:
    """Have no name wait for a node that has left the cluster."""
    if holds := view.get("cluster", KEY):
        _store(view, {name: _without(holders, tag) for name, holders in holds.items()})


def holders_of(view: View, name: str) -> set[str]:
    """Return the nodes that may still acknowledge writes for a removed instance of a database, or of its shards."""
    key = to_lower(name)
    tags = {tag for group, holders in read(view).items() if sharding.plain_name(group) == key for tag in holders}
    for reserved in view.keys("cluster", strong.reservation_key(name)):
        if sharding.plain_name(reserved) == strong.reservation_key(name):
            tags.update(view.get("cluster", reserved)["nodes"])
    return tags


def refuse_held(view: View, name: str) -> None:
    """Raise OperationFailed if a name is held."""
    if holders := holders_of(view, name):
        raise OperationFailed(
            f"the name '{name}' is not free yet, because node {', '.join(sorted(holders))} may still take writes for a "
            "deleted copy. Start or reconnect that node. If it is lost, switch it off, and remove it with "
            "`pynori cluster remove`."
        )


def refuse_conversion(view: View, name: str) -> None:
    """Raise OperationFailed if a database cannot become strong, because its name is held."""
    if holders := holders_of(view, name):
        raise OperationFailed(
            f"database '{name}' cannot become strong yet: node {', '.join(sorted(holders))} may still take writes, "
            "because it has not confirmed the removal of its copy. Start or reconnect that node. If it is lost, switch "
            "it off, and remove it with `pynori cluster remove`."
        )


def if_free(create: Callable[[View, Fields, int], Any]) -> Callable[[View, Fields, int], Any]:
    """Return a command that creates a database, whose record is in the field `record`, only if its name is free."""

    @wraps(create)
    def create_if_free(view: View, fields: Fields, index: int) -> Any:
        name = fields["record"]["DatabaseName"]
        if not is_in_use(view, name):
            refuse_held(view, name)
        return create(view, fields, index)

    return create_if_free


def is_in_use(view: View, name: str) -> bool:
    """Return whether a database has this name, with or without shards."""
    return view.get("records", to_lower(name)) is not None or bool(view.groups(name))


def _has_several_nodes(view: View) -> bool:
    cluster = view.get(*topology.KEY)
    return cluster is not None and len(topology.nodes(cluster)) > 1


def _without(holders: dict[str, int], tag: str) -> dict[str, int]:
    return {other: removal for other, removal in holders.items() if other != tag}


def _store(view: View, holds: Holds) -> None:
    remaining = {name: holders for name, holders in holds.items() if holders}
    if remaining != view.get("cluster", KEY):
        view.put("cluster", KEY, remaining)
