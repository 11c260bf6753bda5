"""Tells whether some collections of a shard have changed, or are about to. DESIGN.md says how transactions use that.

A *survey* lists the batches that hold locks, and only then takes a snapshot. A batch that had its locks before the
survey began is therefore in the list, or in the snapshot, or aborted.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import closing
from typing import Final, NamedTuple

import msgspec
from pynori_core.documents import DocumentSnapshot, key_of

from pynori.documents.database import Database
from pynori.documents.precedence import HILO, WHOLE_DATABASE, last_change
from pynori.errors import with_our_errors

# In place of the key of a collection: any item. Counters, time series and the like change no collection's etag.
ANY_ITEM: Final = b"\0"

# The keys of the documents that a batch changes, as `changed_keys` gives them. None stands for any document.
ChangedKeys = Mapping[bytes, Collection[bytes]] | None

# A coordinator calls this with the name of a batch's locks once it has them all. An error aborts the batch.
Confirm = Callable[[bytes], Awaitable[None]]


class PendingBatch(NamedTuple):
    """A batch that holds a lock in a shard."""

    name: bytes
    read_changes: Callable[[], ChangedKeys]  # Any thread may call it.
    wait: Callable[[], Awaitable[None]]  # returns when the lock is gone, or raises if that takes too long


class Survey(msgspec.Struct, array_like=True, frozen=True):
    """The state of some collections in one instance."""

    instance_id: str
    changed_etags: Mapping[bytes, int]  # of the last change, by the key of each collection


@with_our_errors
def find_changing(
    database: Database, batches: Collection[PendingBatch], collection_keys: Collection[bytes]
) -> list[PendingBatch]:
    """Return those batches that would change one of some collections."""
    with closing(database.snapshot()) as snapshot:
        return [batch for batch in batches if _changes_any(snapshot, batch.read_changes(), collection_keys)]


def _changes_any(snapshot: DocumentSnapshot, changes: ChangedKeys, collection_keys: Collection[bytes]) -> bool:
    if changes is None:
        return True
    if WHOLE_DATABASE in collection_keys and changes.keys() - {HILO}:
        return True
    if not changes.keys().isdisjoint(collection_keys):
        return True
    # A deletion names no collection, and a put may move its document out of one.
    heads = (snapshot.head(key.decode()) for keys in changes.values() for key in keys)
    return any(head is not None and key_of(head.collection) in collection_keys for head in heads)


@with_our_errors
def read_changed_etags(database: Database, collection_keys: Collection[bytes]) -> dict[bytes, int]:
    with closing(database.snapshot()) as snapshot:
        return {key: snapshot.counts()[2] if key == ANY_ITEM else last_change(snapshot, key) for key in collection_keys}
