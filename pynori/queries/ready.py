"""Answers small queries that come again on the event loop, by plans that are made once (ready_plan.py).

The answer equals that of service.py. Whatever is unusual, long or wrong gets no answer here, and goes that way. A query
that gets none again and again is tried less and less often.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import astuple
from pynori_core.base import EngineError

from pynori.errors import PynoriError
from pynori.limits import QUERY_READY_MS, QUERY_READY_REST_MAX, QUERY_SHORT_TEXT_SIZE_MAX, QUERY_SHORT_TEXTS
from pynori.queries.json_text import encode
from pynori.queries.match.index_source import OpenIndex
from pynori.queries.ready_plan import NotReady, ReadyPlan
from pynori.queries.request import from_body
from pynori.queries.service import etag_seed
from pynori.runtime.clock import Clock, wire_time

if TYPE_CHECKING:
    from collections.abc import Callable

    from pynori_core.index import ReadyQuery

    from pynori.documents.database import Database
    from pynori.indexes.indexes import Indexes

UNANSWERED: Final = (NotReady, PynoriError, EngineError, LookupError, OverflowError, TypeError, ValueError)


class Body(msgspec.Struct, rename="pascal", gc=False):
    """What `request.from_body` reads, in the types that clients send."""

    query: str
    query_parameters: dict[str, Any] | None = None
    start: int | None = None
    page_size: int | None = None
    wait_for_non_stale_results: bool | None = None
    wait_for_non_stale_results_timeout: str | int | None = None
    disable_caching: bool | None = None
    skip_duplicate_checking: bool | None = None
    projection_behavior: str | None = None


_decode = msgspec.json.Decoder(Body).decode


class Known:
    """A request that has come before, but for its parameters."""

    __slots__ = ("changes", "facts", "last_etag", "native", "plan", "rest", "rested", "seed", "until_ms")

    # These hold until `until_ms`, while the last etag and the changes of the indexes stay.
    native: ReadyQuery
    facts: bytes
    seed: int
    last_etag: int
    changes: int

    def __init__(self) -> None:
        self.plan: ReadyPlan | None = None
        self.until_ms = float("-inf")
        self.rest = 0  # requests that pass before the next try
        self.rested = 0  # the same after the last try


class ReadyQueries:
    """Those of one database. Belongs to its event loop."""

    def __init__(self, database: Database, indexes: Indexes, clock: Clock) -> None:
        self.on_use: Callable[[str], None] = lambda id: None  # gets the id of the database now and then
        self._database = database
        self._store = database.store
        self._indexes = indexes
        self._clock = clock
        self._known: dict[tuple[Any, ...], Known] = {}

    def answer(self, body: bytes) -> tuple[bytes, int] | None:
        """The answer to the body of `POST /queries`, and its result etag; None: it takes the general way."""
        if len(body) > QUERY_SHORT_TEXT_SIZE_MAX:
            return None
        try:
            asked = _decode(body)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return None
        parameters, asked.query_parameters = asked.query_parameters or {}, None
        known = self._known.get(astuple(asked))
        if known is None:
            self._remember(asked)
            return None
        if known.rest:
            known.rest -= 1
            return None
        try:
            if (
                self._clock.monotonic_ms() >= known.until_ms
                or known.last_etag != self._store.last_etag
                or known.changes != self._indexes.changes
            ):
                if not self._renew(known, asked, parameters):
                    return None
                self.on_use(self._database.id)
            answer = known.native.run(parameters, known.seed, known.facts)
        except UNANSWERED:
            known.rest = known.rested = min(known.rested * 2 + 1, QUERY_READY_REST_MAX)
            known.until_ms = float("-inf")
            return None
        known.rested = 0
        return answer

    def _remember(self, asked: Body) -> None:
        if len(self._known) >= QUERY_SHORT_TEXTS:
            del self._known[next(iter(self._known))]
        self._known[astuple(asked)] = Known()

    def _renew(self, known: Known, asked: Body, parameters: dict[str, Any]) -> bool:
        """Do what the general way does before it reads. False: the query has to wait for its index."""
        database, now = self._database, self._clock.now()
        if known.plan is None:
            known.plan = ReadyPlan(from_body(msgspec.to_builtins(asked) | {"QueryParameters": parameters}), now)
        plan, last_etag, opened = known.plan, database.last_etag, None
        index = plan.index_among(self._indexes)
        is_stale = index is not None and index.is_stale()
        if index is not None:
            if (is_stale and plan.request.wait_ms is not None) or (index.is_auto and not index.was_current):
                return False
            index.note_query()
            opened = OpenIndex(index, is_stale)
        known.native = plan.native(database, opened)
        known.seed = etag_seed(database, opened, plan.request, self._indexes.sorters())
        time = wire_time(now)
        known.facts = encode({
            "DurationInMs": 0, "IncludedPaths": plan.included_paths or None,
            "IndexName": plan.way if index is None else index.name,
            "IndexTimestamp": time, "LastQueryTime": time, "IsStale": is_stale, "NodeTag": database.options.node_tag,
        })[1:-1]  # fmt: skip
        known.last_etag, known.changes = last_etag, self._indexes.changes
        known.until_ms = self._clock.monotonic_ms() + QUERY_READY_MS
        return True
