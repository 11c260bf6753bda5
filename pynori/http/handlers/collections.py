"""Collections: how many documents each holds, and the documents of one."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import Any

from pynori.documents.collection_counts import count_collection
from pynori.documents.database import Database
from pynori.errors import with_our_errors
from pynori.http.core.request import Request
from pynori.http.core.response import Reply, Response, etag_field, json_response
from pynori.http.core.shapes import size_shape
from pynori.http.handlers.large_responses import listing

PAGE_SIZE_BYTES = 8_192
PREVIEW_ROWS_MAX = 1_000
# For each size in a response: its name there, the engine's word for it, and the least number of pages that it shows.
MEASURED = (("Documents", "document", 1), ("Tombstones", "tombstone", 1), ("Revisions", "revision", 0))


def statistics(request: Request) -> Response:
    """Return the number of documents in each collection, or in `collection`. `includeEmpty` adds the emptied ones."""
    database = request.open_database().database
    if collection := request.text("collection"):
        with closing(database.snapshot()) as snapshot:
            counts = count_collection(snapshot, collection)
    elif request.flag("includeempty"):
        with closing(database.snapshot()) as snapshot:
            counts = {name: count for name, count, *_ in snapshot.collections()}
    else:
        counts = database.collections()
    return json_response(
        {
            "CountOfDocuments": database.document_count(),
            "CountOfConflicts": database.conflict_count,
            "Collections": counts,
        }
    )


def statistics_detailed(request: Request) -> Reply:
    """Return the number of documents in each collection, and its sizes in whole pages."""
    database = request.open_database().database
    measured = database.known_collection_spaces()
    return _measure(database) if measured is None else _detailed_response(database, measured)


async def _measure(database: Database) -> Response:
    return _detailed_response(database, await asyncio.to_thread(database.collection_spaces))


def _detailed_response(database: Database, measured: Sequence[Mapping[str, Any]]) -> Response:
    spaces = {space["name"]: space for space in measured}
    return json_response(
        {
            "CountOfDocuments": database.document_count(),
            "CountOfConflicts": database.conflict_count,
            "Collections": {
                name: {"Name": name, "CountOfDocuments": count, **_sizes(spaces.get(name, {}))}
                for name, count in database.collections().items()
            },
        }
    )


def _sizes(space: Mapping[str, Any]) -> dict[str, Any]:
    """As in RavenDB, the documents and the tombstones of a collection each count one page at least."""
    sizes = {
        name: max(pages_min, -(-space.get(f"{kind}_bytes", 0) // PAGE_SIZE_BYTES)) * PAGE_SIZE_BYTES
        for name, kind, pages_min in MEASURED
    }
    return {
        "Size": size_shape(sum(sizes.values())),
        **{f"{name}Size": size_shape(size) for name, size in sizes.items()},
        "CountOfTombstones": space.get("tombstones", 0),
        "CountOfRevisions": space.get("revisions", 0),
    }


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


async def preview(request: Request) -> Response:
    """Return a page of the collection `name` or of all documents, the newest first, with large documents shortened."""
    from pynori.documents.shortening import shortened

    database, name = request.open_database().database, request.text("name")
    start, count = request.number("start", 0), request.number("pagesize", PREVIEW_ROWS_MAX, 0, PREVIEW_ROWS_MAX)

    @with_our_errors
    def read() -> Response:
        with closing(database.snapshot()) as snapshot:
            of_collection = partial(snapshot.of_collection, name, descending=True)
            with (of_collection if name else snapshot.recent)(start=start, count=count) as scan:
                return json_response({"Results": [shortened(document.json) for document in scan]})

    return await asyncio.to_thread(read)
