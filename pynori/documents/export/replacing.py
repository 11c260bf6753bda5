"""Keeps an imported document from inheriting the extensions of one that has expired during the import.

An import may take hours, so each of its batches counts as a call of its own (`documents/EXPIRY.md`). It settles only
the documents that it replaces. The others include its own, whose extensions may still follow.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from typing import Final

from pynori_core.documents import Batch, batch_keys, command_buckets, export_commands, key_of, select_commands

from pynori.documents.database import Database
from pynori.errors import with_our_errors
from pynori.runtime.scheduling.loop_thread import OnLoop

_PUT: Final = 1  # the engine's COMMAND_PUT


def settle_replaced(database: Database, batch: Batch, on_loop: OnLoop) -> None:
    """Delete the expired documents that a batch would put over. Call it in a thread, just before the batch is sent."""
    if database.settle_expiry is not None and (keys := _expiring_keys(database, batch)):
        on_loop(partial(database.settle_expiry, lambda head: key_of(head.id) not in keys))


@with_our_errors
def _expiring_keys(database: Database, batch: Batch) -> set[bytes]:
    """Return the keys of this instance's documents that have `@expires`, and that a batch puts."""
    if not database.expiry.is_possible():
        return set()
    ids = [key.decode() for key in batch_keys(batch)[0]]
    if database.neighbours is not None:  # The other shards settle when their parts reach them.
        ids = list(filter(database.neighbours.holds, ids))
    with closing(database.snapshot()) as snapshot:
        metadata = {id: snapshot.json(id, True) for id in ids}
    keys = {key_of(id) for id, json in metadata.items() if isinstance(json, bytes) and b'"@expires"' in json}
    if not keys:
        return keys
    positions = [position for position, bucket in enumerate(command_buckets(batch)) if bucket >= 0]
    commands = export_commands(select_commands(batch, positions))
    return keys.intersection(key_of(id) for kind, id, *_ in commands if kind == _PUT)
