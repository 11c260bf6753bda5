"""Refuses a query whose result would lack documents, for a request that requires all of them.

RavenDB leaves out documents that are in conflict, and those that a static index has failed to index. Its clients get
the same here. Pynori's own clients require all documents, unless their user has asked for partial results.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori.documents.conflict_check import PARTIAL_RESULTS, require_no_conflicts
from pynori.errors import IncompleteResult, OperationFailed
from pynori.indexes.progress import IndexProgress
from pynori.queries.plan.planner import Access
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.indexes.index import Index
    from pynori.indexes.moment import Moment
    from pynori.queries.plan.planner import Plan


def require_all(plan: Plan, index: Index | None, documents: DocumentSnapshot, moment: Moment | None) -> None:
    """Raise IncompleteResult if an open query does not see all documents of the collections that it reads."""
    if plan.access is Access.INDEX and index is not None:
        require_no_conflicts(documents, index.collections)
    else:
        require_no_conflicts(documents, None if plan.collection is None else [plan.collection])
    if index is not None and (failure := describe_failed_replacement(index)):
        raise OperationFailed(failure)
    if index is not None and moment is not None and (gap := describe_gap(index, moment)):
        raise IncompleteResult(f"{gap}, {PARTIAL_RESULTS}")


def describe_failed_replacement(index: Index) -> str:
    """Return why an index keeps an earlier definition than the one that was asked for, or "" if it does not."""
    replacement = None if index.replacement is None else index.replacement.latest
    if replacement is None or replacement.failure is None or replacement.is_reopening or index.is_auto:
        return ""
    return (
        f"the new definition of the index '{index.name}' has failed: {replacement.failure}. "
        f"Correct it, or delete the index '{replacement.name}' to go back to the old one."
    )


def describe_gap(index: Index, moment: Moment) -> str:
    """Return what a static index lacks at a moment and how to correct that, or "" if it lacks nothing."""
    if index.is_auto or not (moment.is_stale or index.progress.map_errors or index.progress.reduce_errors):
        return ""
    progress = IndexProgress.read(moment.entries)
    if progress.has_unaccounted_errors:
        return (
            f"the index '{index.name}' has had errors, and may lack documents or groups. "
            "Correct what its errors name and reset the index"
        )
    if not progress.missing:
        return ""
    id = next(iter(progress.missing))
    reason = next((error.error for error in reversed(index.errors) if lower(error.document) == id), "its map failed")
    return (
        f"the index '{index.name}' lacks {len(progress.missing)} of its documents, such as '{id}' ({reason}). "
        "Correct them or the index"
    )
