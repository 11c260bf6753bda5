"""Time series in the `select` of a prepared query, computed by the projector of the general path."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from pynori.limits import QUERY_PIECES_SIZE_BYTES
from pynori.queries.match.native import require
from pynori.queries.results.series import SeriesFields, SeriesFunctions, SeriesLayout
from pynori.rql.ast import Call, Parameter, Query, TimeSeriesQuery, walk

if TYPE_CHECKING:
    from pynori.documents.database import Database
    from pynori.queries.match.rows import Row
    from pynori.queries.request import QueryRequest
    from pynori.queries.results.projection import Sources


class SeriesProjection:
    """Makes the projector for each request of a shape that has time-series queries. Any thread may call it."""

    def __init__(self, query: Query, request: QueryRequest, database: Database) -> None:
        self._query = query
        self._request = request
        self._database = database
        self._constant_layout: SeriesLayout | None = None  # kept if it depends on nothing in the request
        declared_names = {declaration.name for declaration in query.declarations}
        selected = [] if query.select is None else [field.expression for field in query.select.fields]
        # Time series read their parameters as doubles. Only the other fields may show all the digits of one.
        self.projected_parameters: set[str] = set()
        for expression in selected:
            is_declared = isinstance(expression, Call) and expression.name in declared_names
            if not (is_declared or isinstance(expression, TimeSeriesQuery)):
                self.projected_parameters |= {node.name for node in walk(expression) if isinstance(node, Parameter)}

    def projector(self, sources: Sources) -> ShortSeriesFields:
        """Return the projector for the values of one request."""
        functions = SeriesFunctions(self._query, sources.values, self._database.series_configuration)
        layout = self._constant_layout
        if layout is None:
            require(functions.are_selected and not self._request.metadata_only)
            layout = SeriesLayout(self._query, functions, sources, self._request)
            if layout.is_constant:
                self._constant_layout = layout
        return ShortSeriesFields(layout, functions, self._request)


class ShortSeriesFields(SeriesFields):
    """A projector of time series that declines as soon as its results are too large for one response.

    A prepared query holds all its results in memory, whereas the general path sends them in pieces.
    """

    def render(self, rows: Sequence[Row]) -> Iterator[bytes | None]:
        size_bytes = 0
        for result in super().render(rows):
            size_bytes += len(result or b"")
            require(size_bytes <= QUERY_PIECES_SIZE_BYTES)
            yield result
