"""Serves the files of the Studio, and the checks and previews that its query page runs before it changes anything."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace

from pynori.documents.database import Database
from pynori.documents.patch import PatchCommand, PatchResult
from pynori.errors import InvalidQuery
from pynori.http.core.request import Request
from pynori.http.core.response import Response, etag_field, field, json_response
from pynori.http.handlers.patch_effects import document_changes, extension_changes
from pynori.http.handlers.patches import patch_answer
from pynori.http.handlers.queries import plan_request
from pynori.letters import to_lower
from pynori.limits import BY_QUERY_BATCH
from pynori.queries import by_query
from pynori.queries.plan.parsing import parsed
from pynori.queries.request import QueryRequest, from_body
from pynori.rql.ast import Query, is_call
from pynori.runtime.files.studio_files import PAGE_FIELDS, START, find_file
from pynori.server.base.bodies import TEXT, typed

RULES = b"".join(field(name, value) for name, value in PAGE_FIELDS.items())
PREVIEWED_IDS_MAX = 100


def start(request: Request) -> Response:
    """Redirect a browser to the Studio."""
    # The address is relative, so that it holds behind a proxy that serves the node below a path.
    folder = to_lower(request.url.partition("?")[0].rpartition("/")[0])
    return Response(302, fields=field("Location", START.removeprefix(folder).removeprefix("/")))


def get(request: Request) -> Response:
    """Return a file of the Studio. `/studio/manual?file=index.md` returns one of the manual."""
    found = find_file(request.path.rpartition("/")[2], request.text("file"))
    if found is None:
        return Response(404)
    etag, content_type, body = found
    fields = etag_field(etag) + RULES
    if request.has_cached(etag):
        return Response(304, fields=fields)
    return Response(200, body, fields, content_type)


async def check_query(request: Request) -> Response:
    """Return the syntax error of the `Query` in the body, or null, and describe the query. It is not run."""
    from pynori.rql.outline import outline

    text = typed(request.json_object(), Query=TEXT).get("Query") or ""
    return json_response(await asyncio.to_thread(outline, text))


def query_or_patch_in_body(request: Request) -> QueryRequest:
    return replace(from_body(request.json_object(), request.body), patches=True)


async def preview_query(request: Request) -> Response:
    """Count the documents that a patch or a deletion by this query would touch, and return the first 100 ids."""
    planned = await plan_request(request, query_or_patch_in_body(request))
    check_previewed(planned.plan.query, planned.finds_groups)
    threads = request.server.query_threads
    with closing(await threads.run(planned.begin, planned.job)) as execution:
        batches = by_query.batches_of(execution, BY_QUERY_BATCH, threads, planned.job)
        return await preview_of(batches, execution.facts.is_stale)


def check_previewed(query: Query, finds_groups: bool) -> None:
    """Raise InvalidQuery if a preview would not show the documents that a patch or a deletion touches."""
    if finds_groups:
        raise InvalidQuery(
            "the results of this query are not documents, so they cannot be patched or deleted. "
            "They come from a group by, a map-reduce index, or an index over counters or time series."
        )
    if _picks_at_random(query):
        raise InvalidQuery(
            "this query picks other documents each time that it runs. Give it a seed, as in random('a')."
        )


async def preview_of(batches: AsyncIterator[list[str]], is_stale: bool) -> Response:
    first_ids: list[str] = []
    total = 0
    checksum = 0  # of the ids, in any order
    async for ids in batches:
        first_ids += ids[: PREVIEWED_IDS_MAX - len(first_ids)]
        total += len(ids)
        checksum += sum(zlib.crc32(id.encode(errors="surrogatepass")) for id in ids)
        await asyncio.sleep(0)  # the batches are read ahead, and must not hold up other requests
    return json_response({"Total": total, "Ids": first_ids, "Checksum": f"{checksum:x}", "IsStale": is_stale})


def _picks_at_random(query: Query) -> bool:
    is_cut = query.skip is not None or query.take is not None or query.filter_limit is not None
    keys = (order.expression for order in query.order_by)
    return is_cut and any(is_call(key, "random") and not key.arguments for key in keys)


async def try_patch(request: Request) -> Response:
    """Run the `update` of a patch by query on the document `id`, and return what it would do. Nothing is stored."""

    def test_command() -> PatchCommand:
        query = query_or_patch_in_body(request)
        script = by_query.patch_script(parsed(query), query.exact_parameters)
        return PatchCommand(request.required("id"), script, is_test=True)

    def describe(database: Database, result: PatchResult) -> Response:
        effects = {"Documents": document_changes(database, result), "Extensions": extension_changes(database, result)}
        return patch_answer(result, True, effects)

    command = await asyncio.to_thread(test_command)
    database = request.open_database().database
    (result,) = await database.prepare([command])
    assert isinstance(result, PatchResult)
    return await asyncio.to_thread(describe, database, result)
