"""Tests whether this node reaches the server that a connection string names."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Any

from pynori.errors import InvalidArgument, PynoriError
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.parts.fields import TEXT, TEXTS, typed
from pynori.replication.outgoing import find_instance


async def post(request: Request) -> Response:
    """Connect to the database of a connection string of type Raven or Sql, without storing the string."""
    given = typed(
        request.json_object(), Type=TEXT, Database=TEXT, TopologyDiscoveryUrls=TEXTS, ConnectionString=TEXT,
        FactoryName=TEXT,
    )  # fmt: skip
    if given.get("Type") not in ("Raven", "Sql"):
        raise InvalidArgument(f"'Type' must be Raven or Sql for a test, got '{str(given.get('Type'))[:40]}'")
    try:
        if given["Type"] == "Sql":
            reached = await asyncio.to_thread(_reach_sql, request, given)
        else:
            reached = await _reach_database(request, given)
    except (PynoriError, OSError) as error:
        return json_response({"Success": False, "Error": str(error)})
    return json_response({"Success": True, "Address": reached})


async def _reach_database(request: Request, given: dict[str, Any]) -> str:
    urls, database = given.get("TopologyDiscoveryUrls"), given.get("Database")
    if not urls or not database:
        raise InvalidArgument("the connection string must have 'Database' and 'TopologyDiscoveryUrls'")
    return await find_instance([url.rstrip("/") for url in urls], database, request.server.state.tls)


def _reach_sql(request: Request, given: dict[str, Any]) -> str:
    from pynori.sql.addresses import parse_address
    from pynori.sql.connections import connect, sql_errors

    address = parse_address(given.get("ConnectionString") or "", given.get("FactoryName"))
    located = address.with_files(request.server.databases.etl_folders.allowed)
    with sql_errors(address, "cannot connect to"), closing(connect(located, read_only=True)):
        return str(address)
