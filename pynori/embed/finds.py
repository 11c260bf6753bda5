"""Runs a short find of an embedded database on the engine alone, without the query service and its event loop."""

from __future__ import annotations

from pynori_core.base import EngineError
from pynori_core.documents import DocumentSnapshot, DocumentStore, StoredDocument, key_of
from pynori_core.encoding import Document
from pynori_core.values import Find

from pynori.api.inline import Budget


def find_briefly(
    store: DocumentStore, collection: str, plan_json: bytes, skip: int, budget: Budget | None
) -> tuple[list[StoredDocument], int] | None:
    """Implement `Backend.find_directly`. Raises the engine's errors.

    The query service gets a find that takes more than one step, one that wants an index built or its use recorded, and
    one that a conflict may concern. It also words the error for a malformed one.
    """
    if store.conflict_counts()[0]:
        return None
    try:
        collection_key = key_of(collection)
        plan = Document.from_json(plan_json)
    except EngineError, ValueError:
        return None
    snapshot = DocumentSnapshot(store)
    try:
        try:
            find = Find(snapshot, collection_key, plan)
        except ValueError:
            return None
        if find.wanted_columns or find.idle_number or find.step():
            return None
        if budget is not None:
            budget.charge_documents(max(0, find.row_count - skip), 0)
        documents = find.documents(skip)
    finally:
        snapshot.close()
    if budget is not None:
        budget.charge_documents(0, sum(len(document.json) for document in documents))
    return documents, find.total
