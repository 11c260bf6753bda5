"""Custom analyzers and sorters: register, list and remove them, for one database or for all.

An analyzer is composed of shipped parts (docs/analyzers.md). A sorter is a JavaScript function that compares two
values of a field, such as `(a, b) => a.length - b.length`. Code in C# is read only where it composes an analyzer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from pynori.errors import DatabaseDoesNotExist, InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.server.databases import code_checks
from pynori.server.databases.code_checks import Definition, definition_of


async def put_analyzers(request: Request) -> Response:
    """Register analyzers for a database, or for every database."""
    return await put(request, "Analyzers", check_analyzer)


async def put_sorters(request: Request) -> Response:
    """Register sorters for a database, or for every database."""
    return await put(request, "Sorters", check_sorter)


async def delete_analyzer(request: Request) -> Response:
    """Remove an analyzer. An index that was built with it stays as it is until it is rebuilt."""
    return await remove(request, "Analyzers")


async def delete_sorter(request: Request) -> Response:
    """Remove a sorter."""
    return await remove(request, "Sorters")


def get_analyzers(request: Request) -> Response:
    """Return the analyzers that a database can use, or those that every database can use."""
    return listed(request, "Analyzers")


def get_sorters(request: Request) -> Response:
    """Return the sorters that a database can use, or those that every database can use."""
    return listed(request, "Sorters")


def listed(request: Request, kind: str) -> Response:
    code_by_name = request.server.state.definitions.registered(kind, request.database_name or None)
    return json_response({kind: [{"Name": name, "Code": code} for name, code in sorted(code_by_name.items())]})


async def put(request: Request, kind: str, check: Callable[[Request, Definition], None]) -> Response:
    sent = request.json_object().get(kind)
    if not isinstance(sent, list) or not sent:
        raise InvalidArgument(f"the body must have '{kind}', a list of definitions")
    definitions = [definition_of(definition) for definition in sent]
    request.note(names=[definition["Name"] for definition in definitions])
    for definition in definitions:
        await asyncio.to_thread(check, request, definition)
    await request.server.state.definitions.register(kind, existing_database(request), definitions)
    await follow(request)
    return Response(201)


async def remove(request: Request, kind: str) -> Response:
    """Unregister an analyzer or a sorter. As in RavenDB, it succeeds even if there is nothing to remove."""
    name = request.required("name")
    _, was_registered = await request.server.state.definitions.unregister(kind, existing_database(request), name)
    if was_registered:
        await follow(request)
    return Response(204)


def existing_database(request: Request) -> str | None:
    """The name of the database in the path; None when the path names none. Raises: DatabaseDoesNotExist."""
    if request.database_name and not request.server.state.records.has(request.database_name):
        raise DatabaseDoesNotExist(request.database_name)
    return request.database_name or None


async def follow(request: Request) -> None:
    """Rebuild the indexes whose analyzers have changed."""
    databases = request.server.databases
    affected = [databases.find(request.database_name)] if request.database_name else databases.open_databases()
    for opened in affected:
        await opened.indexes.reconcile()


def check_analyzer(request: Request, given: Definition) -> None:
    code_checks.check_analyzer(given)


def check_sorter(request: Request, given: Definition) -> None:
    code_checks.check_sorter(given, request.server.scripts)
