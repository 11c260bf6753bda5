"""Gives the entries of releases up to 0.4.0 the effects on the notes of kept files that they had then.

Those releases outdated no files, and noted neither copies nor change vectors. They did not note the files of a database
that was being divided, nor those of a removal that the supervisor finished. A node left a note as soon as it was given
an instance.
"""

from __future__ import annotations

from typing import Any

from pynori.cluster.commands import databases, kept_files
from pynori.cluster.commands.table import Command
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import sharding
from pynori.cluster.model.records import instances
from pynori.letters import to_lower


def create_strong(view: View, fields: Fields, index: int) -> None:
    """Create a strong database. Its instances merged any kept files first, and were then converted."""
    holders = databases.possible_holders(view, fields)
    databases.create(view, fields, index)
    databases.begin_sequence_if_empty(view, fields["record"]["DatabaseName"], holders, index)


def apply_without_outdating(command: Command, view: View, fields: Fields, index: int) -> Any:
    """Apply a command, take back the changes to the notes that only later releases make, and return its result."""
    noted_files = _noted_files(command, view, fields)
    result = command.apply(view, fields, index)
    for (table, key), value in list(view.changes.items()):
        if table == "cluster" and key.startswith((kept_files.COPIES_PREFIX, kept_files.COVERED_PREFIX)):
            del view.changes[table, key]
        elif table == "cluster" and key.startswith(kept_files.PREFIX) and value is not None:
            deletions = {tag: abs(at) for tag, at in value.items() if noted_files or abs(at) != index}
            del view.changes[table, key]
            if deletions and deletions != view.get(table, key):
                view.put(table, key, deletions)
    for (table, _), record in list(view.changes.items()):
        if table == "records" and record is not None:
            kept_files.forget(view, record["DatabaseName"], instances(record))
    return result


def _noted_files(command: Command, view: View, fields: Fields) -> bool:
    """Return whether a command that is about to be applied noted the files that it kept."""
    if command.name in ("database.delete", "database.remove_instance"):
        return not sharding.is_shard(view.get("records", to_lower(fields["name"])) or {})
    return command.name not in ("sharding.delete", "supervisor.change")
