"""Finds documents without an index: all of them, those of a collection, or those with given ids or a prefix.

A collection is returned in the order of the documents' last changes, and ids in alphabetical order. The collection
`@hilo`, in which id ranges are recorded, is not part of "all documents".
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from pynori.queries.match.candidates import CollectionCandidates
from pynori.queries.match.found import Found
from pynori.queries.match.rows import Row
from pynori.queries.plan.planner import Access, Page, Plan
from pynori.runtime.scheduling.jobs import checked
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StoredDocument

HILO = "@hilo"


def without_index(plan: Plan, snapshot: DocumentSnapshot, page: Page) -> Found:
    """The documents of a plan that needs no index."""
    if plan.access is Access.IDS:
        return by_ids(plan, snapshot, page)
    if plan.access is Access.PREFIX:
        return by_prefix(plan, snapshot, page)
    if plan.collection is None:
        return everything(snapshot, page)
    lowered = lower(plan.collection)
    total = next((count for name, count, _, _ in snapshot.collections() if lower(name) == lowered), 0)
    if not total:
        return Found(0, iter(()))
    scan = snapshot.of_collection(plan.collection, start=page.skip, count=page.take)
    rows = (Row(snapshot, document.id, stored=document) for document in checked(scan))
    return Found(total, rows, scan=scan, candidates=partial(CollectionCandidates, snapshot, plan.collection, total))


def everything(snapshot: DocumentSnapshot, page: Page) -> Found:
    total = sum(count for name, count, _, _ in snapshot.collections() if name.lower() != HILO)
    documents = (
        Row(snapshot, item.id)
        for item in checked(snapshot.items_since(0))
        if item.kind == "DOCUMENT" and lower(item.collection) != HILO
    )
    return Found(total, islice(documents, page.skip, page.skip + page.take))


def by_ids(plan: Plan, snapshot: DocumentSnapshot, page: Page) -> Found:
    ids = [head.id for head in map(snapshot.head, plan.ids) if head and _belongs(head, plan.collection)]
    page_ids = ids[page.skip : page.skip + page.take]
    return Found(len(ids), (Row(snapshot, id) for id in page_ids))


def by_prefix(plan: Plan, snapshot: DocumentSnapshot, page: Page) -> Found:
    total = sum(1 for document in checked(snapshot.by_prefix(plan.prefix)) if _belongs(document, plan.collection))
    documents = (
        Row(snapshot, document.id, stored=document)
        for document in checked(snapshot.by_prefix(plan.prefix))
        if _belongs(document, plan.collection)
    )
    return Found(total, islice(documents, page.skip, page.skip + page.take))


def _belongs(document: StoredDocument | None, collection: str | None) -> bool:
    if document is None:
        return False
    return collection is None or lower(document.collection) == lower(collection)
