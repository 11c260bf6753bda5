"""Writes the checked transactions that Pynori's own clients have sent up to release 0.4.0.

The cluster's state keeps such a transaction until every instance has applied it. It has versions, but no precedence.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pynori_core.documents import merge_vectors

from pynori.cluster.model.compare_exchange import CheckedVersions, Transaction
from pynori.documents.database import Batch
from pynori.documents.view import key


def add_without_precedence(
    batch: Batch, transaction: Transaction, versions: CheckedVersions, entries_of: Callable[[int], str]
) -> list[int]:
    """Add the commands of a transaction to a batch, and return the positions of the deletions that find no document.

    `entries_of` returns the entries that the cluster gives to the change vector of the command with a number.
    """
    batch.flags = 0
    skipped = []
    exists: dict[bytes, bool] = {}  # by key, after the transaction's commands so far
    for position, command in enumerate(transaction.commands):
        vector = merge_vectors(versions.vector_of(command.id), entries_of(transaction.first + position))
        agreed: dict[str, Any] = {"source_change_vector": vector, "exact": True, "ticks": transaction.ticks}
        if command.document is not None:
            batch.put(command.id, command.document.encode(), **agreed)
        elif exists.get(key(command.id), command.id in versions.deleted_collections):
            batch.delete(command.id, collection=versions.deleted_collections.get(command.id, "@empty"), **agreed)
        else:
            skipped.append(position)
        exists[key(command.id)] = command.document is not None
    return skipped
