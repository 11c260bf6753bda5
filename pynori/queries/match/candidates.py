"""Supplies the matches of a query to its `filter` clause, in order and in batches. They are the filter's *candidates*.

The engine tests the entries of an index and the documents of a collection where they are stored, so that only a match
that passes becomes a Python object (a `Row`). The others are only counted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Protocol

from pynori.queries.match.rows import Row

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.plans import DocumentFilter

    from pynori.queries.match.entries import Ids
    from pynori.queries.match.view import IndexView

Outcome = Row | int  # a match that has passed, or the number of consecutive matches that have not


class Condition(Protocol):
    """What a filter tests: either stored documents, through `native`, or rows."""

    native: DocumentFilter

    def holds(self, row: Row) -> bool: ...


class Candidates(Protocol):
    """The matches that have not been tested yet."""

    def skip(self, count: int) -> None:
        """Pass over the first matches. This can be called once, before any test."""

    def test(self, condition: Condition, count: int) -> list[Outcome]:
        """Test the next matches, and return nothing if there are none. A document that is gone does not pass."""


class RowCandidates:
    """Matches that have rows anyway, such as the documents of some ids."""

    def __init__(self, rows: Iterator[Row]) -> None:
        self._rows = rows

    def skip(self, count: int) -> None:
        deque(islice(self._rows, count), maxlen=0)

    def test(self, condition: Condition, count: int) -> list[Outcome]:
        outcomes: list[Outcome] = []
        for row in islice(self._rows, count):
            is_there = row.is_group or row.stored is not None
            outcomes.append(row if is_there and condition.holds(row) else 1)
        return outcomes


class EntryCandidates:
    """The entries of an index. `rows_of` returns the rows of some of them."""

    def __init__(
        self, view: IndexView, documents: DocumentSnapshot, ids: Ids, rows_of: Callable[[Ids], Iterator[Row]]
    ) -> None:
        self._view = view
        self._documents = documents
        self._ids = ids
        self._rows_of = rows_of
        self._position = 0

    def skip(self, count: int) -> None:
        self._position = min(count, len(self._ids))

    def test(self, condition: Condition, count: int) -> list[Outcome]:
        ids = self._ids[self._position : self._position + count]
        self._position += len(ids)
        positions, passed = condition.native.test_entries(self._view.snapshot, self._documents, ids, self._view.reduced)
        return _outcomes(positions, self._rows_of(passed), len(ids))


class CollectionCandidates:
    """All documents of a collection."""

    def __init__(self, snapshot: DocumentSnapshot, collection: str, document_count: int) -> None:
        self._snapshot = snapshot
        self._collection = collection
        self._document_count = document_count
        self._scan = snapshot.of_collection(collection, start=0, count=document_count)

    def skip(self, count: int) -> None:
        if count:
            start = min(count, self._document_count)
            self._scan = self._snapshot.of_collection(self._collection, start=start, count=self._document_count)

    def test(self, condition: Condition, count: int) -> list[Outcome]:
        positions, documents, tested_count = condition.native.test_scan(self._scan, count)
        rows = (Row(self._snapshot, document.id, stored=document) for document in documents)
        return _outcomes(positions, rows, tested_count)


def passed_rows(outcomes: Iterable[Outcome]) -> list[Row]:
    """Return the rows among some outcomes."""
    return [outcome for outcome in outcomes if isinstance(outcome, Row)]


def _outcomes(positions: list[int], rows: Iterable[Row], tested_count: int) -> list[Outcome]:
    """Return the rows that have passed at some positions, with the sizes of the gaps around them."""
    outcomes: list[Outcome] = []
    next_position = 0
    for position, row in zip(positions, rows, strict=True):
        if position > next_position:
            outcomes.append(position - next_position)
        outcomes.append(row)
        next_position = position + 1
    if tested_count > next_position:
        outcomes.append(tested_count - next_position)
    return outcomes
