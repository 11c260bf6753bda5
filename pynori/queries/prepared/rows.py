"""Makes the results of a prepared query in Python, with the projectors of the general path.

This serves what the engine cannot copy out of documents: `load`, scripts, counters and time series. The
engine has already matched, ordered and counted, and hands over the rows of one page.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, NoReturn

import msgspec
from pynori_core.plans import NotNative

from pynori.limits import QUERY_PREPARED_SIZE_BYTES_MAX, QUERY_ROWS_BATCH
from pynori.queries.dependencies import is_volatile
from pynori.queries.json_text import encode
from pynori.queries.match.loads import load_documents
from pynori.queries.match.native import Compiler, require
from pynori.queries.match.rows import Row
from pynori.queries.prepared.deadline import run_within_deadline
from pynori.queries.prepared.parameters import exact_parameters
from pynori.queries.prepared.series import SeriesProjection, ShortSeriesFields
from pynori.queries.request import QueryRequest
from pynori.queries.results.execution import explanations_of, reason_for
from pynori.queries.results.includes import IncludeClause, Includes
from pynori.queries.results.names import omits_missing
from pynori.queries.results.projection import (
    MetadataOnly,
    Projector,
    Sources,
    WholeDocuments,
    projected_parameters,
    projector_of,
)
from pynori.queries.scripts import QueryScripts
from pynori.queries.service import FROM_DOCUMENTS, unranked_score
from pynori.queries.timings import Timings, span
from pynori.queries.values import Values
from pynori.rql.ast import Parameter, Query, declared_functions, has_series_queries, included, walk
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from collections.abc import Callable

    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.queries.prepared.index_plans import IndexPlans
    from pynori.queries.results.projection import ScriptRunner
    from pynori.runtime.time.clock import Clock

JSON_NULL: Final = msgspec.Raw(b"null")


class Match(msgspec.Struct, array_like=True, gc=False):
    """One row of the page, as the engine writes it."""

    id: str
    stored: msgspec.Raw  # the fields that the index stores, or the group of a map-reduce index; null without any
    score: float | None
    distance: float | None


_decode_matches = msgspec.json.Decoder(list[Match]).decode


def explain_matches(default_score: float | None, matches_json: bytes) -> bytes:
    """Return the member `Explanations`, after a comma, for results that the engine has written itself."""
    matches = _decode_matches(matches_json)
    require(len(matches) <= QUERY_ROWS_BATCH)
    reasons: dict[str, list[str]] = {}
    for match in matches:
        score = default_score if match.score is None else match.score
        reasons.setdefault(match.id, []).append(reason_for(score, match.distance))
    return b',"Explanations":' + encode(reasons)


class RowResults:
    """Makes the results and includes of one shape on one index. Any thread may call it.

    A call raises one of `DECLINED` if the request needs the general path, and `ScriptWouldBlock` if it needs a thread.
    """

    def __init__(
        self, query: Query, request: QueryRequest, database: Database, plans: IndexPlans | None, clock: Clock
    ) -> None:
        self._query = query
        self._request = request
        self._database = database
        self._clock = clock
        index = None if plans is None else plans.index
        self._highlight_plans = plans if included(query, "highlight") else None
        self._are_groups = index is not None and index.is_reduced
        self._reads_stored = index is not None and not index.is_auto and request.projection not in FROM_DOCUMENTS
        self._omits_missing = index is not None and self._reads_stored and omits_missing(query, index.stores)
        self._default_score = unranked_score(query, index)
        self._projected_parameters = projected_parameters(query)
        self._is_timed = bool(included(query, "timings"))
        self._is_explained = bool(included(query, "explanations"))
        fields = () if query.select is None else query.select.fields
        selects_parameter = any(isinstance(node, Parameter) for field in fields for node in walk(field.expression))
        self._may_keep_projector = not (selects_parameter or is_volatile(query))
        self._has_scripts = bool(declared_functions(query) or (query.select and query.select.script))
        require(not (self._has_scripts and request.reads_series))  # only the general path lets scripts read time series
        self._series = SeriesProjection(query, request, database) if has_series_queries(query) else None
        if self._series is not None:
            self._projected_parameters = self._series.projected_parameters
        other_include_count = len(query.includes) - (1 if self._is_timed else 0)
        self._has_includes = other_include_count > 0
        self._include_clause = IncludeClause(query)
        self._constant_projector: Projector | None = None  # kept if it depends on nothing in the request

    def __call__(
        self, matches_json: bytes, documents: DocumentSnapshot, values: Values, matched_ms: float, body: bytes
    ) -> tuple[bytes, int]:
        """Return the response from after `{"Results":[` up to its totals, and the number of rows without a result."""
        exact_parameters(self._projected_parameters, values.parameters, body)  # declines unless they are exact
        timings = Timings(self._clock) if self._is_timed else None
        if timings is not None:
            timings.add_earlier("Match", matched_ms)
        return run_within_deadline(partial(self._write, _decode_matches(matches_json), documents, values, timings))

    def _write(
        self, matches: list[Match], documents: DocumentSnapshot, values: Values, timings: Timings | None
    ) -> tuple[bytes, int]:
        """Project the rows and add their includes. The result is that of `__call__`."""
        require(len(matches) <= QUERY_ROWS_BATCH)
        scripts = self._scripts_for(documents, values) if self._has_scripts else None
        projector = self._constant_projector or self._projector_for(values, scripts)
        with span(timings, "Retrieve"):
            rows = [self._row_for(match, documents) for match in matches]
            if self._query.loads:
                load_documents(_rows_with_json(rows), self._query, values)
        with span(timings, "Project"):
            rendered_rows = list(projector.render(rows))  # for each row its JSON, None, or several results
        results = [result for result in rendered_rows if isinstance(result, bytes)]
        # A row with several results would shift the page.
        require(len(results) + rendered_rows.count(None) == len(rows))
        if len(results) < len(rows):  # only the general path replaces the documents that give no result
            require(not any(row.json for row, result in zip(rows, rendered_rows, strict=True) if result is None))

        pieces = [b",".join(results), b'],"Includes":{']
        further_members: dict[str, Any] = {}
        included_by_scripts = {} if scripts is None else scripts.included
        if self._has_includes or included_by_scripts:
            are_whole = isinstance(projector, WholeDocuments)
            includes = Includes(self._include_clause, values, included_by_scripts, are_whole=are_whole)
            for row, result in zip(rows, rendered_rows, strict=True):
                if isinstance(result, bytes):
                    includes.add(row, result)
            pieces += _included_documents(includes, documents)
            further_members = includes.members(documents)
        pieces.append(b"}")

        if self._highlight_plans is not None or self._is_explained:
            shown_rows = [row for row, result in zip(rows, rendered_rows, strict=True) if result is not None]
            further_members |= self._highlights_and_explanations(values, shown_rows)
        if timings is not None:
            further_members["Timings"] = timings.as_json()
        if self._request.time_series_names and isinstance(projector, ShortSeriesFields):
            further_members["TimeSeriesFields"] = projector.names
        if further_members:
            pieces.append(b"," + encode(further_members)[1:-1])
        response_part = b"".join(pieces)
        require(len(response_part) <= QUERY_PREPARED_SIZE_BYTES_MAX)
        return response_part, len(rows) - len(results)

    def _scripts_for(self, documents: DocumentSnapshot, values: Values) -> QueryScripts:
        database = self._database
        return QueryScripts(
            self._query, values.parameters, documents, database.scripts, {}, database.value_of, database.id
        )

    def _projector_for(self, values: Values, scripts: QueryScripts | None) -> Projector:
        """Build the projector, and keep it for later requests if it uses no scripts, parameters or time."""
        runner: Callable[[str], ScriptRunner] = _decline_script
        if scripts is not None:
            runner = scripts.runner
        is_distinct = False
        sources = Sources(
            values, runner, self._reads_stored, self._request.projection, is_distinct, self._omits_missing
        )
        if self._series is not None:
            return self._series.projector(sources)
        projector = projector_of(self._query, sources)
        if self._request.metadata_only:
            projector = MetadataOnly()
        if scripts is None and self._may_keep_projector:
            self._constant_projector = projector
        return projector

    def _row_for(self, match: Match, documents: DocumentSnapshot) -> Row:
        """Turn a match into the row that projectors read."""
        stored = None if match.stored == JSON_NULL else bytes(match.stored)
        row = Row(documents, match.id, json=stored or b"{}") if self._are_groups else Row(documents, match.id)
        row.kept = stored if self._reads_stored and not self._are_groups else None
        row.score = self._default_score if match.score is None else match.score
        row.distance = match.distance
        return row

    def _highlights_and_explanations(self, values: Values, rows: list[Row]) -> dict[str, Any]:
        """Return the members of the response that have the highlights and the explanations of the rows."""
        members: dict[str, Any] = {}
        if self._highlight_plans is not None:
            members["Highlightings"] = self._highlights(self._highlight_plans.compiler, values, rows)
        if (explanations := explanations_of(self._query, values)) is not None:
            for row in rows:
                explanations.add(row)
            members["Explanations"] = explanations.found
        return members

    def _highlights(self, compiler: Compiler, values: Values, rows: list[Row]) -> dict[str, dict[str, list[str]]]:
        """Return the highlighted fragments of the rows, by field and id."""
        from pynori.queries.results.highlights import highlightings_of

        highlights = highlightings_of(self._query, values, compiler.analyzer, compiler.searched(values))
        for row in rows:
            jobs.check()
            highlights.add(row.id, row.values_at)
        return highlights.found


def _rows_with_json(rows: list[Row]) -> list[Row]:
    """Read the documents of the rows within the deadline, and leave out the rows whose documents are gone."""
    present = []
    for row in rows:
        jobs.check()
        if row.json is not None:
            present.append(row)
    return present


def _included_documents(includes: Includes, documents: DocumentSnapshot) -> list[bytes]:
    """Return the JSON of the included documents in pieces. Decline as soon as it is too large for one response."""
    pieces = []
    size_bytes = 0
    for piece in includes.write(documents):
        size_bytes += len(piece)
        require(size_bytes <= QUERY_PREPARED_SIZE_BYTES_MAX)
        pieces.append(piece)
    return pieces


def _decline_script(text: str) -> NoReturn:
    raise NotNative
