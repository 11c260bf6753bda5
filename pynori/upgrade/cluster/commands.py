"""Applies the entries that releases up to 0.4.0 have put into the Raft log. Those have no protocol number.

Every node must apply such an entry exactly as the release did, because some nodes applied it before the upgrade. Most
commands still mean the same. This module has those that are no longer proposed, and those that depended on the level.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from pynori.cluster.commands import compare_exchange, conditions, databases, held_names, indexes, sharding, transactions
from pynori.cluster.commands.table import COMMANDS, Command, Commands, apply_once
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.compare_exchange import ExchangeOutcome
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import group_id, instances
from pynori.cluster.model.shardable import CORRECTIONS
from pynori.letters import to_lower
from pynori.upgrade.cluster import consistency, kept_notes, levels, shards


def stored_commands(protocol: int) -> Commands:
    """Return the commands of an earlier protocol. The table is empty for a protocol that this release does not know."""
    return _UNNUMBERED if protocol == 0 else {}


# ---------------------------------------------------------------- commands that are no longer proposed


def _put_forever(view: View, fields: Fields, index: int) -> ExchangeOutcome:
    """Put a compare-exchange value that never expires."""
    return compare_exchange.put(view, {**fields, "expires": 0}, index)


def _transact_untimed(view: View, fields: Fields, index: int) -> None:
    """Apply a transaction that has no time.

    Each instance gives the documents a time of its own, and the keys of their guards are spelt as their ids are.
    """
    transactions.transact(view, {**fields, "ticks": 0}, index)


def _applied_alone(view: View, fields: Fields, index: int) -> None:
    """Drop the transactions that a database's only instance has applied. fields: database, until."""
    transactions.forget_until(view, group_id(view.record(fields["database"])), fields["until"])


def _void(view: View, fields: Fields, index: int) -> int:
    """Occupy the request id of a transaction that its client has given up. `once` stores this result under it."""
    return 1


def _create_alone(view: View, fields: Fields, index: int) -> None:
    """Create a database with one instance. fields: record, complete except for its topology's stamp."""
    record = databases.new_record(view, fields)
    key = to_lower(record["DatabaseName"])
    view.put_record(databases.with_stamped(record, Topology.of_record(record), index), index)
    view.put("creating", key, {"nodes": instances(record)})
    view.delete("deleting", key)  # The deletion of an earlier database of this name has finished.


def _created_alone(view: View, fields: Fields, index: int) -> None:
    """Record that the files of a new database with one instance exist. fields: name."""
    view.delete("creating", to_lower(fields["name"]))


def _delete_alone(view: View, fields: Fields, index: int) -> bool:
    """Delete a database, and return whether it existed. fields: name; hard, to remove the files too."""
    record = view.get("records", to_lower(fields["name"]))
    if record is None:
        return False
    databases.forget_database(view, record)
    if fields["hard"]:
        note = {"name": record["DatabaseName"], "nodes": dict.fromkeys(instances(record), 0)}
        view.put("deleting", to_lower(record["DatabaseName"]), note)
    return True


def _deleted_alone(view: View, fields: Fields, index: int) -> None:
    """Record that the files of a deleted database with one instance are gone. fields: name."""
    view.delete("deleting", to_lower(fields["name"]))


def _put_index(view: View, fields: Fields, index: int) -> bool:
    """Add or replace one index. fields: database, definition, source, created_at."""
    return indexes.put_one(view, fields, fields["definition"], index)


def _delete_index(view: View, fields: Fields, index: int) -> bool:
    """Delete an index even if it is locked. fields: database, name."""
    return indexes.remove(view, fields["database"], fields["name"], index)


def _allow_namespaces(view: View, fields: Fields, index: int) -> None:
    """Record that the key-value shards may hold entries of format 2. They now always may, so nothing reads this."""
    view.put("cluster", "kv/format", 2)


# ---------------------------------------------------------------- commands that depended on the level


def _begin_resharding(view: View, fields: Fields, index: int) -> list[int]:
    """Begin a resharding. Below level 5, a database could be sharded while its consistency was being converted."""
    is_conversion = not view.groups(fields["database"])
    corrections = fields.get(CORRECTIONS, {})
    if is_conversion:
        if levels.level_of(view) >= levels.OF_0_4:
            consistency.refuse_converting(view.record(fields["database"]))
        sharding.convert(view, view.record(fields["database"]), corrections, index)
    numbers = shards.begin_resharding(view, fields, index)
    if is_conversion and corrections:
        levels.note_level(view, levels.OF_0_4)
    return numbers


def _apply_with_level(command: Command, view: View, fields: Fields, index: int) -> Any:
    """Apply a command, and note the level that it needed. It holds no name: `notes.holds_in_notes` finds those."""
    earlier_level = levels.level_of(view)
    result = kept_notes.apply_without_outdating(command, view, fields, index)
    view.changes.pop(("cluster", held_names.KEY), None)
    _drop_field(view, "creating", "added")
    if earlier_level < levels.OF_0_4:
        _drop_field(view, "deleting", "folders")  # Below level 5, a note had one spelling.
        levels.note_command(view, command.name, command.version, fields, index)
    return result


def _drop_field(view: View, table: str, later_field: str) -> None:
    """Drop a field that its release did not have from the notes that a command has written to a table."""
    for (changed_table, key), note in list(view.changes.items()):
        if changed_table == table and isinstance(note, dict):
            view.put(table, key, {field: value for field, value in note.items() if field != later_field})


def _once(view: View, fields: Fields, index: int) -> tuple[int, Any]:
    return apply_once(_UNNUMBERED, view, fields, index)


def _if_unchanged(view: View, fields: Fields, index: int) -> Any:
    conditions.check_unchanged(view, fields)
    levels.note_level(view, levels.OF_0_3)
    return _UNNUMBERED[(fields["name"], fields["version"])].apply(view, fields["fields"], index)


_OWN_COMMANDS: Final = (
    Command("compare_exchange.applied", 1, _applied_alone),
    Command("compare_exchange.put", 1, _put_forever),
    Command("compare_exchange.transact", 1, _transact_untimed),
    Command("compare_exchange.transact", 2, transactions.transact),
    Command("compare_exchange.void", 1, _void),
    Command("database.create", 1, _create_alone),
    Command("database.create", 2, databases.create),
    Command("database.create", 3, kept_notes.create_strong),
    Command("database.created", 1, _created_alone),
    Command("database.delete", 1, _delete_alone),
    Command("database.deleted", 1, _deleted_alone),
    Command("if_unchanged", 1, _if_unchanged),
    Command("index.delete", 1, _delete_index),
    Command("index.put", 1, _put_index),
    Command("once", 1, _once),
    Command("sharding.begin", 1, _begin_resharding),
    Command("sharding.create", 1, sharding.create),
    Command("shards.upgrade", 1, _allow_namespaces),
    *consistency.COMMANDS,
    *shards.COMMANDS,
)

_UNNUMBERED: Final[Commands] = {
    (command.name, command.version): Command(command.name, command.version, partial(_apply_with_level, command))
    for command in (*COMMANDS.values(), *_OWN_COMMANDS)
}
