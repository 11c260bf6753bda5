"""The catalog of a database: what its collections declare."""

from __future__ import annotations

from functools import partial

from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.parts.catalog import changed_catalog
from pynori.server.parts.catalog import change_catalog


def get(request: Request) -> Response:
    """Return the unique rules and the declared indexes of all collections, or of one `collection`."""
    return json_response(request.open_database().catalog.current.only(request.text("collection")))


async def change(request: Request) -> Response:
    """Add declarations to the entry of one `Collection`, or remove some."""
    opened = request.open_database()
    changed = partial(changed_catalog, given=request.json_object())
    index = await request.server.state.records.update(request.database_name, partial(change_catalog, changed))
    await opened.rules_file.finish()
    return json_response({"RaftCommandIndex": index})
