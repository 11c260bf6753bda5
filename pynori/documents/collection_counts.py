"""Counts the documents of one collection, at a cost that does not depend on the number of collections."""

from __future__ import annotations

from pynori_core.documents import DocumentSnapshot, key_of


def count_collection(snapshot: DocumentSnapshot, name: str) -> dict[str, int]:
    """Return the number of a collection's documents under the given spelling of its name, or nothing if it is empty."""
    try:
        key = key_of(name)
    except ValueError:  # No collection can have this name.
        return {}
    document_count, _, _ = snapshot.collection_counts(key) or (0, 0, 0)
    return {name: document_count} if document_count else {}
