"""Responds to `POST /queries` with columns, if the client offers to read them and the query is a large export."""

from __future__ import annotations

from pynori.documents.column_batches import MEDIA_TYPE
from pynori.documents.wire import OFFERS_COLUMNS
from pynori.errors import InvalidQuery
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Reply, etag_field
from pynori.http.handlers import queries
from pynori.http.handlers.queries import Begun
from pynori.queries.exports import Field, exported_fields, is_large, write_part
from pynori.queries.pipeline.cache import NO_FLAGS
from pynori.queries.pipeline.planned import PlannedQuery


def offers_columns(request: Request) -> bool:
    """Return whether the response may be columnar. That within a multi-get has to be JSON."""
    return request.body.endswith(OFFERS_COLUMNS) and not (request.is_inner or request.query_text)


def post(request: Request) -> Reply:
    """Run the query in the request body."""
    export = _plan_export(request) if offers_columns(request) else None
    return queries.post(request) if export is None else _respond(request, *export)


def _plan_export(request: Request) -> tuple[PlannedQuery, dict[str, Field]] | None:
    pipelines = queries.pipelines_of(request.server, request.open_database())
    call = pipelines.read_call(request.body, NO_FLAGS)
    if call is None:
        return None
    try:
        planned = PlannedQuery.of_call(pipelines, call)
        fields = exported_fields(planned.plan, planned.shape.options)
    except InvalidQuery:  # `queries.post` words the error for the text that was sent
        return None
    is_shard = pipelines.database.neighbours is not None  # its orchestrator has judged the size
    if fields is None or not (is_shard or is_large(pipelines.database, planned.plan)):
        return None
    planned.trace_id = queries.trace_id_of(request)
    return planned, fields


async def _respond(request: Request, planned: PlannedQuery, fields: dict[str, Field]) -> Answer:
    def begin() -> Begun:
        context = planned.open()
        etag = str(context.facts.result_etag)
        header = etag_field(etag)
        if queries.STAMP_KEY in request.fields:
            header += queries.stamp_field(queries.stamp_of_query(planned, context))
        if request.has_cached(etag):
            context.close()
            return Begun(b"", header, 304)
        return Begun(b"", header, 200, write_part(context, fields), context.close)

    begun = await request.server.query_threads.answer(planned, begin, True)
    return queries.answer_of(request, planned, begun, MEDIA_TYPE)
