"""Pages for browsers: the built files of the Studio."""

from __future__ import annotations

from pynori.http.core.request import Request
from pynori.http.core.response import Response, etag_field, field
from pynori.runtime.studio_files import PAGE_FIELDS, START, page_files

RULES = b"".join(field(name, value) for name, value in PAGE_FIELDS.items())


def start(request: Request) -> Response:
    """Redirect a browser to the Studio."""
    return Response(302, fields=field("Location", START))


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
