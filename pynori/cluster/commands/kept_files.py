"""Remembers on which nodes a deletion has kept the files of an unsharded database.

A new database of that name takes over those files, so its other instances have yet to be filled. The note lets the
cluster know that even while the nodes with the files are down.

A note is {tag: raft index of the deletion}, and names only nodes of the cluster that have no instance of the database,
or that have yet to make the files of one which was added later. Such a node decides what becomes of them.
The index is negated once the files are *outdated*: a database of that name has gone on without them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import database_topology, sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record

PREFIX: Final = "kept_files/"  # before the name of the folders, which is case-sensitive, in the table `cluster`
COPIES_PREFIX: Final = "kept_copies/"  # likewise, for `note_copies`
COVERED_PREFIX: Final = "kept_covered/"  # likewise, for `note_covered`


def note(view: View, record: Record, nodes: Collection[str], index: int, is_partial: bool) -> None:
    """Note that the command with this raft index keeps the files of the instances on `nodes`.

    They are outdated if other instances go on (`is_partial`). A node that is in the note already has not replaced its
    earlier files, so it keeps its entry. A database that is being divided still counts as unsharded.
    """
    if not nodes or sharding.is_numbered(record):
        return
    name = record["DatabaseName"]
    view.put("cluster", PREFIX + name, dict.fromkeys(nodes, -index if is_partial else index) | _deletions(view, name))


def note_covered(view: View, record: Record, tag: str, covered: str | None) -> None:
    """Note the change vector of a remaining instance, beyond which the kept files of a removed one have unsent writes.

    None says that they have none, or that those were given up. A strong instance has no writes of its own.
    """
    name = record["DatabaseName"]
    if covered is None or strong.is_strong(record) or sharding.is_numbered(record):
        _forget_covered(view, name, [tag])
    else:
        view.put("cluster", COVERED_PREFIX + name, (view.get("cluster", COVERED_PREFIX + name) or {}) | {tag: covered})


def _forget_covered(view: View, name: str, nodes: Collection[str]) -> None:
    vectors = view.get("cluster", COVERED_PREFIX + name) or {}
    remaining = {tag: vector for tag, vector in vectors.items() if tag not in nodes}
    if not remaining:
        view.delete("cluster", COVERED_PREFIX + name)
    elif remaining != vectors:
        view.put("cluster", COVERED_PREFIX + name, remaining)


def outdate(view: View, name: str) -> None:
    """Mark all files that were kept so far as outdated, because a later database takes over others or is deleted."""
    forget_copies(view, name)
    if deletions := _deletions(view, name):
        view.put("cluster", PREFIX + name, {tag: -abs(index) for tag, index in deletions.items()})


def outdate_others(view: View, name: str, members: Collection[str], holders: Iterable[str], index: int) -> None:
    """Outdate the kept files that a new database leaves behind, if one of its `members` takes over a folder."""
    noted = _deletions(view, name)
    if {*holders, *noted}.isdisjoint(members):
        return
    # A folder that was moved away for a while has left the note.
    copies = view.get("cluster", COPIES_PREFIX + name) or {"nodes": []}
    nodes = topology.nodes(view.get(*topology.KEY))
    if unnoted := [tag for tag in copies["nodes"] if tag in nodes and tag not in noted]:
        view.put("cluster", PREFIX + name, noted | dict.fromkeys(unnoted, index))
    outdate(view, name)


def note_copies(view: View, record: Record, nodes: Collection[str]) -> None:
    """Note the nodes whose folders together have all writes of a deleted database, and its epoch if it was strong."""
    sequence = strong.sequence_of(record)
    copies = {"nodes": list(nodes), "epoch": sequence.epoch if sequence else None}
    view.put("cluster", COPIES_PREFIX + record["DatabaseName"], copies)


def forget_copies(view: View, name: str) -> None:
    if view.get("cluster", COPIES_PREFIX + name) is not None:
        view.delete("cluster", COPIES_PREFIX + name)


def with_late_joiners(view: View, name: str, placed: Topology, holders: Iterable[str]) -> Topology:
    """Return the topology of a new database, in which the members that may lack kept documents join late.

    `holders` have said that they have a folder. A noted node that has not responded makes the others wait, and waits
    too, because its folder may have been moved away.
    """
    noted = _deletions(view, name).keys() & set(placed.members)
    if not noted or len(placed.members) == 1:
        return placed
    return database_topology.with_added(placed, late_joiners(placed.members, holders, noted))


def late_joiners(nodes: Collection[str], holders: Iterable[str], noted: Iterable[str] = ()) -> list[str]:
    """Return those of a new database's nodes that may lack a document which one of them has kept.

    Kept files prove nothing about each other: any may have lagged, and the transactions that it had yet to apply went
    with the old database. So a node is a founder only if no other one has files.
    """
    holding = set(holders).intersection(nodes)
    with_files = holding.union(noted)
    founders = holding if len(with_files) == 1 else set()
    return [tag for tag in nodes if tag not in founders] if with_files else []


def forget_missing(view: View, fields: Fields, index: int) -> None:
    """Forget kept files that their nodes no longer have, unless a later deletion has kept new ones.

    fields: name; deletions, the part of the note for those nodes, as it was before they were asked.
    """
    current = _deletions(view, fields["name"])
    forget(view, fields["name"], [tag for tag, deletion in fields["deletions"].items() if current.get(tag) == deletion])


def forget_node(view: View, tag: str) -> None:
    """Forget all kept files of a node that has left the cluster."""
    for key in view.keys("cluster", PREFIX):
        forget(view, key.removeprefix(PREFIX), [tag])


def forget(view: View, name: str, nodes: Collection[str]) -> None:
    """Take nodes out of the note of a database."""
    _forget_covered(view, name, nodes)
    deletions = _deletions(view, name)
    remaining = {tag: index for tag, index in deletions.items() if tag not in nodes}
    if not remaining:
        view.delete("cluster", PREFIX + name)
        forget_copies(view, name)
    elif remaining != deletions:
        view.put("cluster", PREFIX + name, remaining)


def _deletions(view: View, name: str) -> dict[str, int]:
    return view.get("cluster", PREFIX + name) or {}
