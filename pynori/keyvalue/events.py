"""Reconstructs the events that watches deliver from the log of a shard. See FORMAT.md.

Most changes can be derived from a log entry and its stored outcome. The others, such as the keys that the deletion of a
prefix has removed, are stored beside the entry when it is applied, under `changes_key`.
"""

from __future__ import annotations

import msgspec
from pynori_core.keyvalue import COMMAND, EMPTY, Engine, Group

from pynori import limits
from pynori.errors import HistoryGone
from pynori.keyvalue import commands
from pynori.keyvalue.commands import CHANGE_HEAD, CONDITION, DELETE, FOUND, OUTCOME, PUT, ChangesQuery, Transaction
from pynori.keyvalue.node import ENTRY, log_key, outcome_key
from pynori.keyvalue.records import Change
from pynori.keyvalue.types import Disk, Event

_KEY_AT = ENTRY.size + CHANGE_HEAD.size
_decode_keys = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_changes = msgspec.msgpack.Decoder(list[Change]).decode


def changes_key(index: int) -> bytes:
    return log_key(index) + b"e"


def read_events(engine: Engine, disk: Disk, group: Group, query: ChangesQuery) -> bytes:
    """Read the events after `query.after`, up to about SHARD_PART_SIZE_BYTES of entries.

    The encoded result has the index of the last entry that was read, whether more applied entries follow, and the
    events. Raises HistoryGone if the next entry has been truncated, or is a restore that replaced all keys.
    """
    if query.after < group.before:
        raise HistoryGone(
            f"the changes of shard {group.shard} after index {query.after} are no longer kept; the oldest is"
            f" {group.before + 1}. Read the keys again, and watch from there."
        )
    index = query.after
    events: list[Event] = []
    size_bytes = 0
    while index < group.applied and size_bytes < limits.SHARD_PART_SIZE_BYTES:
        entry = engine.entry(group, index + 1)
        size_bytes += len(entry) + limits.SHARD_ITEM_OVERHEAD_BYTES
        changes = _changes_of(disk, group, index + 1, entry)
        if changes is None and index == query.after:
            raise HistoryGone(f"shard {group.shard} was restored. Read the keys again, and watch from there.")
        if changes is None:
            break
        index += 1
        term = ENTRY.unpack_from(entry)[0]
        for namespace, key, value, is_expired in changes:
            size_bytes += len(key) + len(value or b"")
            if key.startswith(query.prefix):
                events.append(Event(key, value, term, index, group.shard, is_expired, namespace))
    return commands.encode((index, index < group.applied, events))


def _changes_of(disk: Disk, group: Group, index: int, entry: bytes) -> list[Change] | None:
    """Return what an applied entry has changed, in order; None if it has replaced all keys."""
    kind = entry[ENTRY.size - 1]
    outcome = disk.get(group.log_store, outcome_key(index))
    if kind == EMPTY:
        expired: list[Change] = [(b"", key, None, True) for key in _decode_keys(outcome)] if outcome else []
        return expired + _stored_changes(disk, group, index)
    if kind != COMMAND:
        return []
    operation = entry[ENTRY.size]
    if operation == commands.EXTENDED:
        return _stored_changes(disk, group, index) + _shown_puts(index, entry, outcome)
    if outcome is not None:  # Only an entry that has changed nothing stores an outcome here.
        return []
    if operation > DELETE:
        return None if operation == commands.FINISH_RESTORE else []
    _, has_condition, key_size, idempotency_size, _ = CHANGE_HEAD.unpack_from(entry, ENTRY.size)
    key = entry[_KEY_AT : _KEY_AT + key_size]
    if operation == PUT:
        value_start = _KEY_AT + key_size + idempotency_size + CONDITION.size * has_condition
        return [(b"", key, entry[value_start:], False)]
    return [(b"", key, None, False), *_stored_changes(disk, group, index)]


def _shown_puts(index: int, entry: bytes, outcome: bytes | None) -> list[Change]:
    """Return the puts that a transaction's entry has made, or nothing for any other command.

    A transaction that failed has made none. Neither has a repetition under the same idempotency key, which is
    recognized by an outcome that has the index of the first attempt.
    """
    if outcome is not None:
        status, _, applied_index = OUTCOME.unpack_from(outcome)
        if status != FOUND or applied_index != index:
            return []
    command = commands.decode_command(entry[ENTRY.size + 1 :])
    if not isinstance(command, Transaction):
        return []
    return [(command.namespace, put.key, put.value, False) for put in command.puts]


def _stored_changes(disk: Disk, group: Group, index: int) -> list[Change]:
    stored = disk.get(group.log_store, changes_key(index))
    return [] if stored is None else _decode_changes(stored)
