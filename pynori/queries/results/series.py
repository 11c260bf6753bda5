"""Projects time series in `select`: inline `timeseries(from ...)` queries, and calls of `declare timeseries` functions.

`SeriesFunctions` runs those queries for a document (`series_query.py`), `SeriesLayout` says which fields of the
`select` they are, and `SeriesFields` is the projector that combines them with the other fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.series.configuration import Configuration
from pynori.errors import InvalidQuery
from pynori.queries.json_text import decode, encode, quoted
from pynori.queries.match.rows import Row
from pynori.queries.request import QueryRequest
from pynori.queries.results.names import names_of
from pynori.queries.results.projection import Fields, Sources
from pynori.queries.results.series_filter import value_at
from pynori.queries.results.series_query import SeriesQuery, SeriesResult
from pynori.queries.values import Values
from pynori.rql.ast import (
    Call,
    Expression,
    Literal,
    Path,
    Query,
    TimeSeriesDeclaration,
    TimeSeriesQuery,
    declared_functions,
    is_id,
)

ID: Final = ("@metadata", "@id")
UNNAMED: Final = "__timeSeriesQueryFunction"  # with a number, the name of a result that has none

SeriesKey = str | int  # of a time-series query: the name of a declared one, or the position of one in `select`
# Takes the id of a series' document and the arguments of `run_by_key`. Returns None if this shard has that document.
RunElsewhere = Callable[[str, SeriesKey, str, Mapping[str, Any]], SeriesResult | None]


class SeriesFunctions:
    """The time-series queries of one query. Raises InvalidQuery."""

    def __init__(
        self, query: Query, values: Values, configuration: Configuration, elsewhere: RunElsewhere | None = None
    ) -> None:
        self._elsewhere = elsewhere
        self._query = query
        self._values = values
        self._declared = {
            node.name: (node.parameters, SeriesQuery(node.query, values, configuration))
            for node in query.declarations
            if isinstance(node, TimeSeriesDeclaration)
        }
        self._selected = [] if query.select is None else [node.expression for node in query.select.fields]
        self._inline = {
            node.position: SeriesQuery(node, values, configuration)
            for node in self._selected
            if isinstance(node, TimeSeriesQuery)
        }

    @property
    def are_selected(self) -> bool:
        return any(map(self.answers, self._selected))

    def answers(self, node: Expression) -> bool:
        """Return whether an expression is a time series query, or a call of a declared one."""
        return isinstance(node, TimeSeriesQuery) or (isinstance(node, Call) and node.name in self._declared)

    def call(self, snapshot: DocumentSnapshot, id: str, name: str, arguments: Sequence[Any]) -> SeriesResult:
        """Run a declared time series query for a document."""
        if name not in self._declared:
            raise InvalidQuery(f"the query declares no time series {name}()")
        parameters, _ = self._declared[name]
        if len(arguments) != len(parameters):
            raise InvalidQuery(f"{name}() takes {len(parameters)} arguments, got {len(arguments)}")
        return self.run_by_key(snapshot, name, id, dict(zip(parameters, arguments, strict=True)))

    def run_by_key(self, snapshot: DocumentSnapshot, key: SeriesKey, id: str, bound: Mapping[str, Any]) -> SeriesResult:
        """Run one of the queries as `SeriesQuery.run` does, on the shard that has its series."""
        query = self._declared[key][1] if isinstance(key, str) else self._inline[key]
        if self._elsewhere is not None:
            result = self._elsewhere(query.owner_id(snapshot, id, bound), key, id, bound)
            if result is not None:
                return result
        return query.run(snapshot, id, bound)

    def for_script(self, snapshot: DocumentSnapshot, name: str, arguments: list[Any]) -> msgspec.Raw:
        """Run a declared query for a script. If the query names no document, it reads that of the first argument."""
        id = str(value_at(arguments[0], ID) or "") if arguments else ""
        return msgspec.Raw(b"{%b}" % self.call(snapshot, id, name, arguments).members())

    def run(self, node: Expression, row: Row) -> SeriesResult:
        """Run a selected time-series query, inline or declared, for the document of a row."""
        reads_document = isinstance(node, Call) or self._query.source.alias is not None
        document = decode(row.json or b"{}") if reads_document else None
        documents = decode(encode(row.loaded)) if row.loaded else {}
        if self._query.source.alias is not None:
            documents[self._query.source.alias] = document
        if not isinstance(node, Call):
            return self.run_by_key(row.snapshot, node.position, row.id, documents)

        def argument(expression: Expression) -> Any:
            if isinstance(expression, Path) and not expression.quoted:
                return value_at(documents if expression.parts[0] in documents else document, expression.parts)
            if is_id(expression):
                return value_at(argument(expression.arguments[0]), ID) if expression.arguments else row.id
            return self._values.of(expression)

        return self.call(row.snapshot, row.id, node.name, list(map(argument, node.arguments)))


class SeriesLayout:
    """The fields of a `select` that has time series. One that stands alone and has no name is the whole result."""

    def __init__(self, query: Query, functions: SeriesFunctions, sources: Sources, request: QueryRequest) -> None:
        assert query.select is not None
        if query.group_by:
            raise InvalidQuery("a query with group by cannot select time series")
        fields = list(query.select.fields)
        self.is_whole = len(fields) == 1 and fields[0].alias is None and not request.streams
        inline_positions = [
            position
            for position, select_field in enumerate(fields)
            if isinstance(select_field.expression, TimeSeriesQuery)
        ]
        for number, position in enumerate(inline_positions):
            fields[position] = replace(fields[position], alias=fields[position].alias or f"{UNNAMED}{number}")
        named = zip(names_of(fields, query), fields, strict=True)
        self.series = {
            name: select_field.expression for name, select_field in named if functions.answers(select_field.expression)
        }
        other_fields = [field for field in fields if not functions.answers(field.expression)]
        self.others = Fields(query, other_fields, sources)
        # Whether the layout can be reused with other values of the parameters.
        self.is_constant = all(_is_plain(field.expression, query) for field in other_fields)


def _is_plain(expression: Expression, query: Query) -> bool:
    """Return whether a selected expression is a path, a literal or `id()`."""
    if is_id(expression):
        return expression.name not in declared_functions(query)
    return isinstance(expression, Path | Literal)


class SeriesFields:
    """Makes the results of a `select` with time series among its fields."""

    def __init__(self, layout: SeriesLayout, functions: SeriesFunctions, request: QueryRequest) -> None:
        self._is_whole = layout.is_whole
        self._series = layout.series
        self._others = layout.others
        self._functions = functions
        self._request = request

    @property
    def names(self) -> list[str]:
        """The members of a result that hold time series."""
        return [] if self._is_whole else list(self._series)

    def render(self, rows: Sequence[Row]) -> Iterator[bytes | None]:
        """Yield the results one at a time, since each may be large."""
        for row, others in zip(rows, self._others.render(rows), strict=True):
            yield None if others is None else self._project_row(row, others)

    def _project_row(self, row: Row, others: bytes) -> bytes:
        """Return the result of a row. `others` is the JSON object of its other fields, which ends with the metadata."""
        members = []
        for name, node in self._series.items():
            result = self._functions.run(node, row)
            has_names = self._request.time_series_names and result.value_names is not None
            names_member = b'"@timeseries-named-values":' + encode(result.value_names) if has_names else b""
            if self._is_whole:
                return b"{%b,%b%b}}" % (result.members(), others[1:-2], b"," + names_member if names_member else b"")
            if self._request.streams:
                members.append(b"%b:%b" % (quoted(name), result.results))
            else:
                metadata = b',"@metadata":{%b}' % names_member if self._request.time_series_names else b""
                members.append(b"%b:{%b%b}" % (quoted(name), result.members(), metadata))
        # A client that streams the entries has to meet the metadata first.
        return b"%b,%b}" % (others[:-1], b",".join(members))
