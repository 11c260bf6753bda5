"""The routes of the Studio's data explorer: a page of shortened results, the frequent values of a field, an export.

None of them creates an index. Where one is missing, the response is `{"NeedsIndex": true}`, so that the Studio can ask
its user first.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori.errors import IndexDoesNotExist
from pynori.http.core.request import Request
from pynori.http.core.response import JSON, Answer, StreamResponse, encode_json, json_response
from pynori.http.handlers.collections import PREVIEW_ROWS_MAX
from pynori.http.handlers.queries import CSV, execute, plan_request_now, query_in_body
from pynori.letters import to_lower
from pynori.limits import FREQUENT_VALUES_DOCUMENTS_MAX
from pynori.queries.pipeline.planned import PlannedQuery
from pynori.queries.plan.parsing import parsed
from pynori.queries.request import PAGE_SIZE_MAX
from pynori.queries.results.execution import Execution
from pynori.queries.threads import threaded
from pynori.rql.ast import SourceKind
from pynori.runtime.scheduling import jobs
from pynori.runtime.scheduling.jobs import Job

NEEDS_INDEX = {"NeedsIndex": True}


async def page(request: Request) -> Answer:
    """Return a page of the query in the body, with large documents shortened. No index is created for it."""
    from pynori.documents.shortening import shortened

    planned = await _plan(request, PREVIEW_ROWS_MAX)
    if planned is None:
        return json_response(NEEDS_INDEX)
    progress = _progress_of(request, planned)

    def write(execution: Execution) -> Iterator[bytes]:
        results = [shortened(result) for result in execution.results()]
        facts = execution.facts
        yield encode_json({"Results": results, "TotalResults": facts.total, "IsStale": facts.is_stale, **progress})

    return await execute(request, planned, write, JSON)


async def values(request: Request) -> Answer:
    """Count the values that the query in the body selects as `Value`. No index is created for it."""
    from pynori.documents.frequencies import Frequencies

    planned = await _plan(request, FREQUENT_VALUES_DOCUMENTS_MAX)
    if planned is None:
        return json_response(NEEDS_INDEX)

    def write(execution: Execution) -> Iterator[bytes]:
        frequencies = Frequencies()
        frequencies.is_stale = execution.facts.is_stale
        frequencies.add_lines(jobs.checked(execution.lines()))
        yield frequencies.to_json()

    return await execute(request, planned, write, JSON)


def export(request: Request) -> Answer:
    """Return the collection `name` or all documents, the newest first, in the `format` json or csv."""
    from pynori.queries.results.files import file_pieces, validate_format

    database = request.open_database().database
    name = request.text("name")
    count = request.number("pagesize", PAGE_SIZE_MAX, 0, PAGE_SIZE_MAX)
    form = validate_format(to_lower(request.text("format", "json")))

    def read(snapshot: DocumentSnapshot) -> Iterator[bytes]:
        scan = snapshot.of_collection(name, count=count, descending=True) if name else snapshot.recent(count=count)
        with scan:
            yield from (document.json for document in scan)

    def write() -> Iterator[bytes]:
        with closing(database.snapshot()) as snapshot:
            yield from file_pieces(partial(read, snapshot), form)

    # The snapshot is closed with the generator, when the last reference to that is gone.
    pieces = threaded(request.server.query_threads, write(), lambda: None, Job(database.id))
    return StreamResponse(pieces, CSV if form == "csv" else JSON)


async def _plan(request: Request, results_max: int) -> PlannedQuery | None:
    """Plan the query in the body, or return None if it needs an automatic index that does not exist."""
    query = query_in_body(request)
    query = replace(query, page_size=min(query.page_size, results_max), creates_index=False, allows_stale=True)
    try:
        return await plan_request_now(request, query)
    except IndexDoesNotExist:
        if parsed(query).source.kind is SourceKind.INDEX:
            raise
        return None


def _progress_of(request: Request, planned: PlannedQuery) -> dict[str, Any]:
    """Return the name and the status of a query's automatic index, and how many documents it has read."""
    requirements = planned.plan.requirements
    index = None if requirements is None else request.open_database().indexes.covering(requirements)
    if index is None:
        return {}
    return {"IndexName": index.name, "IndexStatus": index.status, "IndexedDocuments": index.progress.map_attempts}
