"""Notes of the files that nodes have still to make for new instances of databases, and to remove for deleted ones.

Other commands write the notes. Each node makes or removes its own files, and says so with a command of this module. The
notes lie in the tables `creating` and `deleting`, by the name of the database in lower case.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import group_id, instances


def unmade(note: Any, record: Mapping[str, Any]) -> list[str]:
    """The nodes that have still to make files; note: of the table `creating`, or None."""
    if note is None:
        return []
    return instances(record) if note is True else list(note["nodes"])  # true: of an earlier version


def unremoved(note: Mapping[str, Any] | None) -> dict[str, int]:
    """The nodes that have still to remove files, each with the raft index of the deletion; 0: of an earlier version.

    note: of the table `deleting`, or None.
    """
    nodes = {} if note is None else note.get("nodes", {})
    return dict.fromkeys(nodes, 0) if isinstance(nodes, list) else dict(nodes)


# ---------------------------------------------------------------- commands


def database_made(view: View, fields: Fields, index: int) -> None:
    """The files of a new database with one instance are there. fields: name."""
    view.delete("creating", fields["name"].lower())


def instance_made(view: View, fields: Fields, index: int) -> None:
    """The files of a new instance are there. fields: name, group, node."""
    record = view.get("records", fields["name"].lower())
    if record is not None and group_id(record) == fields["group"]:
        forget_unmade(view, record, [fields["node"]])


def database_removed(view: View, fields: Fields, index: int) -> None:
    """The files of a deleted database with one instance are gone. fields: name."""
    view.delete("deleting", fields["name"].lower())


def instance_removed(view: View, fields: Fields, index: int) -> None:
    """The files of a deleted instance are gone. fields: name, node, deletion: the raft index in the note."""
    key = fields["name"].lower()
    if unremoved(view.get("deleting", key)).get(fields["node"]) == fields["deletion"]:
        _forget_unremoved(view, key, fields["node"])


# ---------------------------------------------------------------- for other commands


def note_unmade(view: View, record: Mapping[str, Any], nodes: list[str]) -> None:
    """These nodes have files to make, beside those that have already."""
    key = record["DatabaseName"].lower()
    view.put("creating", key, {"nodes": [*unmade(view.get("creating", key), record), *nodes]})


def forget_unmade(view: View, record: Mapping[str, Any], nodes: list[str]) -> None:
    """These nodes have no files to make any more."""
    key = record["DatabaseName"].lower()
    left = [tag for tag in unmade(view.get("creating", key), record) if tag not in nodes]
    if left:
        view.put("creating", key, {"nodes": left})
    else:
        view.delete("creating", key)


def note_unremoved(
    view: View, record: Mapping[str, Any], nodes: Iterable[str], index: int, covered: Mapping[str, str]
) -> None:
    """These nodes have files to remove, beside those that have already.

    covered: change vectors by node, for files that go only if they hold nothing beyond the vector.
    """
    key = record["DatabaseName"].lower()
    note = view.get("deleting", key) or {"name": record["DatabaseName"]}
    deletions = dict.fromkeys(nodes, index)
    kept = {tag: vector for tag, vector in note.get("covered", {}).items() if tag not in deletions}
    noted = {"name": note["name"], "nodes": {**unremoved(note), **deletions}, "covered": {**kept, **covered}}
    view.put("deleting", key, noted)


def forget_node(view: View, tag: str) -> None:
    """A node has left the cluster. What it has still to remove is its own."""
    for key in view.keys("deleting"):
        _forget_unremoved(view, key, tag)


def _forget_unremoved(view: View, key: str, tag: str) -> None:
    note = view.get("deleting", key)
    left = {node: deletion for node, deletion in unremoved(note).items() if node != tag}
    if left:
        view.put("deleting", key, {**note, "nodes": left})
    else:
        view.delete("deleting", key)
