"""Describes the versions of documents that an instance has checked for a cluster-wide transaction.

The transaction's writes get change vectors that cover these versions and no concurrent one. An ordinary write that
another instance has accepted meanwhile thus becomes a conflict, as it would beside any other write.
"""

from __future__ import annotations

from contextlib import closing

from pynori_core.documents import merge_vectors
from pynori_core.tools import purged_etag

from pynori.cluster.model.compare_exchange import VECTOR_ENTRIES_MAX, CheckedVersions, fit_in_row
from pynori.documents.database import Database
from pynori.documents.patch import is_outside
from pynori.documents.wire import counts_of, covers
from pynori.errors import CollectionMismatch, LimitExceeded, with_our_errors

# For each id that a transaction writes, the collection that each of its deletes names. None stands for any.
Writes = dict[str, list[str | None]]


@with_our_errors
def read_versions(database: Database, writes: Writes, applied_vector: str) -> CheckedVersions:
    """Return the current versions of the documents that a transaction writes. Any thread may call this.

    `applied_vector` covers the cluster-wide transactions that the instance has applied.

    Raises: LimitExceeded if a write could not be applied, because its change vector has too many entries.
    """
    database_vector = database.change_vector  # It is read first, so the snapshot has everything that it counts.
    complete = counts_of(merge_vectors(database_vector, applied_vector))
    common = ""
    newer: dict[str, str] = {}
    collections: dict[str, str] = {}
    with closing(database.snapshot()) as snapshot:
        purged_vector = _vector_of_purged(database, database_vector, purged_etag(snapshot))
        for id, deletes in writes.items():
            newest = snapshot.newest(id)
            if newest is None:
                vector = purged_vector
            elif newest.kind == "CONFLICT":
                vector = _vector_of_conflict(database, id, newest.change_vector)
            elif newest.kind == "TOMBSTONE":  # It may have taken the place of a purged one.
                vector = merge_vectors(newest.change_vector, purged_vector)
            else:
                vector = newest.change_vector
            for entry in _entries(vector):
                if covers(complete, counts_of(entry)):
                    common = merge_vectors(common, entry)
                else:
                    newer[id] = merge_vectors(newer.get(id, ""), entry)
            if not deletes or newest is None or newest.kind == "TOMBSTONE":
                continue
            versions = database.conflicts(id) if newest.kind == "CONFLICT" else []
            for name in {newest.collection, *(version.collection for version in versions)}:
                _refuse_spared(id, name, deletes)
            collections[id] = newest.collection
    if not all(fit_in_row(common, entries) for entries in ("", *newer.values())):
        raise LimitExceeded(f"a cluster-wide write can replace versions from at most {VECTOR_ENTRIES_MAX} instances")
    return CheckedVersions(common, newer, collections)


def _refuse_spared(id: str, actual: str, deletes: list[str | None]) -> None:
    """Refuse a delete that names another collection. If it were skipped, the cluster would still remove the guard."""
    for collection in deletes:
        if is_outside(collection, actual):
            raise CollectionMismatch(f"document '{id}' was to be deleted from '{collection}', but is now in '{actual}'")


def _vector_of_purged(database: Database, database_vector: str, last_purged_etag: int) -> str:
    """Return a vector that covers the tombstones that this instance has purged, and that others may still have."""
    entries = [entry for entry in _entries(database_vector) if not entry.endswith(database.id)]
    if last_purged_etag:
        entries.append(f"{database.node_tag}:{last_purged_etag}-{database.id}")
    return ", ".join(entries)


def _vector_of_conflict(database: Database, id: str, newest_vector: str) -> str:
    vector = newest_vector
    for version in database.conflicts(id):
        vector = merge_vectors(vector, version.change_vector)
    return vector


def _entries(vector: str) -> list[str]:
    return vector.split(", ") if vector else []
