"""Holds a moment open, so that several queries of one client read the same documents.

The client names the queries that it knows of. Their indexes are all brought up to one snapshot of the documents, and
the client gets an id. Any query that one of those indexes serves, or that needs none or scans, can then run at that
moment, one at a time. Any other is refused with PreconditionFailed, as is one whose moment has gone. The client
then begins again with a new moment (`api/querying/one_moment.py`), so no result depends on how long a moment is held.

A read of several shards *leases* its moments instead: it releases them for certain, and its client never learns their
id. An instance that lacks such a moment raises DatabaseClosed. The caller then tries the shard's other members, and
if none has it, starts the whole read again (`sharding/shards.py`).
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec

from pynori import limits
from pynori.documents.guards import GUARDABLE
from pynori.errors import DatabaseClosed, IndexIsStale, PreconditionFailed, RequestTimeout
from pynori.indexes.targets import give_up
from pynori.queries.pipeline.planned import PlannedQuery, find_shape
from pynori.queries.pipeline.stages import NO_OVERRIDES, Overrides
from pynori.runtime.system.rand import SystemRand

if TYPE_CHECKING:
    from concurrent.futures import Future

    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.moment import Moment
    from pynori.queries.context import QueryContext
    from pynori.queries.pipeline.cache import Pipelines
    from pynori.queries.request import QueryRequest

SWEEP_MS: Final = 1_000  # between two looks for moments that their clients have abandoned
NO_INDEX: Final = "the snapshot has no index that serves this query"
ID_SIZE_BYTES: Final = 16
_LEASED: Final = "leased-"  # how the id of a leased moment begins
LISTED_STAMPS_MAX: Final = 32  # More are sent as one digest, since a proxy may allow only 4 KB for all header fields.


def stamp_of(database: Database, last_etag: int) -> str:
    """Return a string that is equal for two queries only if they have read the same documents."""
    return f"{database.id}{GUARDABLE}{last_etag}"


def joint_stamp(stamps: Sequence[str]) -> str:
    """Return the stamp of a query over some shards. It is empty if that of a shard is."""
    if not all(stamps):
        return ""
    listed = " ".join(stamps)
    if len(stamps) <= LISTED_STAMPS_MAX:
        return listed
    return sha256(listed.encode()).hexdigest()


def new_moment_id(is_leased: bool = False) -> str:
    return (_LEASED if is_leased else "") + SystemRand().random_bytes(ID_SIZE_BYTES).hex()


def is_leased_id(id: str) -> bool:
    return id.startswith(_LEASED)


class HeldMoment(msgspec.Struct):
    """A snapshot of the documents, with the entries that some indexes have for exactly these documents."""

    documents: DocumentSnapshot
    moments: dict[Index, Moment]
    used_ms: float
    is_in_use: bool = False  # by a query, which closes the moment if it is released meanwhile
    is_leased: bool = False  # Its holder releases it for certain, so it may be idle for long.

    def is_obsolete(self, oldest_ms: float) -> bool:
        """Whether it has been idle since before `oldest_ms`, or keeps the files of an index from being closed."""
        is_idle = not (self.is_in_use or self.is_leased) and self.used_ms < oldest_ms
        return is_idle or any(map(_is_gone, self.moments))

    def close(self) -> None:
        for moment in self.moments.values():
            moment.close()
        self.documents.close()


class HeldMoments:
    """The held moments of one database. It must be created on the database's event loop."""

    def __init__(self, pipelines: Pipelines) -> None:
        self._pipelines = pipelines
        self._clock = pipelines.clock
        self._loop = asyncio.get_running_loop()
        self._sweep_timer: asyncio.TimerHandle | None = None  # belongs to the loop
        self._lock = threading.Lock()  # guards all that follows, and the fields of the moments
        self._moments: dict[str, HeldMoment] = {}
        self._is_closed = False

    # ---- on the event loop

    async def hold(
        self, requests: Sequence[QueryRequest], id: str = "", on_snapshot: Callable[[], None] | None = None
    ) -> str:
        """Open a moment with the indexes of some queries, not older than this call, and return its id.

        A shard is given the `id` that it shares with the others. It learns from `on_snapshot` that the documents are
        chosen, before the indexes have reached them. Raises RequestTimeout if an index is still stale at the end of the
        wait, and PreconditionFailed if another attempt may succeed.
        """
        wait_ms = max((request.wait_ms or limits.QUERY_WAIT_MS_DEFAULT for request in requests), default=0)
        end_ms = self._clock.monotonic_ms() + min(wait_ms, limits.INDEX_WAIT_MS_MAX)
        indexes = []
        for request in requests:
            source = PlannedQuery(self._pipelines, await find_shape(self._pipelines, request), request).source
            if source is not None and (index := await source.find()) is not None:
                indexes.append(index)
        indexes = list({index.latest: None for index in indexes})
        if is_leased_id(id) and all(request.wait_ms is None for request in requests):
            _refuse_stopped(indexes)
        try:
            async with asyncio.timeout((end_ms - self._clock.monotonic_ms()) / 1_000 if indexes else None):
                moment = await self._open(indexes, on_snapshot)
                moment.is_leased = is_leased_id(id)
                return self._keep(moment, id or new_moment_id())
        except TimeoutError:
            raise _still_stale(max(indexes, key=lambda index: index.latest.is_stale())) from None

    async def _open(self, indexes: list[Index], on_snapshot: Callable[[], None] | None) -> HeldMoment:
        """Bring each index up to the present documents. Later writes add no work to that."""
        host = self._pipelines.index_host
        for index in indexes:
            if not index.may_run:
                await index.wait_non_stale(None, math.inf)
        if len(host.waiting) >= limits.AWAITED_SNAPSHOTS_MAX or any(index.indexer is None for index in indexes):
            raise PreconditionFailed("the indexes cannot be brought up to a snapshot at present")
        is_exact = len(indexes) > 1 or on_snapshot is not None
        held = HeldMoment(host.database.snapshot(), {}, 0)
        catching_up: dict[Index, Future[Moment | None]] = {}
        task = asyncio.current_task()
        host.waiting.add(task)
        try:
            for index in indexes:
                catching_up[index] = index.catch_up_with(host.database.snapshot(held.documents), is_exact)
            if on_snapshot is not None:
                on_snapshot()
            for index, reached in catching_up.items():
                if (moment := await asyncio.wrap_future(reached)) is not None:
                    held.moments[index] = moment
                    held.documents.close()
                    held.documents = host.database.snapshot(moment.documents)  # a single index may have later ones
                if moment is None or _is_gone(index):
                    raise PreconditionFailed(f"the index '{index.name}' could not be brought up to the snapshot")
                index.was_current = index.was_current or index.is_auto
        except BaseException:
            held.close()
            for reached in catching_up.values():
                give_up(reached)
            raise
        finally:
            host.waiting.discard(task)
        held.used_ms = self._clock.monotonic_ms()
        return held

    def _keep(self, moment: HeldMoment, id: str) -> str:
        """Give a moment its id, or close it and raise if it cannot be held.

        Leased moments are counted apart, so that those which clients have abandoned stop no ordinary read.
        """
        with self._lock:
            is_closed = self._is_closed
            count = sum(other.is_leased == moment.is_leased for other in self._moments.values())
            is_kept = not is_closed and count < limits.QUERY_SNAPSHOTS_MAX
            if is_kept:
                self._moments[id] = moment
        if is_kept:
            self._schedule_sweep()
            return id
        moment.close()
        if is_closed:
            raise DatabaseClosed(f"the database '{self._pipelines.database.name}' is closed")
        raise PreconditionFailed(f"the database holds {limits.QUERY_SNAPSHOTS_MAX} snapshots (QUERY_SNAPSHOTS_MAX)")

    async def plan(self, id: str, request: QueryRequest) -> PlannedQuery:
        """Plan a query that reads a held moment. Raises InvalidQuery, and PreconditionFailed if it cannot read it."""
        request = replace(request, moment_id="")  # Its shape and its etag are the same at every moment.
        query = _HeldQuery(self._pipelines, await find_shape(self._pipelines, request), request)
        query.moments = self
        query.moment_id = id
        with self._lock:
            indexes = list(self._find(id).moments)
        if query.source is not None and not (query.source.choose_among(indexes) or query.source.choose_scan()):
            raise PreconditionFailed(NO_INDEX)
        return query

    def _schedule_sweep(self) -> None:
        with self._lock:
            has_moments = bool(self._moments)
        if has_moments and self._sweep_timer is None:
            self._sweep_timer = self._loop.call_later(SWEEP_MS / 1_000, self._sweep)

    def _sweep(self) -> None:
        self._sweep_timer = None
        oldest_ms = self._clock.monotonic_ms() - limits.QUERY_SNAPSHOT_IDLE_MS_MAX
        with self._lock:
            ids = [id for id, moment in self._moments.items() if moment.is_obsolete(oldest_ms)]
        for id in ids:
            self.release(id)
        self._schedule_sweep()

    def close(self) -> None:
        """Release all moments and refuse new ones. This comes before the indexes and the documents are closed."""
        with self._lock:
            self._is_closed = True
            ids = list(self._moments)
        for id in ids:
            self.release(id)
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()

    # ---- in any thread

    def take(self, id: str) -> HeldMoment:
        """Return a moment for the use of one query, which must give it back. Raises PreconditionFailed."""
        with self._lock:
            moment = self._find(id)
            if moment.is_in_use:
                raise PreconditionFailed("another query is reading the snapshot")
            moment.is_in_use = True
        return moment

    def copy_documents(self, id: str) -> DocumentSnapshot:
        """Return the documents of a moment as a snapshot that the caller closes. Raises PreconditionFailed."""
        with self._lock:
            return self._pipelines.database.snapshot(self._find(id).documents)

    def give_back(self, id: str, moment: HeldMoment) -> None:
        with self._lock:
            moment.is_in_use = False
            moment.used_ms = self._clock.monotonic_ms()
            is_released = id not in self._moments
        if is_released:
            moment.close()

    def release(self, id: str) -> None:
        """Close a moment, at once or when its query has ended. An unknown id is ignored."""
        with self._lock:
            moment = self._moments.pop(id, None)
            if moment is None or moment.is_in_use:
                return
        moment.close()

    def _find(self, id: str) -> HeldMoment:
        moment = self._moments.get(id)
        if moment is None and is_leased_id(id):
            raise DatabaseClosed("it does not hold the snapshot with which the read began")
        if moment is None:
            raise PreconditionFailed("the snapshot is not held by this node, or has been released")
        return moment


class _HeldQuery(PlannedQuery):
    """A query that borrows the snapshots of a held moment instead of opening its own."""

    moments: HeldMoments
    moment_id: str
    _held: HeldMoment

    def open(self, overrides: Overrides = NO_OVERRIDES) -> QueryContext:
        held = self._held = self.moments.take(self.moment_id)
        try:
            if overrides.reads_other_shards:
                self._pipelines.database.widen(held.documents, self.moment_id)
            moment = self._moment_in(held)
            context = self._context(held.documents, moment, overrides)
        except BaseException:
            self.moments.give_back(self.moment_id, held)
            self._end_listing()
            raise
        context.owns_snapshots = False
        return self._begin_job(context, moment)

    def _moment_in(self, held: HeldMoment) -> Moment | None:
        if self.source is None:
            return None
        if not self.source.scans:
            return held.moments[self.source.found]
        with self._scanning():
            moment = self.source.scan(held.documents)
        if moment is None:
            raise PreconditionFailed(NO_INDEX)
        return moment

    def _end(self, context: QueryContext) -> None:
        self.moments.give_back(self.moment_id, self._held)
        super()._end(context)


def _is_gone(index: Index) -> bool:
    return index.is_deleted or index.is_reopening or index.successor is not None


def _refuse_stopped(indexes: Sequence[Index]) -> None:
    """Raise IndexIsStale for an index that cannot catch up, so that a query which has not asked to wait does not."""
    for index in indexes:
        if not index.may_run and index.is_stale():
            raise IndexIsStale(f"the index '{index.name}' is stale, and paused or disabled. Start or enable it.")


def _still_stale(index: Index) -> RequestTimeout:
    return RequestTimeout(f"the index '{index.name}' is still stale after the timeout. Retry, or wait longer.")
