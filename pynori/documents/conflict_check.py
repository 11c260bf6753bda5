"""Refuses a read of whole collections while some of their documents are in conflict, since it would omit those."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from typing import TYPE_CHECKING, Final, Protocol

from pynori.documents.wire import ALL_COLLECTIONS
from pynori.errors import IncompleteResult
from pynori.letters import to_lower

if TYPE_CHECKING:
    from pynori.documents.database import Database

PARTIAL_RESULTS: Final = "or open the database with allow_partial=True to leave them out."


class Documents(Protocol):
    """A snapshot, which may be in another process."""

    def conflicted_collections(self) -> dict[str, str]: ...


def require_no_conflicts(documents: Documents, collections: Iterable[str] | None) -> None:
    """Raise IncompleteResult if a document of these collections, or for None of any, is in conflict."""
    conflicted = documents.conflicted_collections()
    if not conflicted:
        return
    wanted = None if collections is None else set(map(to_lower, collections))
    for collection, id in conflicted.items():
        if wanted is None or to_lower(collection) in wanted:
            raise incomplete_for_conflict(collection, id)


def require_whole_scan(database: Database, collection: str, prefix: str) -> None:
    """Raise IncompleteResult if a scan of a collection or of ALL_COLLECTIONS, or by a prefix of ids, would omit one."""
    if not database.conflict_count:
        return
    if not prefix:
        with closing(database.snapshot()) as documents:
            require_no_conflicts(documents, None if collection == ALL_COLLECTIONS else [collection])
        return
    for id in (prefix, *database.conflicted(prefix, 1)):
        if to_lower(id).startswith(to_lower(prefix)) and (versions := database.conflicts(id)):
            raise incomplete_for_conflict(versions[-1].collection, id)


def incomplete_for_conflict(collection: str, id: str) -> IncompleteResult:
    """Return the error for a read that would omit the document with this id."""
    return IncompleteResult(
        f"the result would lack the documents of '{collection}' that are in conflict, such as '{id}'. "
        f"Resolve the conflicts, {PARTIAL_RESULTS}"
    )
