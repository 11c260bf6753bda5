"""The routes of long-running operations: reserve an id for a new one, read its state, or cancel it."""

from __future__ import annotations

from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.server.base.operations import Operations


def next_id(request: Request) -> Response:
    """Return a new id for an operation of the database."""
    return next_id_response(request, request.open_database().operations)


def next_id_of_server(request: Request) -> Response:
    """Return a new id for an operation of the server."""
    return next_id_response(request, request.server.operations)


def state(request: Request) -> Response:
    """Return the state of an operation of the database."""
    return state_response(request, request.open_database().operations)


def state_of_server(request: Request) -> Response:
    """Return the state of an operation of the server."""
    return state_response(request, request.server.operations)


def kill(request: Request) -> Response:
    """Cancel an operation of the database."""
    operations = request.open_database().operations
    operations.kill(own_id(request, operations))
    return Response(204)


def kill_of_server(request: Request) -> Response:
    """Cancel an operation of the server."""
    request.server.operations.kill(operation_id(request))
    return Response(204)


def next_id_response(request: Request, operations: Operations) -> Response:
    return json_response({"Id": operations.next_id(), "NodeTag": request.server.node_tag})


def state_response(request: Request, operations: Operations) -> Response:
    found = operations.state(own_id(request, operations))
    return Response(404) if found is None else json_response(found)


def own_id(request: Request, operations: Operations) -> int:
    """The id that the request names. Raises: Forbidden when the operation is somebody else's."""
    id = operation_id(request)
    owner = operations.owner(id)
    if owner is not None and not request.caller.may_follow(request.database_name, owner):
        request.refuse(f"operation {id} was not started with this certificate")
    return id


def operation_id(request: Request) -> int:
    request.required("id")
    return request.number("id", 0)
