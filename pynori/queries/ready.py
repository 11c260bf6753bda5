"""Answers small queries that come again on the event loop, by plans that are made once (ready_plan.py).

The answer equals that of service.py. Whatever is unusual, long or wrong gets no answer here, and goes that way. A query
that gets none again and again is tried less and less often. The native half answers a request that differs from an
earlier one in its parameters alone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import astuple
from pynori_core.base import EngineError
from pynori_core.index import ReadyRequest, ReadyRequests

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
UNREADABLE: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
PARAMETERS: Final = b'"QueryParameters":'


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
    exact_numbers: bool | None = None


class RawBody(msgspec.Struct, rename="pascal", gc=False):
    """The parameters as they are spelt."""

    query_parameters: msgspec.Raw = msgspec.Raw(b"")


_decode = msgspec.json.Decoder(Body).decode
_decode_raw = msgspec.json.Decoder(RawBody).decode
_decode_parameters = msgspec.json.Decoder(dict[str, Any] | None).decode


class Known:
    """A request that has come before, but for its parameters."""

    __slots__ = (
        "changes", "commits", "facts", "is_handed_over", "last_etag", "native", "plan", "rest", "rested", "seed",
        "until_ms",
    )  # fmt: skip

    # These hold until `until_ms`, while `last_etag` and the `changes` of the indexes stay.
    native: ReadyQuery
    facts: bytes
    seed: int
    commits: int
    is_handed_over: bool  # to the native half

    def __init__(self) -> None:
        self.plan: ReadyPlan | None = None
        self.until_ms = float("-inf")
        self.last_etag = self.changes = -1
        self.rest = 0  # requests that pass before the next try
        self.rested = 0  # the same after the last try


class ReadyQueries(ReadyRequests):
    """Those of one database. Belongs to its event loop."""

    unreadable = UNREADABLE
    unanswered = UNANSWERED

    def __init__(self, database: Database, indexes: Indexes, clock: Clock) -> None:
        super().__init__(
            database.store, PARAMETERS, QUERY_SHORT_TEXT_SIZE_MAX, _decode_parameters, clock.monotonic_ms, indexes
        )
        self.on_use: Callable[[str], None] = lambda id: None  # gets the id of the database now and then
        self._database = database
        self._store = database.store
        self._indexes = indexes
        self._clock = clock
        self._known: dict[tuple[Any, ...], Known] = {}

    def answer_other(self, body: bytes) -> tuple[bytes, int] | None:
        """As `answer`, for a body of `POST /queries` that the native half does not know at present."""
        try:
            asked = _decode(body)
        except UNREADABLE:
            return None
        if asked.exact_numbers:  # plans take numbers as doubles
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
            is_quiet = known.last_etag == self._store.last_etag and known.changes == self._indexes.changes
            if not is_quiet or self._clock.monotonic_ms() >= known.until_ms:
                if not self._renew(known, asked, parameters):
                    return None
                self.on_use(self._database.id)
            answer = known.native.run(parameters, known.seed, known.facts)
        except UNANSWERED:
            self.rest(known)
            return None
        known.rested = 0
        if is_quiet and not known.is_handed_over:  # beside steady writes the native half could not use it
            self._hand_over(known, body)
        return answer

    def rest(self, known: Known) -> None:
        """Its plan gave no answer."""
        known.rest = known.rested = min(known.rested * 2 + 1, QUERY_READY_REST_MAX)
        known.until_ms = float("-inf")

    def _hand_over(self, known: Known, body: bytes) -> None:
        known.is_handed_over = True
        if frame := _around_parameters(body):
            if len(self.requests) >= QUERY_SHORT_TEXTS:
                self.requests.clear()
            self.requests[frame[0]] = ReadyRequest(known, frame[1])

    def _remember(self, asked: Body) -> None:
        if len(self._known) >= QUERY_SHORT_TEXTS:
            del self._known[next(iter(self._known))]
        self._known[astuple(asked)] = Known()

    def _renew(self, known: Known, asked: Body, parameters: dict[str, Any]) -> bool:
        """Do what the general way does before it reads. False: the query has to wait for its index."""
        database, now = self._database, self._clock.now()
        if known.plan is None:
            known.plan = ReadyPlan(from_body(msgspec.to_builtins(asked) | {"QueryParameters": parameters}), now)
        plan, commits, last_etag, opened = known.plan, self.commits, database.last_etag, None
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
        known.commits, known.last_etag, known.changes = commits, last_etag, self._indexes.changes
        known.is_handed_over = False
        known.until_ms = self._clock.monotonic_ms() + QUERY_READY_MS
        return True


def _around_parameters(body: bytes) -> tuple[bytes, bytes] | None:
    """The bytes before and behind the parameters of a valid body. None unless these follow the first PARAMETERS."""
    before, name, rest = body.partition(PARAMETERS)
    before += name
    try:
        spelt = bytes(_decode_raw(body).query_parameters)
        behind = rest.lstrip().removeprefix(spelt)
        # The name may also stand twice, or within another value.
        is_place = all(bytes(_decode_raw(before + each + behind).query_parameters) == each for each in (b"1", b"[]"))
    except UNREADABLE:
        return None
    return (before, behind) if is_place else None
