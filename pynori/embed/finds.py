"""Runs a short find of an embedded database on the engine alone, without the query service and its event loop."""

from __future__ import annotations

from pynori_core.documents import DocumentSnapshot, DocumentStore, StoredDocument, key_of

from pynori.api.inline import Budget
from pynori.documents.find_runs import begin_find, parse_plan
from pynori.errors import InvalidQuery


def find_briefly(
    store: DocumentStore, collection: str, plan_json: bytes, skip: int, budget: Budget | None
) -> tuple[list[StoredDocument], int] | None:
    """Implement `Backend.find_directly`. Raises the engine's errors.

    The query service gets a find that takes more than one step, one that wants an index built or its use recorded, and
    one that a conflict may concern. It also words the error for a malformed one.
    """
    if store.conflict_counts()[0]:
        return None
    snapshot = DocumentSnapshot(store)
    try:
        try:
            find = begin_find(snapshot, key_of(collection), parse_plan(plan_json))
        except InvalidQuery, ValueError:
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
