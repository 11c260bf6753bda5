"""Renames and drops of collections."""

from __future__ import annotations

from pynori.documents.collection_operations import read_order
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response


async def begin(request: Request) -> Response:
    """Begin to drop a `Collection`, or to give it a `NewName`. Moving rules or settings needs a database admin."""
    order = read_order(request.json_object())
    operations = request.open_database().collection_operations
    return json_response(await operations.begin(order, request.may(Permission.DATABASE_ADMIN)))


async def progress(request: Request) -> Response:
    """Wait up to a second for the end of the rename or drop with an `id`, and return its progress."""
    return json_response(await request.open_database().collection_operations.progress(request.text("id")))


async def unfinished(request: Request) -> Response:
    """Return the orders of the renames and drops that have not ended, as `Results`."""
    return json_response({"Results": await request.open_database().collection_operations.unfinished()})
