"""Scans a collection into a temporary index in memory, which one query then reads as it would read any other.

The feeder of an automatic index makes the entries. It gets only the documents that the query's sieve has kept
(`sieves.py`), in the order in which a new index would get them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final, NoReturn

from pynori_core.index import IndexStore

from pynori import limits
from pynori.errors import IncompleteResult
from pynori.indexes.definition import ARCHIVED_RULES
from pynori.indexes.feeders import make_feeder
from pynori.indexes.feeding import Feeder, FeedResult, collections_to_read
from pynori.indexes.moment import Moment
from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.sieves import sieve_for
from pynori.queries.match.ties import cuts_tie
from pynori.queries.scan_threads import run_step
from pynori.runtime.scheduling import jobs
from pynori.runtime.threadsafe.weak_set import SharedWeakSet
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter
    from pynori_core.sieve import Sieve

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.queries.match.view import IndexView
    from pynori.queries.plan.planner import Plan
    from pynori.queries.values import Values

STEP_DOCUMENTS: Final = 32_768  # at most, that are indexed between two checks of the job and of the memory
STEP_DOCUMENTS_MIN: Final = 64


class NeedsIndex(Exception):
    """The temporary index would be too large, or cannot order a tie."""


class _Budget:
    """One scan's part of the memory that the running scans of the process share."""

    def __init__(self, own_bytes_max: int | None) -> None:
        self._own_bytes_max = own_bytes_max or limits.QUERY_SCAN_SIZE_BYTES_MAX
        self._size_bytes = 0
        _budgets.add(self)

    def use(self, size_bytes: int) -> None:
        """Note the present size of the scan. Raises NeedsIndex."""
        self._size_bytes = size_bytes
        if self._free_bytes() < 0:
            raise NeedsIndex

    def step_after(self, fed_count: int) -> int:
        """Return how many documents to index next. Steps at most double the index, since sizes may vary."""
        fitting_count = fed_count * self._free_bytes() // max(self._size_bytes, 1)
        return min(max(min(fed_count, fitting_count), STEP_DOCUMENTS_MIN), STEP_DOCUMENTS)

    def close(self) -> None:
        _budgets.discard(self)

    def _free_bytes(self) -> int:
        used_bytes = sum(budget._size_bytes for budget in _budgets.members())
        return min(limits.QUERY_SCAN_SIZE_BYTES_MAX - used_bytes, self._own_bytes_max - self._size_bytes)


_budgets: Final[SharedWeakSet[_Budget]] = SharedWeakSet()


def scan(
    index: Index, plan: Plan, values: Values, database: Database, documents: DocumentSnapshot, sifts: bool
) -> Moment:
    """Return the moment of a temporary index for some documents. This blocks. Raises NeedsIndex or IncompleteResult.

    Unless it `sifts`, it indexes all documents. The entries are freed with the last reference to them.
    """
    feeder = make_feeder(index.definition, database)
    sieve = sieve_for(plan, values, documents) if sifts else None
    store = IndexStore.create(None)
    with closing(_Budget(database.query_memory.size_bytes_max or index.settings.changed_bytes_max)) as budget:
        collections = collections_to_read(feeder, documents)
        etags, omitted_count = (None, 0) if sieve is None else _sift(sieve, documents, collections[0], budget)
        with closing(database.snapshot(documents)) as fed_documents, store.write() as writer:
            fed_documents.index_archived(ARCHIVED_RULES.index(index.definition.archived))
            for result in _feed_in_steps(feeder, writer, fed_documents, collections, etags, budget):
                jobs.check()
                if result.failed > result.partly_failed:
                    raise _incomplete(result)
                writer.merge()
                budget.use(writer.changed_bytes)
    last_etag = documents.counts()[2]
    index.declared_fields = feeder.declared_fields
    index.opening = f"scan {last_etag}"  # so that the etag of a response changes only with the documents
    return Moment(store.read(), documents, last_etag, is_stale=False, omitted_count=omitted_count)


def _incomplete(result: FeedResult) -> IncompleteResult:
    document, _, message = result.errors[-1]
    subject = f"the document '{document}'" if document else "a group"
    return IncompleteResult(f"the query cannot take {subject} into account: {message}")


def require_stable_page(plan: Plan, view: IndexView, documents: DocumentSnapshot, values: Values) -> None:
    """Raise NeedsIndex unless a page of a temporary index has the results that any stored one would give it."""

    def refuse_script(*arguments: object) -> NoReturn:
        raise NeedsIndex  # A pattern or a custom sorter is too slow to run twice.

    if cuts_tie(IndexedQuery(plan, view, documents, values, refuse_script, once=True, sort=refuse_script)):
        raise NeedsIndex


def _sift(sieve: Sieve, documents: DocumentSnapshot, collection: str, budget: _Budget) -> tuple[memoryview, int]:
    document_count = sum(count for name, count, _, _ in documents.collections() if lower(name) == lower(collection))
    while document_count and not sieve.has_ended:
        jobs.check()
        jobs.charge(run_step(sieve.step, document_count))
        budget.use(sieve.size_bytes)
    return sieve.finish()


def _feed_in_steps(
    feeder: Feeder,
    writer: IndexWriter,
    documents: DocumentSnapshot,
    collections: list[str],
    etags: memoryview | None,
    budget: _Budget,
) -> Iterator[FeedResult]:
    """Index the documents of the only collection that have these etags, or for None all of the collections."""
    feeder.start(writer)
    fed_count = 0
    for collection in collections:
        result = FeedResult(0, more=etags is None)
        while result.more:
            result = feeder.feed(writer, documents, collection, result.last_etag, budget.step_after(fed_count))
            fed_count += result.documents
            yield result
    while etags:
        result = feeder.feed(writer, documents, collections[0], 0, budget.step_after(fed_count), etags)
        fed_count += result.documents
        etags = etags[result.documents :]
        yield result
    yield feeder.finish(writer, documents)
