"""Searches a collection for the marks and the names that its documents have, where the catalog does not tell."""

from __future__ import annotations

from pynori.api.collection import Collection
from pynori.api.connected import Connected
from pynori.api.hidden_values import UnreadName
from pynori.api.mapping.marks import CLASS
from pynori.api.models import DICTS


def has_mark(database: Connected, collection: str, marks: tuple[str, ...] | None) -> bool:
    """Return whether a document has one of some marks or, for None, has no mark."""
    documents = Collection(database, collection, DICTS)
    field = documents.fields[CLASS]
    condition = field == None if marks is None else field.is_in(marks)  # noqa: E711
    return documents.where(condition).first() is not None


def find_unread(database: Connected, collection: str, unread: UnreadName) -> str | None:
    """Return the id of a document in which a class would miss a value, if there is one."""
    documents = Collection(database, collection, DICTS)
    path = unread.missed.path
    outermost = documents.fields[path[0]]
    candidates = documents.where()
    if not unread.missed.repeats:
        candidates = candidates.where(outermost == None if len(path) == 1 else outermost != None)  # noqa: E711
    return next((document.id for document in candidates if unread.is_in(document)), None)
