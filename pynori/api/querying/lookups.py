"""`Lookup`, one query for the candidates of a condition, and its request."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

import msgspec

from pynori.api import queries
from pynori.api.backend import Query
from pynori.api.names import NAMES_CACHED, quoted
from pynori.api.options import Options
from pynori.api.querying.rql import ALWAYS, Clause
from pynori.api.results import Answer
from pynori.documents.edits import FilterPlan
from pynori.documents.scan_plans import REPORT_FUNCTION
from pynori.documents.wire import CUT_SIZE

EVERYTHING: Final = 2**31 - 1  # The page size that means no limit.
ALIAS: Final = "pynori_document"  # In `select`, a quoted name needs this alias before it, or it would be a string.
SELECT_IDS: Final = " select id()"
FILTER_FUNCTION: Final = "pynori.holds"  # queries/match/field_filter.py
_FILTER: Final = f" filter {FILTER_FUNCTION}($plan)"
_REPORT: Final = f" select {REPORT_FUNCTION}($report)"


class Lookup(msgspec.Struct, frozen=True):
    clause: Clause
    order: str = ""  # the `order by` clause
    results: str = ""  # `select` and `include`
    take: int = EVERYTHING
    skip: int = 0
    filter: FilterPlan | None = None
    report: str = ""  # the JSON of a `ScanPlan`, whose groups are then the results
    index: str = ""  # the static index to query in place of the collection
    takes_any_order: bool = False  # It does not matter which of the matches that tie are on the page.
    cut_size_bytes: int = 0  # If set, the results end soon after so many bytes, and are made in batches of bytes.

    def request(
        self, collection: str, options: Options, checks_values: bool, shard_context: tuple[str, ...] = ()
    ) -> tuple[str, Query]:
        """Return the text of the query, and its request."""
        filter_clause = "" if self.filter is None else _FILTER
        results = _REPORT if self.report else self.results
        values = self.clause.values
        text, names = _query_text(
            collection, self.clause.text, len(values), self.order + filter_clause + results, self.index
        )
        parameters = dict(zip(names, values))  # noqa: B905 (the keyword doubles its time)
        if self.filter is not None:
            parameters["plan"] = msgspec.json.encode(self.filter).decode()
        if self.report:
            parameters["report"] = self.report
        if self.cut_size_bytes:
            parameters[CUT_SIZE] = self.cut_size_bytes
        if shard_context:
            queries.add_shard_context(parameters, shard_context)
        build = queries.request if checks_values else queries.unchecked_request
        return text, build(text, parameters, options, None if self.take == EVERYTHING else self.take, self.skip)

    def has_all_in(self, answer: Answer) -> bool:
        """Return whether a response has all results. A filter stops counting them when its page is full."""
        if answer.scanned_results is None:
            return answer.total_results <= self.take
        return answer.total_results < self.take


@lru_cache(4 * NAMES_CACHED)
def _query_text(
    collection: str, condition: str, value_count: int, rest: str, index: str = ""
) -> tuple[str, tuple[str, ...]]:
    """Return the query for a clause's text, with a parameter for each `{}`, and the names of those parameters."""
    names = tuple(f"p{number}" for number in range(value_count))
    where = "" if condition == ALWAYS.text else " where " + condition.format(*(f"${name}" for name in names))
    source = f"index {quoted(index)}" if index else quoted(collection)
    return f"from {source}{' as ' + ALIAS if ALIAS in rest else ''}{where}{rest}", names
