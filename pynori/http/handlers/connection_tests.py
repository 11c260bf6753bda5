"""Tests whether this node reaches the server that a connection string names."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Any

from pynori.errors import InvalidArgument, PynoriError
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.tasks import string_list
from pynori.parts.fields import TEXT, TEXTS, typed
from pynori.replication.outgoing import find_instance


async def post(request: Request) -> Response:
    """Connect from this node to what a connection string names, without storing the string."""
    given = typed(
        request.json_object(), Type=TEXT, Database=TEXT, TopologyDiscoveryUrls=TEXTS, ConnectionString=TEXT,
        FactoryName=TEXT,
    )  # fmt: skip
    string_list(given.get("Type"))
    try:
        if given["Type"] == "Raven":
            reached = await _reach_database(request, given)
        else:
            reach = {"Sql": _reach_sql, "Olap": _reach_files, "Queue": _reach_broker}[given["Type"]]
            reached = await asyncio.to_thread(reach, request, given)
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


def _reach_files(request: Request, given: dict[str, Any]) -> str:
    from pynori.backup.probe import probe
    from pynori.etl.targets.parquet import ParquetTarget, destinations_of

    for each in destinations_of(given, request.server.databases.etl_folders):
        probe(each, request.server.rand)
    return ParquetTarget.address(given)


def _reach_broker(request: Request, given: dict[str, Any]) -> str:
    from pynori.etl.targets.queues import reach_broker

    return reach_broker(given, request.server.databases.etl_folders)
