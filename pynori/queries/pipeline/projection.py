"""Chooses the Python form of the stage that projects: the `Projector` for a query's `select`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NoReturn

import msgspec
from pynori_core.plans import NotNative

from pynori.documents.script_extensions import ANSWERS
from pynori.queries.request import ProjectionBehavior
from pynori.queries.results.names import omits_missing
from pynori.queries.results.projection import Fields, Projector, ScriptRunner, Sources, projector_of
from pynori.queries.results.selection import CutFields
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori.queries.context import QueryContext
    from pynori.queries.match.open_index import OpenIndex
    from pynori.queries.pipeline.shape import Shape
    from pynori.queries.results.series import RunElsewhere, SeriesLayout

FROM_DOCUMENTS: Final = (ProjectionBehavior.FROM_DOCUMENT, ProjectionBehavior.FROM_DOCUMENT_OR_THROW)
LENIENT: Final = (ProjectionBehavior.DEFAULT, ProjectionBehavior.FROM_DOCUMENT)  # the engine knows only these


class Projection(Locked):
    """The projection of one shape on one index. Any thread may use it."""

    def __init__(self, shape: Shape, index: OpenIndex | None) -> None:
        super().__init__()
        self._query = shape.plan.query
        self._options = shape.options
        self._index = index
        self._has_scripts = shape.has_scripts
        self._has_series_queries = shape.has_series_queries
        self._is_distinct = shape.is_distinct
        self._is_constant = not (shape.has_scripts or shape.is_volatile) and shape.script_parameters == frozenset()
        # Whether rows need the fields that the index stores.
        self.reads_stored = index is not None and not index.is_auto and shape.options.projection not in FROM_DOCUMENTS
        self._omits_missing = index is not None and self.reads_stored and omits_missing(self._query, index.stores)
        # These are kept if they depend on nothing in the request.
        self._constant_projector: Projector | None = None
        self._constant_layout: SeriesLayout | None = None

    def projector_for(self, context: QueryContext, series_elsewhere: RunElsewhere | None) -> Projector:
        """Return the projector for a request. Raises InvalidQuery."""
        if self._has_series_queries and (projector := self._series_projector(context, series_elsewhere)) is not None:
            return projector
        if not self._is_constant or context.answers is not ANSWERS:
            return projector_of(self._query, self._sources(context))
        if self._constant_projector is None:
            projector = self._with_engine(projector_of(self._query, self._sources(context)))
            with self._lock:
                self._constant_projector = projector
        return self._constant_projector

    def _sources(self, context: QueryContext) -> Sources:
        """Return what a projector reads its values from. Without scripts, it does not refer to the snapshots."""
        runner: Callable[[str], ScriptRunner] = _no_script
        if self._has_scripts:
            runner = context.scripts.runner
        behavior = self._options.projection
        return Sources(
            context.values, runner, self.reads_stored, behavior, self._is_distinct, self._omits_missing, context.answers
        )

    def _with_engine(self, projector: Projector) -> Projector:
        """Let the engine cut plain fields out of each document that it can."""
        options = self._options
        if self._is_distinct or options.projection not in LENIENT or not options.native_stages:
            return projector
        if not isinstance(projector, Fields):
            return projector
        try:
            return CutFields(self._query, self._index, self.reads_stored, projector)
        except NotNative:
            return projector

    def _series_projector(self, context: QueryContext, elsewhere: RunElsewhere | None) -> Projector | None:
        """Let scripts call the declared time series. Return a projector if `select` has some."""
        from pynori.queries.results.series import SeriesFields, SeriesFunctions, SeriesLayout  # slow to import

        options = self._options
        functions = SeriesFunctions(self._query, context.values, context.database.series_configuration, elsewhere)
        if self._has_scripts:
            context.scripts.answers = {**context.answers, "seriesQuery": functions.for_script}
        if not functions.are_selected:
            return None
        layout = self._constant_layout
        if layout is None:
            sources = self._sources(context)
            layout = SeriesLayout(self._query, functions, sources, options)
            if layout.is_constant:
                plain_sources = msgspec.structs.replace(sources, script=_no_script, answers=None)
                with self._lock:
                    self._constant_layout = SeriesLayout(self._query, functions, plain_sources, options)
        projector = SeriesFields(layout, functions, options)
        if options.time_series_names:
            context.facts.more["TimeSeriesFields"] = projector.names
        return projector


def _no_script(text: str) -> NoReturn:
    raise AssertionError("the query has no script")
