"""Makes the results of a prepared query from the rows of its page, with the projectors of the general path.

It serves whatever the engine cannot cut out of documents: `load`, scripts, counters, highlights and other includes.
The engine has matched, ordered and counted before.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, NoReturn

import msgspec
from pynori_core.plans import NotNative

from pynori.limits import QUERY_LOOP_MS_MAX, QUERY_PIECES_SIZE_BYTES, QUERY_ROWS_BATCH
from pynori.queries.json_text import encode
from pynori.queries.match.native import Compiler, require
from pynori.queries.match.rows import Row, load_documents
from pynori.queries.ready_results import NEVER
from pynori.queries.request import QueryRequest, names_passed_on
from pynori.queries.results.includes import Includes
from pynori.queries.results.names import omits_missing
from pynori.queries.results.projection import MetadataOnly, Projector, Sources, WholeDocuments, projector_of
from pynori.queries.scripts import QueryScripts
from pynori.queries.service import FROM_DOCUMENTS, unranked_score
from pynori.queries.timings import Timings, span
from pynori.queries.values import Values
from pynori.rql.ast import Query, included
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from collections.abc import Callable

    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.queries.ready_index import IndexPlans
    from pynori.queries.results.projection import ScriptRunner
    from pynori.runtime.clock import Clock

NULL: Final = msgspec.Raw(b"null")
_listed = msgspec.json.Decoder(list[tuple[str, msgspec.Raw, float | None, float | None]]).decode


class RowResults:
    """Of one shape and one index. Any thread may call it. Raises one of DECLINED, and ScriptWouldBlock."""

    def __init__(
        self, query: Query, request: QueryRequest, database: Database, plans: IndexPlans | None, clock: Clock
    ) -> None:
        self._query, self._request, self._database, self._clock = query, request, database, clock
        index = None if plans is None else plans.index
        self._highlighted = plans if included(query, "highlight") else None
        self._are_groups = index is not None and index.is_reduced
        self._keeps = index is not None and not index.is_auto and request.projection not in FROM_DOCUMENTS
        self._omits = index is not None and self._keeps and omits_missing(query, index.stores)
        self._score = unranked_score(query, index)
        self._passed_on = names_passed_on(request.text)
        self._is_timed = bool(included(query, "timings"))
        self._has_scripts = bool(query.declarations or (query.select and query.select.script))
        self._may_include = self._has_scripts or len(query.includes) > self._is_timed
        self._projector: Projector | None = None  # where it depends on no parameter

    def __call__(
        self, listed: bytes, documents: DocumentSnapshot, parameters: dict[str, Any], matched_ms: float
    ) -> tuple[bytes, int]:
        """What follows `{"Results":[` up to the totals, and how many rows have no result."""
        require(not any(isinstance(parameters.get(name), float | list | dict) for name in self._passed_on))  # digits
        timings = Timings(self._clock) if self._is_timed else None
        if timings is not None:
            timings.add_earlier("Match", matched_ms)
        made = partial(self._made, _listed(listed), documents, Values(parameters, NEVER), timings)
        return made() if jobs.current() else jobs.Job().step(made, QUERY_LOOP_MS_MAX, NotNative)

    def _made(
        self, listed: list[tuple[str, msgspec.Raw, float | None, float | None]], documents: DocumentSnapshot,
        values: Values, timings: Timings | None,
    ) -> tuple[bytes, int]:  # fmt: skip
        require(len(listed) <= QUERY_ROWS_BATCH)
        query, database, scripts = self._query, self._database, None
        if self._has_scripts:
            scripts = QueryScripts(
                query, values.parameters, documents, database.scripts, {}, database.value_of, database.id
            )
        projector = self._projector or self._projector_for(values, scripts)
        with span(timings, "Retrieve"):
            rows = [self._row(documents, values, *each) for each in listed]
        with span(timings, "Project"):
            rendered = list(projector.render(rows))
        results = [each for each in rendered if isinstance(each, bytes)]
        require(len(results) + rendered.count(None) == len(rows))  # several results of a row would move the page
        pieces, more = [b",".join(results), b'],"Includes":{'], {}
        if self._may_include:
            by_scripts = {} if scripts is None else scripts.included
            includes = Includes(query, values, by_scripts, are_whole=isinstance(projector, WholeDocuments))
            for row, result in zip(rows, rendered, strict=True):
                if isinstance(result, bytes):
                    includes.add(row, result)
            size = 0
            for piece in includes.write(documents):
                require((size := size + len(piece)) <= QUERY_PIECES_SIZE_BYTES)
                pieces.append(piece)
            more = includes.extension_members(documents)
        if self._highlighted is not None:
            shown = [row for row, result in zip(rows, rendered, strict=True) if result is not None]
            more["Highlightings"] = self._highlights(self._highlighted.compiler, values, shown)
        if timings is not None:
            more["Timings"] = timings.as_json()
        pieces.append(b"}," + encode(more)[1:-1] if more else b"}")
        made = b"".join(pieces)
        require(len(made) <= QUERY_PIECES_SIZE_BYTES)
        return made, len(rows) - len(results)

    def _highlights(self, compiler: Compiler, values: Values, rows: list[Row]) -> dict[str, dict[str, list[str]]]:
        from pynori.queries.results.highlights import highlightings_of

        highlights = highlightings_of(self._query, values, compiler.analyzer, compiler.searched(values))
        for row in rows:
            jobs.check()
            highlights.add(row.id, row.values_at)
        return highlights.found

    def _projector_for(self, values: Values, scripts: QueryScripts | None) -> Projector:
        runner: Callable[[str], ScriptRunner] = _no_scripts
        if scripts is not None:
            runner = scripts.runner
        sources = Sources(values, runner, self._keeps, self._request.projection, False, self._omits)
        projector = projector_of(self._query, sources)
        if self._request.metadata_only:
            projector = MetadataOnly()
        if scripts is None and not self._passed_on:
            self._projector = projector
        return projector

    def _row(
        self, documents: DocumentSnapshot, values: Values, id: str, stored: msgspec.Raw, score: float | None,
        distance: float | None,
    ) -> Row:  # fmt: skip
        kept = None if stored == NULL else bytes(stored)
        row = Row(documents, id, json=kept or b"{}") if self._are_groups else Row(documents, id)
        row.kept = kept if self._keeps and not self._are_groups else None
        row.score, row.distance = self._score if score is None else score, distance
        if self._query.loads and row.json is not None:
            jobs.check()
            load_documents(row, self._query, values)
        return row


def _no_scripts(text: str) -> NoReturn:
    raise NotNative
