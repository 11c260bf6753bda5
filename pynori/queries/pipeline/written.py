"""Completes a response whose results the native stages have written.

Python adds the members that need only the ids of the results: included counters, time series, revisions and
compare-exchange values, explanations and timings. It reads a result's document only if an include has a path into it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import repeat
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.queries.json_text import encode
from pynori.queries.match.rows import Row
from pynori.queries.pipeline.streams import as_lines, as_object
from pynori.queries.results.execution import NOTHING_INCLUDED, explanations_of
from pynori.queries.results.includes import IncludeClause, Includes
from pynori.queries.timings import Timings

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.plans import Written

    from pynori.queries.context import QueryContext
    from pynori.queries.values import Values
    from pynori.rql.ast import Query
    from pynori.runtime.time.clock import Clock

_decode_ids = msgspec.json.Decoder(list[str]).decode
_decode_rows = msgspec.json.Decoder(list[tuple[str, float | None, float | None]]).decode


class _RowsOnDemand(msgspec.Struct):
    """The rows of some documents, which are made when the first include goes through them."""

    documents: DocumentSnapshot
    ids: list[str]
    rows: list[Row] | None = None

    def __iter__(self) -> Iterator[Row]:
        if self.rows is None:
            self.rows = list(map(Row, repeat(self.documents), self.ids))
        return iter(self.rows)


class Members:
    """The Python stage that follows the native ones. Any thread may use it."""

    __slots__ = ("_query", "_unranked_score", "clause", "stage_count")

    def __init__(self, query: Query, clause: IncludeClause, unranked_score: float | None) -> None:
        self._query = query
        self._unranked_score = unranked_score
        self.clause = clause
        self.stage_count = clause.has_members + clause.is_explained

    def of(self, written: Written, documents: DocumentSnapshot, values: Values) -> dict[str, Any]:
        """Return the members of the response that belong to these results."""
        members: dict[str, Any] = {}
        if self.clause.has_members:
            ids = _decode_ids(written.ids)
            includes = Includes(self.clause, values, NOTHING_INCLUDED, are_whole=True)
            includes.add_for_members(ids, _RowsOnDemand(documents, ids))
            members = includes.members(documents)
        if self.clause.is_explained and (explanations := explanations_of(self._query, values)):
            for id, score, distance in _decode_rows(written.rows):
                key = explanations.key_of(Row(documents, id)) if explanations.is_grouped else id
                explanations.add_under(key, self._unranked_score if score is None else score, distance)
            members["Explanations"] = explanations.found
        return members


def timings_after(written: Written, clock: Clock, has_index: bool) -> Timings:
    """Return the running timings of a request that the engine has run at once, with a plan that it had."""
    timings = Timings(clock)
    timings.add("Plan", 0)
    if has_index:
        timings.add("Wait", 0)
    timings.add_earlier("Match", written.matched_ms)
    timings.add_earlier("Retrieve", written.retrieved_ms)
    timings.add("Project", 0)
    return timings


class WrittenResponse:
    """Has the same ways to write a response as an `Execution`, and likewise closes its context."""

    __slots__ = ("_context", "_members", "_written", "close", "facts")

    def __init__(self, context: QueryContext, written: Written, members: Members) -> None:
        self._context = context
        self._written = written
        self._members = members
        self.close = context.close
        self.facts = facts = context.facts
        facts.total = written.total
        facts.skipped = written.skipped
        facts.scanned = written.scanned
        facts.cap_to(context.plan.page, written.match_count)
        context.matched_ms = context.clock.monotonic_ms() - written.retrieved_ms
        if context.timings is not None:
            context.timings.add("Match", written.matched_ms)
            context.timings.add("Retrieve", written.retrieved_ms)
            context.timings.add("Project", 0)

    def pieces(self) -> Iterator[bytes]:
        """Yield the complete response of /queries, in one piece."""
        context = self._context
        context.python_stage_count += self._members.stage_count
        members = self._members.of(self._written, context.documents, context.values)
        if context.timings is not None:
            members["Timings"] = context.timings.as_json()
        ending = self.facts.ending(self._members.clause.paths, context.clock, context.began_ms)
        yield b"%b,%b" % (self._written.head, encode(ending | members)[1:])

    def lines(self) -> Iterator[bytes]:
        """Yield the response of /streams/queries as JSON lines."""
        yield from map(as_lines, self.pieces())

    def object_pieces(self) -> Iterator[bytes]:
        """Yield the response of /streams/queries as one JSON object."""
        yield from map(as_object, self.pieces())
