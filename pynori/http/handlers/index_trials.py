"""The routes that inspect indexes: a test run of a definition, the map-reduce tree, and the fields that have terms."""

from __future__ import annotations

import asyncio

from pynori.errors import InvalidArgument
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.entries import BOOST

DOCUMENTS_DEFAULT = 100
DOCUMENTS_MAX = 100_000  # of each collection; the interpreter maps as many in some seconds


async def try_index(request: Request) -> Response:
    """Return what a definition makes of the first `documents` of each collection, or of the document `id`."""
    definition = request.open_database().indexes.read(request.json_object())
    if not definition.type.startswith("JavaScript"):
        request.require(Permission.DATABASE_ADMIN, "a test of an index that is not written in JavaScript")
    return await _tried(request, definition)


async def reduce_tree(request: Request) -> Response:
    """Return groups of a map-reduce index with their rows, computed from the first `documents`; `id` selects groups."""
    index = request.open_database().indexes.find(request.required("name"))
    if not index.is_map_reduce:
        raise InvalidArgument(f"only a map-reduce index has a tree, and '{index.name}' is of type {index.type}")
    return await _tried(request, index.definition)


async def _tried(request: Request, definition: IndexDefinition | AutoIndexDefinition) -> Response:
    from pynori.indexes.auto_trial import auto_tree
    from pynori.indexes.trial import try_definition

    database, count = request.open_database().database, request.number("documents", DOCUMENTS_DEFAULT, 1, DOCUMENTS_MAX)
    if isinstance(definition, AutoIndexDefinition):
        return json_response(await asyncio.to_thread(auto_tree, definition, database, count, request.text("id")))
    return json_response(await asyncio.to_thread(try_definition, definition, database, count, request.text("id")))


def fields(request: Request) -> Response:
    """Return the names of the fields that an index has terms of."""
    with request.open_database().indexes.find(request.required("name")).read() as snapshot:
        return json_response({"Fields": sorted(each.name for each in snapshot.fields() if BOOST not in each.name)})
