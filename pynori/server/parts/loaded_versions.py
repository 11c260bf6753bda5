"""Decides for documents without a guard whether a cluster-wide transaction has written them since a session's load.

A deletion removes the guard, so the cluster's state cannot tell. An instance that has applied the transactions can.

**Invariant:** whatever an instance stores for an id after a transaction has changed it has the `RAFT` entry of that
command or of a later one, until a tombstone is purged. That holds for a tombstone, for a document that an ordinary
write has created on top of it, and for a version of a conflict. The `TRXN` entry alone would not do, because an
instance that lacked the document leaves it out. A deletion that finds nothing is no change, and may leave no entry.

The converse does not hold. A document can take the entry from an older tombstone that another instance has kept. A
session that loaded it before that is refused needlessly, and succeeds when it has loaded it again.

A loaded version may name a guard that is gone. Either a deletion has removed the guard since the load, or an ordinary
write had taken the entry from a tombstone. Only the second leaves the stored version as it was loaded, so any other
version is refused.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing

from pynori_core.documents import StreamItem, Version, merge_vectors

from pynori.cluster.model.compare_exchange import guard_index, has_later_transaction
from pynori.documents.database import Database
from pynori.documents.wire import counts_of, covers
from pynori.errors import with_our_errors


@with_our_errors
def find_outdated(database: Database, seen: Mapping[str, str], applied_vector: str, transactions_id: str) -> list[str]:
    """Return the ids in `seen` whose loaded versions a cluster-wide transaction has replaced or deleted.

    `seen` maps the ids to the change vectors with which a client has read the documents. `applied_vector` covers the
    transactions that the instance has applied. Any thread may call this.
    """
    present = counts_of(merge_vectors(database.change_vector, applied_vector))
    outdated = []
    with closing(database.snapshot()) as snapshot:
        for id, seen_vector in seen.items():
            newest = snapshot.newest(id)
            if guard_index(seen_vector, transactions_id):
                is_outdated = not _is_unchanged(newest, seen_vector)
            elif newest is None:  # its tombstone is purged, or it has not arrived yet
                counts = counts_of(seen_vector)
                is_outdated = bool(counts) and covers(present, counts)
            else:
                versions = _versions_of(database, id, newest)
                is_outdated = any(_is_later(version, seen_vector, database.id) for version in versions)
            if is_outdated:
                outdated.append(id)
    return outdated


def _is_unchanged(newest: StreamItem | None, seen_vector: str) -> bool:
    """Return whether the stored document is the version that a client has loaded."""
    if newest is None or newest.kind != "DOCUMENT":
        return False
    return counts_of(newest.change_vector) == counts_of(seen_vector)


def _versions_of(database: Database, id: str, newest: StreamItem) -> Sequence[StreamItem | Version]:
    """Return the document or the tombstone of an id, or the versions of its conflict."""
    if newest.kind != "CONFLICT":
        return [newest]
    if versions := database.conflicts(id):
        return versions
    with closing(database.snapshot()) as snapshot:  # The conflict has been resolved meanwhile.
        return [snapshot.newest(id) or newest]


def _is_later(version: StreamItem | Version, seen_vector: str, instance_id: str) -> bool:
    """Return whether a version stems from a transaction that came after the one with `seen_vector`."""
    if counts_of(seen_vector).get(instance_id, 0) >= version.etag:
        return False  # The author of the latter had received it, and may have purged it with its `RAFT` entry.
    return has_later_transaction(version.change_vector, seen_vector)
