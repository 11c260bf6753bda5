"""The HTTP routes with which several queries read one snapshot (`queries/pipeline/held.py`)."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import msgspec

from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Response, json_response
from pynori.http.handlers.queries import (
    RESULTS,
    is_merged,
    pipelines_of,
    plan_request,
    query_in_body,
    run_planned,
    with_known_indexes,
)
from pynori.limits import QUERY_SNAPSHOT_QUERIES_MAX
from pynori.queries.json_text import fields_of
from pynori.queries.pipeline.held import HeldMoments
from pynori.queries.request import QueryRequest, from_body

_split = msgspec.json.Decoder(list[msgspec.Raw]).decode


async def hold(request: Request) -> Response:
    """Hold a snapshot with the indexes that the `Queries` in the body need, and return its `Id`."""
    holding = partial(_moments_of(request).hold, queries_in_body(request))
    return json_response({"Id": await with_known_indexes(request, holding)})


def queries_in_body(request: Request) -> list[QueryRequest]:
    bodies = request.json_object().get("Queries")
    is_list = isinstance(bodies, list) and all(isinstance(body, dict) for body in bodies)
    if bodies is None or not is_list or len(bodies) > QUERY_SNAPSHOT_QUERIES_MAX:
        raise InvalidArgument(f"the body must have 'Queries', a list of at most {QUERY_SNAPSHOT_QUERIES_MAX} objects")
    texts = _split(fields_of(request.body)["Queries"])
    return [from_body(body, bytes(text)) for body, text in zip(bodies, texts, strict=True)]


async def query(request: Request) -> Answer:
    """Run the query in the body on the held snapshot `id`. The status is 412 if that cannot serve it."""
    id = request.required("id")
    if is_merged(request):
        planned = await plan_request(request, replace(query_in_body(request), moment_id=id))
    else:
        planned = await _moments_of(request).plan(id, query_in_body(request))
    return await run_planned(request, planned, RESULTS)


def release(request: Request) -> Response:
    """Release the held snapshot `id`."""
    _moments_of(request).release(request.required("id"))
    return Response(204)


def _moments_of(request: Request) -> HeldMoments:
    opened = request.open_database()
    pipelines_of(request.server, opened)
    return opened.held_moments
