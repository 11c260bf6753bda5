"""`include timeseries([document,] name [, from, to | last(count) | last(amount, unit)])`."""

from __future__ import annotations

from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori.documents.series.includes import Include, included_series
from pynori.documents.series.times import Range
from pynori.errors import LimitExceeded
from pynori.limits import QUERY_INCLUDED_DOCUMENTS_MAX
from pynori.queries.match.rows import Row
from pynori.queries.results.counters import owner_ids
from pynori.queries.values import Values
from pynori.rql.ast import Call, Path, Query, included
from pynori.rql.functions import misused


class SeriesIncludes:
    """The time series that the results of one query include."""

    def __init__(self, query: Query, values: Values) -> None:
        self._query = query
        self._includes = [_include_of(call, values) for call in included(query, "timeseries")]
        self._wanted: dict[tuple[str, Include], None] = {}

    def add(self, row: Row) -> None:
        for owner, include in self._includes:
            self._wanted.update(dict.fromkeys((id, include) for id in owner_ids(row, owner, self._query)))
        if len(self._wanted) > QUERY_INCLUDED_DOCUMENTS_MAX:
            limit = f"QUERY_INCLUDED_DOCUMENTS_MAX ({QUERY_INCLUDED_DOCUMENTS_MAX})"
            raise LimitExceeded(f"the query includes more time series than {limit}")

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        return included_series(snapshot, self._wanted)


def _include_of(call: Call, values: Values) -> tuple[Path | None, Include]:
    first = call.arguments[0]
    owner = first if isinstance(first, Path) and not first.quoted and call.arguments[1:] else None
    given, *rest = call.arguments if owner is None else call.arguments[1:]
    name = values.text(given, "the name of a time series")
    match rest:
        case []:
            return owner, Include(name, Range())
        case [low, high]:
            return owner, Include(name, Range.parse(values.of(low), values.of(high)))
        case [Call(function, arguments)] if function.lower() == "last" and len(arguments) in (1, 2):
            return owner, Include.last(name, *map(values.of, arguments))
    raise misused(call)
