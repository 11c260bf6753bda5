"""Tracks which nodes still have to create the files of new database instances, or remove those of deleted ones.

Commands cannot touch files. A command that adds or deletes an instance therefore leaves a *note* in the table
`creating` or `deleting`, under the database's name in lower case. Each node creates or removes its own files, and then
clears its part of the note with a command of this module.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from pynori.cluster.commands import kept_files
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import group_id
from pynori.cluster.model.strong import is_strong
from pynori.letters import to_lower


def unmade(note: Mapping[str, Any] | None) -> list[str]:
    """Return the nodes that still have to create files. `note` is a value of the table `creating`, or None."""
    return [] if note is None else list(note["nodes"])


def additions(note: Mapping[str, Any] | None) -> dict[str, int]:
    """Return those nodes of `unmade` that were added to an existing database, each with the raft index of that."""
    return {} if note is None else dict(note.get("added", {}))


def unremoved(note: Mapping[str, Any] | None) -> dict[str, int]:
    """Return the nodes that still have to remove files, each with the raft index of the deletion.

    `note` is a value of the table `deleting`, or None.
    """
    return {} if note is None else dict(note["nodes"])


def folder_of(note: Mapping[str, Any], tag: str) -> str:
    """Return the name of the folder that a node has to remove. One note covers all spellings of a name."""
    return str(note.get("folders", {}).get(tag, note["name"]))


# ---------------------------------------------------------------- commands


def instance_made(view: View, fields: Fields, index: int) -> None:
    """Record that a node has created the files of its new instance.

    fields: name, group, node; addition, which may be missing: the node's entry in `additions` when it made them, or
    None. A late command must not stand for a later addition.
    """
    key = to_lower(fields["name"])
    record = view.get("records", key)
    addition = additions(view.get("creating", key)).get(fields["node"])
    if record is not None and group_id(record) == fields["group"] and fields.get("addition", addition) == addition:
        forget_unmade(view, record, [fields["node"]])
        kept_files.forget(view, record["DatabaseName"], [fields["node"]])


def instance_removed(view: View, fields: Fields, index: int) -> None:
    """Record that a node has removed the files of an instance. fields: name, node, deletion (its raft index)."""
    key = to_lower(fields["name"])
    if unremoved(view.get("deleting", key)).get(fields["node"]) == fields["deletion"]:
        _forget_unremoved(view, key, fields["node"])


# ---------------------------------------------------------------- for other commands


def note_added(view: View, record: Mapping[str, Any], nodes: list[str], index: int) -> None:
    """Add nodes to those that have to create files for an existing database."""
    key = to_lower(record["DatabaseName"])
    note = view.get("creating", key)
    view.put(
        "creating", key, {"nodes": [*unmade(note), *nodes], "added": additions(note) | dict.fromkeys(nodes, index)}
    )


def forget_unmade(view: View, record: Mapping[str, Any], nodes: list[str]) -> None:
    """Remove nodes from those that have to create files for a database."""
    key = to_lower(record["DatabaseName"])
    note = view.get("creating", key)
    remaining = [tag for tag in unmade(note) if tag not in nodes]
    if added := {tag: index for tag, index in additions(note).items() if tag in remaining}:
        view.put("creating", key, {"nodes": remaining, "added": added})
    elif remaining:
        view.put("creating", key, {"nodes": remaining})
    else:
        view.delete("creating", key)


def note_unremoved(
    view: View,
    record: Mapping[str, Any],
    nodes: Iterable[str],
    index: int,
    covered: Mapping[str, str],
    *,
    is_forced: bool = False,
) -> None:
    """Add nodes to those that have to remove the files of a database.

    A node that has a change vector in `covered` removes its files only if they hold no write beyond that vector.
    """
    key = to_lower(record["DatabaseName"])
    note = view.get("deleting", key) or {"name": record["DatabaseName"], "nodes": {}}
    deletions = dict.fromkeys(nodes, index)
    other_vectors = {tag: vector for tag, vector in note.get("covered", {}).items() if tag not in deletions}
    new_note = {
        "name": note["name"],
        "nodes": {**unremoved(note), **deletions},
        "covered": {**other_vectors, **covered},
    }
    # A node creates no files while it has some to remove, so its earlier folder is still the one to go.
    folders = dict.fromkeys(deletions, record["DatabaseName"]) | {tag: folder_of(note, tag) for tag in unremoved(note)}
    if other_spellings := {tag: name for tag, name in folders.items() if name != note["name"]}:
        new_note["folders"] = other_spellings
    forced = [tag for tag in note.get("forced", ()) if tag not in deletions]
    if forced := [*forced, *(covered if is_forced else ())]:
        new_note["forced"] = forced
    if is_strong(record):
        new_note["strong"] = index
    view.put("deleting", key, new_note)


def forget_node(view: View, tag: str) -> None:
    """Drop the pending removals of a node that has left the cluster."""
    for key in view.keys("deleting"):
        _forget_unremoved(view, key, tag)


def _forget_unremoved(view: View, key: str, tag: str) -> None:
    note = view.get("deleting", key)
    remaining = {node: deletion for node, deletion in unremoved(note).items() if node != tag}
    if remaining:
        view.put("deleting", key, {**note, "nodes": remaining})
    else:
        view.delete("deleting", key)
