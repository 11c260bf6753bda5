"""Collections: how many documents each holds, and the documents of one."""

from __future__ import annotations

from pynori.http.core.request import Request
from pynori.http.core.response import Reply, Response, etag_field, json_response
from pynori.http.core.shapes import size_shape
from pynori.http.handlers.large_responses import listing


def statistics(request: Request) -> Response:
    """Return the number of documents in each collection."""
    database = request.open_database().database
    return json_response(
        {
            "CountOfDocuments": database.statistics().documents,
            "CountOfConflicts": database.conflict_count,
            "Collections": database.collections(),
        }
    )


def statistics_detailed(request: Request) -> Response:
    """Return the number of documents in each collection. The sizes are reported as zero."""
    database = request.open_database().database
    sizes = {name: size_shape(0) for name in ("Size", "DocumentsSize", "TombstonesSize", "RevisionsSize")}
    return json_response(
        {
            "CountOfDocuments": database.statistics().documents,
            "CountOfConflicts": database.conflict_count,
            "Collections": {
                name: {"Name": name, "CountOfDocuments": count, **sizes}
                for name, count in database.collections().items()
            },
        }
    )


def documents(request: Request) -> Reply:
    """Return the documents of a collection, the newest first."""
    database = request.open_database().database
    etag = database.change_vector
    if etag and request.has_cached(etag):
        return Response(304, fields=etag_field(etag))
    name, start, count = request.required("name"), request.number("start", 0), request.number("pagesize", 2**31 - 1)
    return listing(
        request, database, etag_field(etag) if etag else b"",
        lambda reader: reader.list_collection(name, start=start, page_size=count, descending=True),
        lambda snapshot: snapshot.of_collection(name, start=start, count=count, descending=True),
    )  # fmt: skip
