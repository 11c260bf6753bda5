"""Finds the documents that a cluster-wide transaction has deleted since a session read them without a guard.

Such a deletion leaves nothing in the cluster's state, so an instance answers from its tombstones. These differ between
instances: one that lacked the document writes only the `RAFT` entry of the command, and may pass its tombstone to one
that has yet to apply the transaction. There it can be in conflict with the document, or be merged with it.

**Invariant:** every deletion that stems from a transaction has the `RAFT` entry of its command, or a later one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing

from pynori_core.documents import StreamItem, Version, merge_vectors

from pynori.cluster.model.compare_exchange import has_later_transaction
from pynori.documents.database import Database
from pynori.documents.wire import counts_of, covers
from pynori.errors import with_our_errors


@with_our_errors
def deleted_among(database: Database, seen: Mapping[str, str], applied_vector: str) -> list[str]:
    """Return the ids of those documents in `seen` that a cluster-wide transaction has deleted.

    `seen` maps the ids to the change vectors with which a client has read the documents. `applied_vector` covers the
    transactions that the instance has applied. Any thread may call this.
    """
    present = counts_of(merge_vectors(database.change_vector, applied_vector))
    deleted = []
    with closing(database.snapshot()) as snapshot:
        for id, seen_vector in seen.items():
            newest = snapshot.newest(id)
            if newest is None:  # its tombstone is purged, or it has not arrived yet
                counts = counts_of(seen_vector)
                is_deleted = bool(counts) and covers(present, counts)
            else:
                deletions = _deletions_of(database, id, newest)
                is_deleted = any(_is_later(deletion, seen_vector, database.id) for deletion in deletions)
            if is_deleted:
                deleted.append(id)
    return deleted


def _deletions_of(database: Database, id: str, newest: StreamItem | None) -> Sequence[StreamItem | Version]:
    """Return the tombstone of an id, or the deletions among the versions of its conflict."""
    if newest is not None and newest.kind == "CONFLICT":
        if versions := database.conflicts(id):
            return [version for version in versions if version.json is None]
        with closing(database.snapshot()) as snapshot:  # The conflict has been resolved meanwhile.
            newest = snapshot.newest(id)
    if newest is None or newest.kind == "DOCUMENT":
        return []
    return [newest]


def _is_later(deletion: StreamItem | Version, seen_vector: str, instance_id: str) -> bool:
    """Return whether a deletion stems from a transaction that came after the version with `seen_vector`."""
    if counts_of(seen_vector).get(instance_id, 0) >= deletion.etag:
        return False  # The version's author had received the deletion, and may have purged it with its `RAFT` entry.
    return has_later_transaction(deletion.change_vector, seen_vector)
