"""The built files of the Studio, and the syntax check for its query editor."""

from __future__ import annotations

import asyncio

from pynori.http.core.request import Request
from pynori.http.core.response import Response, etag_field, field, json_response
from pynori.runtime.studio_files import PAGE_FIELDS, START, page_files
from pynori.server.base.bodies import TEXT, typed

RULES = b"".join(field(name, value) for name, value in PAGE_FIELDS.items())


def start(request: Request) -> Response:
    """Redirect a browser to the Studio."""
    # The address is relative, so that it holds behind a proxy that serves the node below a path.
    folder = request.url.partition("?")[0].rpartition("/")[0].lower()
    return Response(302, fields=field("Location", START.removeprefix(folder).removeprefix("/")))


def get(request: Request) -> Response:
    """Return a file of the Studio."""
    found = page_files().get(request.path.rpartition("/")[2])
    if found is None:
        return Response(404)
    etag, content_type, body = found
    fields = etag_field(etag) + RULES
    if request.has_cached(etag):
        return Response(304, fields=fields)
    return Response(200, body, fields, content_type)


async def check_query(request: Request) -> Response:
    """Return the syntax error of the `Query` in the body, or null. The query is not run."""
    from pynori.rql.parser import syntax_error

    text = typed(request.json_object(), Query=TEXT).get("Query") or ""
    return json_response({"Error": await asyncio.to_thread(syntax_error, text)})
