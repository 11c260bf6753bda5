"""The routes that pause, resume, enable, disable, lock and replace indexes, and that set their priority."""

from __future__ import annotations

from typing import Any

from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response
from pynori.indexes.index import Index
from pynori.letters import to_lower


def start(request: Request) -> Response:
    """Resume one index, all indexes of a type, or all indexes."""
    indexes = request.open_database().indexes
    for index in chosen(request):
        indexes.resume(index)
    if not request.text("name") and not request.text("type"):
        indexes.is_paused = False
    return Response(204)


def stop(request: Request) -> Response:
    """Pause one index, all indexes of a type, or all indexes, on this node until the server restarts."""
    indexes = request.open_database().indexes
    for index in chosen(request):
        indexes.pause(index)
    if not request.text("name") and not request.text("type"):
        indexes.is_paused = True
    return Response(204)


def chosen(request: Request) -> list[Index]:
    """The indexes that `name` or `type` (map or map-reduce) selects."""
    indexes = request.open_database().indexes
    name, kind = request.text("name"), to_lower(request.text("type"))
    if name and kind:
        raise InvalidArgument("Query string value 'name' and 'type' cannot be given together.")
    if name:
        return [indexes.find(name)]
    if kind not in ("", "map", "map-reduce"):
        raise InvalidArgument("Query string value 'type' must be 'map' or 'map-reduce'.")
    return [index for index in indexes.all() if not kind or index.is_map_reduce == (kind == "map-reduce")]


async def enable(request: Request) -> Response:
    """Enable an index."""
    await request.open_database().indexes.set_disabled(request.required("name"), False)
    return Response(204)


async def disable(request: Request) -> Response:
    """Disable an index. It still serves queries."""
    await request.open_database().indexes.set_disabled(request.required("name"), True)
    return Response(204)


async def replace(request: Request) -> Response:
    """Put the replacement of an index in its place on this node, even if it has not caught up."""
    await request.open_database().indexes.replace_now(request.required("name"))
    return Response(204)


async def set_lock(request: Request) -> Response:
    """Set whether the definitions of indexes may change."""
    body = request.json_object()
    request.note(mode=body.get("Mode"), indexes=index_names(body))
    await request.open_database().indexes.set_lock(index_names(body), body.get("Mode"))
    return Response(204)


async def set_priority(request: Request) -> Response:
    """Set the priority of indexes."""
    body = request.json_object()
    request.note(priority=body.get("Priority"), indexes=index_names(body))
    await request.open_database().indexes.set_priority(index_names(body), body.get("Priority"))
    return Response(204)


def index_names(body: dict[str, Any]) -> list[str]:
    names = body.get("IndexNames")
    if not isinstance(names, list) or not names or not all(isinstance(name, str) for name in names):
        raise InvalidArgument("the body must contain 'IndexNames', a list of strings")
    return names
