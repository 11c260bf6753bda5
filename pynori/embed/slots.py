"""Records which writes of joined processes are stored, so that the next holder does not repeat them.

Each write names a *slot*, which no other running write has, and a random *number*. The holder stores the number under
the slot in the same transaction as the write.
"""

from __future__ import annotations

from pynori_core.documents import Batch, DocumentStore


def record_number(store: DocumentStore, batch: Batch, slot: int, number: int) -> Batch:
    """Add to a batch the commands that record the write's number, and the last etag before it, under its slot."""
    batch.set_position(f"joined/{slot}", number)
    batch.set_position(f"joined/{slot}/etag", store.last_etag)
    return batch


def etag_before(store: DocumentStore, slot: int) -> int:
    """Return the last etag before the latest write of a slot."""
    return store.position(f"joined/{slot}/etag")


def is_done(store: DocumentStore, slot: int, number: int) -> bool:
    """Whether an earlier holder has made the write with this number."""
    return store.position(f"joined/{slot}") == number
