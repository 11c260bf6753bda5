"""Writes a transaction without giving two documents of a collection one key.

A put that may create a document names the *twin* of its id (`keys.py`). That is nearly always free, and the writer
checks this in the same transaction, so the usual write reads nothing. Only after a failed check are the documents read.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori import limits
from pynori.api.backend import Command, Transaction
from pynori.api.connected import Connected
from pynori.api.keys import are_same_ids, is_same_id, twin_collision
from pynori.api.names import folded
from pynori.api.records import Stored, Written, metadata_of
from pynori.errors import ConcurrencyError

_SPARE_COMMAND_COUNT = 8  # A server adds commands to a batch, such as its receipt.


def write(database: Connected, transaction: Transaction) -> Sequence[Written]:
    """Write a transaction, unless it would create a document whose twin is in the same collection.

    Raises KeyCollision then or, for a generated id, the ConcurrencyError that says that it is taken.
    """
    if not any(command.twin_id for command in transaction.commands):
        return database.write(transaction)
    last_commands = {folded(command.id): command for command in transaction.commands}
    puts = [command for command in last_commands.values() if command.twin_id]
    checked_keys = set(map(folded, transaction.checks))
    room = limits.BATCH_COMMANDS_MAX - _SPARE_COMMAND_COUNT - len(transaction.commands) - len(checked_keys)
    free_ids = [put.twin_id for put in puts]
    absent_keys = {folded(id) for id, change_vector in transaction.checks.items() if not change_vector}
    used_keys = (checked_keys - absent_keys) | last_commands.keys()
    if len(puts) > room or not used_keys.isdisjoint(map(folded, free_ids)):
        free_ids = _find_free_twins(database, puts, last_commands)
    for tries_left in reversed(range(limits.UPDATE_TRIES_MAX)):
        checks = dict.fromkeys([id for id in free_ids if folded(id) not in checked_keys][: max(room, 0)], "")
        checked = Transaction(transaction.commands, transaction.checks | checks, guards=transaction.guards)
        try:
            return database.write(checked)
        except ConcurrencyError as error:
            if not (folded(error.document_id) in map(folded, checks) and tries_left):
                raise
        free_ids = _find_free_twins(database, puts, last_commands)
    raise AssertionError("the last try returns or raises")


def _find_free_twins(database: Connected, puts: Sequence[Command], last_commands: dict[str, Command]) -> list[str]:
    """Return the twins that have no document. Raise the error of `write` if a put would create a pair."""
    versions = database.backend.load([id for put in puts for id in (put.id, put.twin_id)])
    for put in puts:
        twin = versions.get(folded(put.twin_id))
        is_stored = _is_twin(put, twin)
        if is_stored and folded(put.id) in versions:  # The pair is older than this write.
            continue
        command = last_commands.get(folded(put.twin_id))
        if command is not None and are_same_ids(_collection_of(put), put.twin_id, command.id):
            is_stored = folded(_collection_of(command)) == folded(_collection_of(put))
        if is_stored and put.is_generated:
            raise ConcurrencyError(f"document '{put.twin_id}' has the key of the new id '{put.id}'", document_id=put.id)
        if is_stored:
            raise twin_collision(put.id, put.twin_id)
    return [put.twin_id for put in puts if folded(put.twin_id) not in versions]


def _is_twin(put: Command, stored: Stored | None) -> bool:
    if stored is None:
        return False
    return is_same_id(put.twin_id, stored) and folded(stored.collection) == folded(_collection_of(put))


def _collection_of(command: Command) -> str:
    """Return the collection of a put, or "" for a delete."""
    return "" if command.body is None else metadata_of(command.body).collection or "@empty"
