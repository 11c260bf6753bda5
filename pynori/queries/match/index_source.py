"""Finds or creates the index for a query, waits for it if necessary, and opens the moment that the query reads.

A query waits if it asks to, or if its automatic index has never been up to date. It then gets a moment that is not
stale, and not older than the query. Any other query takes the index as it is, and so does one whose wait has timed out.
Every query waits while the files of its index are being reopened.

A query that cannot get its moment at once opens the documents, and waits without a thread until the index's worker has
reached them (`indexes/indexer.py`). It keeps that moment until it runs.

A query that *scans first*, and that no index serves, gets a temporary one (`scans.py`) until its shape recurs.
Any query for an automatic index *scans instead* if that index is unfit or cannot be made. It gets an error only if the
scan fails too, or needs too much memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, ExitStack, closing, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from pynori.errors import DatabaseClosed, IndexDoesNotExist, OperationCanceled, OperationFailed
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.indexes import NO_ROOM
from pynori.indexes.targets import give_up
from pynori.limits import AWAITED_SNAPSHOTS_MAX, INDEX_WAIT_MS_MAX, QUERY_WAIT_MS_DEFAULT
from pynori.queries.match.open_index import OpenIndex
from pynori.queries.match.ties import may_cut_tie
from pynori.queries.plan.planner import Access, Plan, can_scan
from pynori.queries.threads import leave_the_loop

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.indexes.moment import Moment
    from pynori.queries.plan.recurrence import Recurrence
    from pynori.queries.request import QueryRequest
    from pynori.queries.values import Values
    from pynori.runtime.scheduling.loop_thread import OnLoop
    from pynori.runtime.threadsafe.weak_set import SharedWeakSet
    from pynori.runtime.time.clock import Clock

FULL_RETRY_S: Final = 0.02  # how often the first query in an index's queue looks for room

# Takes the name of an index, and shows a query among the running ones while it waits for that.
Listing = Callable[[str], AbstractAsyncContextManager[object]]


class _Unfit(Exception):
    """The automatic index of a query has failed, is stopped, or cannot be made."""


class IndexHost(NamedTuple):
    """What a query needs of its database to get an index."""

    indexes: Indexes
    database: Database
    clock: Clock
    block_on: OnLoop
    # The queries that have a snapshot and have not begun to run. Each leaves when it gives that snapshot up or uses it.
    waiting: SharedWeakSet[object]
    recurrence: Recurrence

    def has_room_for(self, index: Index) -> bool:
        """Return whether a query may join `waiting`. One of each index always may, so a slow index blocks no other."""
        if len(self.waiting) < AWAITED_SNAPSHOTS_MAX:
            return True
        return not any(isinstance(query, IndexSource) and query.index is index for query in self.waiting.members())

    async def index_for(self, need: AutoIndexDefinition, options: QueryRequest) -> Index:
        """Return the automatic index for a query, which is created if there is none."""
        if not options.widens_index and self.indexes.covering(need) is None:
            need = self.recurrence.widest_like(need)
        return await self.indexes.for_need(need, options.widens_index)


def needs_stable_ties(plan: Plan, options: QueryRequest) -> bool:
    """Return whether a query that could scan has a page for which matches that tie must keep their order."""
    return options.has_stable_pages and can_scan(plan) and may_cut_tie(plan)


def moment_at_once(index: Index, waits: bool, lock_wait_s: float = 0) -> Moment | None:
    """Return the moment for a query, or None if getting it would block, or if the index has been replaced."""
    moment = None
    if waits and index.indexer is not None and not index.is_known_current:
        moment = index.indexer.catch_up_briefly(lock_wait_s)
    if moment is None:
        moment = index.moment()
    if index.successor is None and not (waits and moment.is_stale):
        return moment
    moment.close()
    return None


class IndexSource:
    """The index of one request, and its wait for that index."""

    __slots__ = (
        "__weakref__",
        "_has_waited",
        "_host",
        "_may_scan_instead",
        "_options",
        "_plan",
        "_values",
        "_wait_ms",
        "awaited",
        "index",
        "scans",
        "scans_instead",
    )

    def __init__(self, host: IndexHost, plan: Plan, options: QueryRequest, values: Values) -> None:
        self._host = host
        self._plan = plan
        self._options = options
        self._values = values
        self._wait_ms: float | None = options.wait_ms  # what is left; None: it does not wait, or not any longer
        self._has_waited = False
        self.index: Index | None = None  # after `open`, the one that was opened
        self.awaited: Moment | None = None  # of that index, from the end of a wait until `open` takes it
        self.scans = False  # that index is a temporary one
        self.scans_instead = False  # of reading a stored index, which the query would have preferred
        # A scan that embeds text would send all of it to the model, at the user's cost.
        self._may_scan_instead = plan.requirements is not None and not plan.requirements.may_embed

    @property
    def found(self) -> Index:
        assert self.index is not None, "the index has been found"
        return self.index

    @property
    def map_counts(self) -> tuple[int, int]:
        """How many documents the index has tried to index, and how many of them have failed."""
        if self.found.is_auto:  # It lacks no document, or else it would not serve.
            return 0, 0
        progress = self.found.latest.progress
        return progress.map_attempts, progress.map_errors

    @property
    def would_scan(self) -> bool:
        """Whether the query is to scan if it is asked now."""
        return self._prefers_scan() or self._lacks_fit_index()

    def _lacks_fit_index(self) -> bool:
        """Return whether no automatic index can serve the query now, and none is about to."""
        needed = self._plan.requirements
        if needed is None or not self._may_scan_instead:
            return False
        indexes = self._host.indexes
        index = indexes.covering(needed) or indexes.stopped_covering(needed)
        return not indexes.may_build(needed) if index is None else self._would_wait_in_vain(index)

    def _would_wait_in_vain(self, index: Index) -> bool:
        """Return whether one of Pynori's clients would wait for a stopped index. RavenDB's get a stale result."""
        return (
            self._options.requires_all and self._options.wait_ms is not None and not index.may_run and index.is_stale()
        )

    def _require_fit(self, index: Index) -> None:
        """Raise _Unfit if the query should scan instead of reading or awaiting its automatic index."""
        if self._may_scan_instead and (index.is_unfit or self._would_wait_in_vain(index)):
            raise _Unfit

    def _prefers_scan(self) -> bool:
        host = self._host
        plan = self._plan
        if not (self._options.scans_first and can_scan(plan)) or self._options.debug == "entries":
            return False
        if host.database.query_memory.size_bytes_max:  # a temporary index would take what the query may need
            return False
        if host.database.options.buckets is not None and needs_stable_ties(plan, self._options):
            return False  # A shard cannot tell where the merged page ends.
        assert plan.requirements is not None
        return not (host.indexes.all_covering(plan.requirements) or host.recurrence.recurs(plan))

    def choose_scan(self) -> bool:
        """Decide whether the query scans, and return that. A request counts once, and an explanation not at all."""
        if self.scans:
            return True
        if self.index is None and self._prefers_scan():
            self._begin_scan()
            if self._options.debug != "explain":
                self._host.recurrence.note_scan(self._plan)
        elif self._lacks_fit_index():
            self._begin_scan(is_instead=True)
        return self.scans

    def _begin_scan(self, is_instead: bool = False) -> None:
        plan = self._plan
        assert plan.requirements is not None
        self.close()
        self.index = self._host.indexes.make_temporary(plan.requirements, f"collection/{plan.requirements.collection}")
        self.scans = True
        self.scans_instead = is_instead

    def scan(self, documents: DocumentSnapshot) -> Moment | None:
        """Return the moment of a scan, or None if the query needs a stored index after all. This blocks."""
        leave_the_loop()
        from pynori.queries.match.scans import NeedsIndex, require_stable_page, scan  # RavenDB's clients never need it

        try:
            sifts = can_scan(self._plan) and self._options.debug != "entries"
            moment = scan(self.found, self._plan, self._values, self._host.database, documents, sifts)
            if needs_stable_ties(self._plan, self._options) and not self.scans_instead:
                require_stable_page(self._plan, OpenIndex(self.found).view(moment.entries), documents, self._values)
            return moment
        except NeedsIndex:
            self._host.recurrence.note_failure(self._plan)
            self._may_scan_instead = self._may_scan_instead and not self.scans_instead
            self.scans = self.scans_instead = False
            return None

    async def _find_usable(self) -> Index:
        """Find the index, or create an automatic one. Raises IndexDoesNotExist, or OperationFailed if it has failed."""
        try:
            index = self.index = await self._find()
        except NO_ROOM:
            if self._may_scan_instead:
                raise _Unfit from None
            raise
        self._require_fit(index)
        if not index.is_reopening:
            index.check_usable()
        index.note_query()
        if needs_stable_ties(self._plan, self._options):
            self._host.indexes.note_page(index)
        return index

    async def wait(self, listing: Listing = nullcontext) -> None:
        """Find the index, and wait for its worker. An automatic index is created if needed, also a second time.

        Raises: IndexDoesNotExist; OperationFailed if the index has failed, or if the wait is over while its embedding
        model keeps failing or its files are not reopened; OperationCanceled if the listed query is killed.
        """
        if self.choose_scan():
            return
        try:
            await self._wait_for_index(listing)
        except _Unfit:
            self._begin_scan(is_instead=True)

    async def find(self) -> Index | None:
        """Return the stored index that the query reads, or None if it scans. Raises as `wait` does.

        This waits only for an index that is being reopened or built for the first time, and may yet turn out unfit.
        """
        if self.would_scan:
            return None
        try:
            index = await self._find_usable()
            if index.is_reopening or (index.is_auto and not index.was_current):
                await self._wait_for_index(nullcontext)
        except _Unfit:
            return None
        finally:
            self.close()
        return self.found

    async def _wait_for_index(self, listing: Listing) -> None:
        while True:
            index = await self._find_usable()
            is_new = index.is_auto and not index.was_current and not self._has_waited
            if self._wait_ms is None and is_new:
                self._wait_ms = QUERY_WAIT_MS_DEFAULT
            if self._wait_ms is None and not index.is_reopening:
                return
            if self._wait_ms is None:
                await self._wait_for_files(index, listing)
                continue
            self._has_waited = True
            began_ms = self._host.clock.monotonic_ms()
            is_over = await self._wait_for(index, self._wait_ms, listing)
            if self._wait_ms is not None:  # only waiting counts, since the query may have to wait again much later
                self._wait_ms = max(0.0, self._wait_ms - (self._host.clock.monotonic_ms() - began_ms))
            if is_over:
                return

    def choose_among(self, held: list[Index]) -> bool:
        """Take the first of these indexes that serves the query, instead of waiting. Return False if none does."""
        indexes = self._host.indexes
        needed = self._plan.requirements
        if self._plan.access is Access.INDEX:
            serving = [indexes.find(self._plan.index_name)]
        else:
            assert needed is not None, "only a query for an automatic index comes here"
            serving = indexes.all_covering(needed)
        self.index = next((index for index in held if index in serving), None)
        return self.index is not None

    async def _find(self) -> Index:
        indexes = self._host.indexes
        needed = self._plan.requirements
        if self._plan.access is Access.INDEX:
            return indexes.find(self._plan.index_name)
        assert needed is not None, "only a query for an automatic index comes here"
        if not (self._options.creates_index or indexes.covering(needed) or indexes.unfit_covering(needed)):
            raise IndexDoesNotExist(
                "the query needs a new automatic index, and 'DisableAutoIndexCreation' forbids that"
            )
        return await self._host.index_for(needed, self._options)

    async def _wait_for_files(self, index: Index, listing: Listing) -> None:
        """Wait until the files of an index have been reopened, or it is deleted. It may still be stale then."""
        try:
            async with asyncio.timeout(QUERY_WAIT_MS_DEFAULT / 1_000):
                while (index := index.latest).is_reopening and not index.is_deleted:
                    await self._try_to_catch_up(index, listing)
        except TimeoutError:
            index.latest.check_usable()

    async def _wait_for(self, index: Index, wait_ms: float, listing: Listing) -> bool:
        """Wait until the query can open its moment, or its time is over. Return False if the index is deleted first."""
        try:
            async with asyncio.timeout(min(wait_ms, INDEX_WAIT_MS_MAX) / 1_000):
                while not (index := index.latest).is_deleted:
                    self.index = index
                    if await self._try_to_catch_up(index, listing):
                        index.announce()  # whether errors stop the index of a shard is decided then
                        index.was_current = index.was_current or index.is_auto
                        return True
        except TimeoutError:
            self._wait_ms = None
            if index.latest.is_reopening:
                index.latest.check_usable()
            if index.batch_failure and index.definition.may_embed:
                raise OperationFailed(f"Index '{index.name}' cannot catch up: {index.batch_failure}") from None
            return True
        return False

    async def _try_to_catch_up(self, index: Index, listing: Listing) -> bool:
        """Return whether the wait is over. If it is not, something about the index has changed."""
        if index.is_closed:
            raise DatabaseClosed(f"The database was closed while the query waited for the index '{index.name}'.")
        self._require_fit(index)
        if index.is_reopening:
            async with listing(index.name):
                await index.wait_moved()
            return False
        index.check_usable()
        if _is_current_at_once(index):
            return True
        if index.state == "Error" and not index.is_enabled:
            self._wait_ms = None
            return True
        try:
            async with listing(index.name):
                if index.indexer is None or not index.indexer.takes_targets:
                    await index.wait_moved()
                else:
                    await self._await_moment(index)
        except OperationCanceled:
            self.close()  # its moment may have come at the same time
            raise
        return self.awaited is not None

    async def _await_moment(self, index: Index) -> None:
        """Give the index the present documents as a target, and keep the moment that comes of it."""
        host = self._host
        async with index.admission:
            while not host.has_room_for(index):
                await asyncio.sleep(FULL_RETRY_S)
        reached = index.catch_up_with(host.database.snapshot())
        host.waiting.add(self)
        try:
            self.awaited = await asyncio.wrap_future(reached)
        finally:
            if self.awaited is None:
                give_up(reached)
                host.waiting.discard(self)

    def open(self, listing: Listing = nullcontext) -> Moment:
        """Return the moment that the query reads. This blocks, and on the event loop raises WouldBlock instead."""
        moment = self._take_awaited()
        while moment is None:
            moment = self._scan_present() if self.scans else self._open_stored()
            if moment is None and self.found.successor is None:
                leave_the_loop()
                self._host.block_on(partial(self.wait, listing))
                moment = self._take_awaited()
        return moment

    def _open_stored(self) -> Moment | None:
        """Return the moment of the stored index, or None if the query has to wait or to find another."""
        index = self.index = self.found.latest
        try:
            return None if index.is_deleted else moment_at_once(index, self._wait_ms is not None)
        except IndexDoesNotExist, OperationFailed:
            if index.latest.is_deleted or index.is_reopening or index.is_auto:
                return None
            raise

    def _scan_present(self) -> Moment | None:
        """Return the moment of a scan of the present documents, or None if the query needs a stored index."""
        with ExitStack() as cleanup:
            documents = cleanup.enter_context(closing(self._host.database.snapshot()))
            if (moment := self.scan(documents)) is not None:
                cleanup.pop_all()
            return moment

    def close(self) -> None:
        """Close the moment that was kept for a run which will not come."""
        if (moment := self.pop_awaited()) is not None:
            moment.close()

    def pop_awaited(self) -> Moment | None:
        """Return the moment that was kept, if any. It then belongs to the caller."""
        moment = self.awaited
        if moment is not None:
            self.awaited = None
            self._host.waiting.discard(self)
        return moment

    def _take_awaited(self) -> Moment | None:
        """Return the moment that the query has waited for, unless its index has gone since."""
        moment = self.pop_awaited()
        if moment is None:
            return None
        index = self.found
        if index.successor is None and index.failure is None and not index.is_deleted:
            return moment
        moment.close()
        return None


def _is_current_at_once(index: Index) -> bool:
    """Return whether the index is up to date, after a brief batch if that is enough."""
    if index.is_known_current:
        return True
    moment = moment_at_once(index, waits=True)
    if moment is not None:
        moment.close()  # the query may have to wait for its turn, and gets another then
    return moment is not None
