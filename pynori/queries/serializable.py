"""Commits a transaction only if its queries still have the results that it has seen.

**Invariant:** at the point of the commit in the writer's order, every guarded query would give the transaction's
result. The transaction thus has the effect of running entirely at that point.

The writer owns the last step: it refuses the batch if a collection that the queries read has changed since some
snapshot (`writer/guards.pyx`). This module finds a snapshot at which all results hold. A query whose collection has not
changed needs nothing. Any other runs again, and its result is compared by a digest. Meanwhile the commit has precedence
(`documents/precedence.py`), so that the collections stay as they are until the writer gets the batch.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeVar

import msgspec
from pynori_core.documents import Batch, key_of
from pynori_core.writer import with_guards

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.finds import FIND_FUNCTION
from pynori.documents.guards import (
    ANY_CHANGE,
    SCRIPT_FAILS,
    Guards,
    PrecedenceRequest,
    QueryGuard,
    etags_in,
    result_digest,
    versions_digest,
)
from pynori.documents.precedence import EVERYTHING, WHOLE_DATABASE, Entry, Footprint, PrecedenceQueue, last_change
from pynori.documents.scan_plans import REPORT_FUNCTION
from pynori.errors import (
    ConcurrencyError,
    DatabaseClosed,
    InvalidArgument,
    JavaScriptError,
    PynoriError,
    with_our_errors,
)
from pynori.letters import to_lower
from pynori.queries.pipeline.held import new_moment_id
from pynori.queries.pipeline.planned import PlannedQuery
from pynori.queries.request import QueryRequest, from_body
from pynori.rql.ast import Query, SourceKind
from pynori.rql.functions import OPERATORS, REPORT_AGGREGATES, REPORT_VALUES
from pynori.rql.parser import parse

T = TypeVar("T")
AddGuards = Callable[[Batch], Batch]
ROUNDS_MAX: Final = 8  # Only a write that was on its way already, or that bypasses the queue, makes a round fail.
# A commit holds up other writes for this long at most, since a query may wait for its index. A transaction with slower
# queries wins once it has precedence for a whole attempt, because they then need not run again.
COMMIT_MS: Final = 1_000
_UNKNOWN_ETAG: Final = -1
# The functions that are known to read no other collection, in lower case.
_LOCAL_FUNCTIONS: Final = frozenset((
    "avg", "boost", "count", "endswith", "exact", "exists", "facet", "id", "key", "max", "min", "pynori.holds",
    "regex", "score", "search", "startswith", "sum", "unaccented", "vector.search",
    FIND_FUNCTION, REPORT_FUNCTION, *OPERATORS, *REPORT_AGGREGATES, *REPORT_VALUES,
))  # fmt: skip


class _Response(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]
    includes: dict[str, msgspec.Raw] = {}
    total_results: int = 0
    is_stale: bool = False


@dataclass(slots=True)
class _Read:
    """One query of a transaction, or all its documents if `guard` is None. It is known to hold at `etag`."""

    guard: QueryGuard | None
    collection_key: bytes
    etag: int


class Committer(ABC):
    """Commits the transactions of one database. A subclass says how its host waits and runs queries."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._queue = database.precedence

    @abstractmethod
    async def _wait(self, entry: Entry, wait_ms: int | None = None) -> None:
        """Wait as `PrecedenceQueue.wait` does."""

    @abstractmethod
    async def _run_query(self, body: bytes) -> tuple[bytes, int]:
        """Run a query, and return what `read_response` does."""

    @abstractmethod
    async def _compute(self, size_bytes: int, call: Callable[[], T]) -> T:
        """Make a call whose time grows with `size_bytes`."""

    @abstractmethod
    async def _finish_writes(self) -> None:
        """Return when readers see all batches that the writer has now."""

    async def commit(self, guards: Guards, batch: Batch, write: Callable[[AddGuards], Awaitable[T]]) -> T:
        """Return the result of `write`, or raise ConcurrencyError if a read of the transaction no longer holds.

        `write` may be called several times. It gets a function that makes the copy of `batch` for the writer.
        """
        size_bytes = sum(len(guard.query) for guard in guards.queries)
        reads = await self._compute(size_bytes, partial(self._reads_of, guards))
        collection_keys = {read.collection_key for read in reads}
        own_entry = self._queue.find(guards.precedence)
        entry = own_entry or self._queue.enter(
            Footprint(collection_keys), self._queue.writes_of_batch(batch), COMMIT_MS
        )
        try:
            if own_entry is None:
                await self._wait(entry)
            for _ in range(ROUNDS_MAX):
                etag = await self._find_snapshot(guards, reads)
                try:
                    return await write(partial(_add_guards, collection_keys, etag))
                except ConcurrencyError as conflict:
                    if conflict.document_id or not reads or not self._queue.has(entry):
                        raise
            raise ConcurrencyError("other writes kept changing a collection that the transaction has read")
        finally:
            self._queue.leave(entry)

    def _reads_of(self, guards: Guards) -> list[_Read]:
        reads = [_Read(guard, collection_read_by(guard.query), self._etag_in(guard.stamp)) for guard in guards.queries]
        if guards.ids:
            reads.append(_Read(None, WHOLE_DATABASE, _UNKNOWN_ETAG))
        return reads

    def _etag_in(self, stamp: str) -> int:
        """Return the etag of a stamp, if this instance has issued it."""
        etag = etags_in(stamp).get(self._database.id, _UNKNOWN_ETAG)
        return etag if etag <= self._database.last_etag else _UNKNOWN_ETAG

    async def _find_snapshot(self, guards: Guards, reads: list[_Read]) -> int:
        """Return an etag since which every read holds, for as long as its collection does not change.

        A read may be confirmed at a later etag. The writer then accepts it only if nothing has changed between the two.
        """
        last_etag, changed_etags = self._last_changes({read.collection_key for read in reads})
        for read in reads:
            if read.etag >= changed_etags[read.collection_key]:
                continue
            if read.guard is None:
                size_bytes = len(guards.ids) * limits.ID_SIZE_BYTES_MAX
                read.etag = await self._compute(size_bytes, partial(self._confirm_versions, guards))
            else:
                read.etag = await self._confirm_query(read.guard)
        return last_etag

    @with_our_errors
    def _last_changes(self, collection_keys: set[bytes]) -> tuple[int, dict[bytes, int]]:
        """Return the last etag of the database, and that of the last change of each collection."""
        with closing(self._database.snapshot()) as snapshot:
            return snapshot.counts()[2], {key: last_change(snapshot, key) for key in collection_keys}

    async def _confirm_query(self, guard: QueryGuard) -> int:
        """Run a query again. Return the etag at which it has had the guarded result, or raise ConcurrencyError."""
        last_etag = self._database.last_etag

        async def run(body: bytes) -> bytes:
            nonlocal last_etag
            response, last_etag = await self._run_query(body)
            return response

        await confirm_query(guard, run, self._compute)
        return last_etag

    @with_our_errors
    def _confirm_versions(self, guards: Guards) -> int:
        """Return an etag at which the documents have had the guarded versions, or raise ConcurrencyError."""
        with closing(self._database.snapshot()) as snapshot:
            heads = (snapshot.head(id, conflict_raises=True) for id in guards.ids)
            if versions_digest("" if head is None else head.change_vector for head in heads) != guards.versions:
                raise ConcurrencyError("a document has changed since the transaction read it")
            return snapshot.counts()[2]

    async def give_precedence(self, request: PrecedenceRequest) -> str:
        """Make the writes wait that would outdate the reads of a transaction's next attempt, and return an id."""
        id_count = len(request.read_ids) + len(request.writes)
        size_bytes = sum(map(len, request.queries)) + id_count * limits.ID_SIZE_BYTES_MAX
        reads, writes = await self._compute(size_bytes, partial(footprints_of, self._queue, request))
        entry = self._queue.enter(reads, writes, request.duration_ms, new_moment_id())
        try:
            await self._wait(entry, request.wait_ms)
            await self._finish_writes()
        except BaseException:
            self._queue.leave(entry)
            raise
        return entry.id


async def confirm_query(
    guard: QueryGuard,
    run: Callable[[bytes], Awaitable[bytes]],
    compute: Callable[[int, Callable[[], bool]], Awaitable[bool]],
) -> None:
    """Run a query again, and raise ConcurrencyError unless it has the guarded result."""
    if guard.digest == ANY_CHANGE:
        raise ConcurrencyError("documents have changed since the transaction scanned them")
    try:
        response = await run(guard.query.encode())
    except DatabaseClosed:
        raise
    except PynoriError as error:  # The next attempt meets the error itself, where it can handle it.
        if isinstance(error, JavaScriptError) and guard.digest == SCRIPT_FAILS:
            return
        raise ConcurrencyError(f"a query of the transaction fails now: {error}") from error
    if not await compute(len(response), partial(_has_result, guard, response)):
        text = request_in(guard.query.encode()).text
        raise ConcurrencyError(f"the result of a query has changed since the transaction read it: {text:.200}")


@with_our_errors
def footprints_of(queue: PrecedenceQueue, request: PrecedenceRequest) -> tuple[Footprint, Footprint]:
    """Return what an attempt is expected to read, and to write."""
    if request.reads_everything:
        return EVERYTHING, EVERYTHING
    reads = Footprint(set(map(collection_read_by, request.queries)), set(map(_key_of, request.read_ids)))
    written_keys: dict[bytes, set[bytes]] = {}
    for id, collection in request.writes.items():
        written_keys.setdefault(_key_of(collection), set()).add(_key_of(id))
    return reads, queue.writes_of(written_keys)


@with_our_errors
def _add_guards(collection_keys: set[bytes], etag: int, batch: Batch) -> Batch:
    return with_guards(batch, collection_keys, etag)


def request_in(body: bytes) -> QueryRequest:
    """Parse the body of `POST /queries`."""
    try:
        members = msgspec.json.decode(body, type=dict[str, Any])
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidArgument(f"a query must be a JSON object: {error}") from None
    return from_body(members, body)


def read_response(planned: PlannedQuery) -> tuple[bytes, int]:
    """Return the whole response of a planned query, and the last etag of the documents that it has read."""
    with closing(planned.respond(planned.open())) as response:
        return b"".join(response.pieces()), response.facts.last_etag


def _key_of(name: str) -> bytes:
    """Return the key of an id or a collection, or b"" if none can have that name."""
    return key_of(name) if 0 < len(name.encode()) <= limits.ID_SIZE_BYTES_MAX else b""


def collection_read_by(body: str) -> bytes:
    """Return the key of the only collection on which a query's result depends, or else WHOLE_DATABASE."""
    return collection_of(parse(request_in(body.encode()).text))


def collection_of(query: Query) -> bytes:
    """As `collection_read_by`, for a parsed query."""
    has_script = query.declarations or (query.select is not None and query.select.script is not None)
    has_other_calls = not _LOCAL_FUNCTIONS.issuperset(map(to_lower, query.called_names))
    if query.source.kind is not SourceKind.COLLECTION or query.loads or query.includes or has_script or has_other_calls:
        return WHOLE_DATABASE
    return _key_of(query.source.name)


def _has_result(guard: QueryGuard, text: bytes) -> bool:
    response = msgspec.json.decode(text, type=_Response)
    if response.is_stale or guard.total not in (None, response.total_results):
        return False
    return result_digest(response) == guard.digest
