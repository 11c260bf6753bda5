"""Searches a collection for the marks that its documents have, where the catalog does not tell."""

from __future__ import annotations

from pynori.api.collection import Collection
from pynori.api.connected import Connected
from pynori.api.mapping.marks import CLASS
from pynori.api.models import DICTS


def has_mark(database: Connected, collection: str, marks: tuple[str, ...] | None) -> bool:
    """Return whether a document has one of some marks or, for None, has no mark."""
    documents = Collection(database, collection, DICTS)
    field = documents.fields[CLASS]
    condition = field == None if marks is None else field.is_in(marks)  # noqa: E711
    return documents.where(condition).first() is not None
