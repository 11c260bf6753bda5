"""Scans a collection into a temporary index in memory, which one query then reads as it would read any other.

The feeder of an automatic index makes the entries. It gets only the documents that the query's sieve has kept
(`sieves.py`), in the order in which a new index would get them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final

from pynori_core.index import IndexStore

from pynori import limits
from pynori.indexes.definition import ARCHIVED_RULES
from pynori.indexes.feeders import make_feeder
from pynori.indexes.feeding import Feeder, FeedResult
from pynori.indexes.moment import Moment
from pynori.queries.match.sieves import sieve_for
from pynori.queries.scan_threads import run_step
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter
    from pynori_core.sieve import Sieve

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.queries.plan.planner import Plan
    from pynori.queries.values import Values

STEP_DOCUMENTS: Final = 32_768  # that are indexed between two checks of the job


class NeedsIndex(Exception):
    """The temporary index would be too large, or has an error, for which only a stored index has a list and a state."""


def scan(index: Index, plan: Plan, values: Values, database: Database, documents: DocumentSnapshot) -> Moment:
    """Return the moment of a temporary index for some documents. This blocks. Raises NeedsIndex.

    The memory of the entries is freed with the last reference to them.
    """
    collection = plan.collection
    assert collection is not None
    feeder = make_feeder(index.definition, database)
    sieve = sieve_for(plan, values, documents)
    etags, omitted_count = (None, 0) if sieve is None else _sift(sieve, documents, collection)
    store = IndexStore.create(None)
    with closing(database.snapshot(documents)) as fed_documents, store.write() as writer:
        fed_documents.index_archived(ARCHIVED_RULES.index(index.definition.archived))
        for result in _feed_in_steps(feeder, writer, fed_documents, collection, etags):
            jobs.check()
            writer.merge()
            if result.failed or writer.changed_bytes > limits.QUERY_SCAN_SIZE_BYTES_MAX:
                raise NeedsIndex
    last_etag = documents.counts()[2]
    index.declared_fields = feeder.declared_fields
    index.opening = f"scan {last_etag}"  # so that the etag of a response changes only with the documents
    return Moment(store.read(), documents, last_etag, is_stale=False, omitted_count=omitted_count)


def _sift(sieve: Sieve, documents: DocumentSnapshot, collection: str) -> tuple[memoryview, int]:
    document_count = sum(count for name, count, _, _ in documents.collections() if lower(name) == lower(collection))
    while document_count and not sieve.has_ended:
        jobs.check()
        jobs.charge(run_step(sieve.step, document_count))
        if sieve.size_bytes > limits.QUERY_SCAN_SIZE_BYTES_MAX:
            raise NeedsIndex
    return sieve.finish()


def _feed_in_steps(
    feeder: Feeder, writer: IndexWriter, documents: DocumentSnapshot, collection: str, etags: memoryview | None
) -> Iterator[FeedResult]:
    """Index the documents with these etags, or for None all of the collection."""
    feeder.start(writer)
    result = FeedResult(0, more=True)
    while etags is None and result.more:
        result = feeder.feed(writer, documents, collection, result.last_etag, STEP_DOCUMENTS)
        yield result
    while etags:
        result = feeder.feed(writer, documents, collection, 0, STEP_DOCUMENTS, etags)
        etags = etags[result.documents :]
        yield result
    yield feeder.finish(writer, documents)
