"""Client configuration, server-wide and per database: what clients fetch when a refresh header tells them to."""

from __future__ import annotations

from typing import Any

from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.server.databases.record_checks import check_separator, checked_client


def get_server(request: Request) -> Response:
    """Return the client configuration of the server."""
    etag, configuration = request.server.state.client_configuration.get()
    return Response(404) if configuration is None else json_response({**configuration, "Etag": etag})


async def put_server(request: Request) -> Response:
    """Set the client configuration of the server."""
    await request.server.state.client_configuration.put(None, configuration_of(request))
    return Response(204)


def get_database(request: Request) -> Response:
    """Return the client configuration that applies to the database."""
    etag, configuration = request.server.state.client_configuration.get(request.database_name)
    return json_response({"Etag": etag, "Configuration": configuration})


async def put_database(request: Request) -> Response:
    """Set the client configuration of the database."""
    await request.server.state.client_configuration.put(request.database_name, configuration_of(request))
    return Response(204)


def configuration_of(request: Request) -> dict[str, Any] | None:
    """The body; `null` takes the configuration away."""
    if request.body.strip() in (b"", b"null"):
        return None
    configuration = checked_client(request.json_object())
    check_separator(configuration)
    return configuration
