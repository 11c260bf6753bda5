"""Gives each route of a database the rule by which it serves a sharded one. A route without a rule fails at import."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from pynori.http.core.request import RequestListener, Route
from pynori.http.handlers import save_waits, unique
from pynori.http.sharding import (
    definitions,
    documents,
    feeds,
    forwarding,
    indexes,
    monitoring,
    queries,
    tasks,
    transfer,
    writes,
)
from pynori.http.sharding.rules import CATCH_UP, Rules
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.calls import Needs
from pynori.sharding.strong.calls import PUBLISH

DATABASE_PATH: Final = "/databases/{db}"
_AREAS: Final = (documents, feeds, indexes, monitoring, queries, tasks, transfer, writes)
RULES: Final[Rules] = {key: rule for area in (definitions, *_AREAS) for key, rule in area.RULES.items()}


def with_sharding(route: Route) -> Route:
    """Return a route with its rule, if it is a route of a database."""
    if not route.path.startswith(DATABASE_PATH):
        return route
    key = f"{route.method} {route.path.removeprefix(DATABASE_PATH)}"
    if key not in RULES:
        raise ValueError(f"no table in pynori/http/sharding/ says how '{key}' serves a sharded database")
    return replace(route, sharding=RULES[key])


def register_calls(listener: RequestListener) -> None:
    """Add the calls that the rules make on the shards of a listener's server."""
    server = listener.server

    async def catch_up(opened: OpenDatabase) -> None:
        await server.databases.catch_up(opened.name)
        await opened.indexes.reconcile()

    async def publish_record(opened: OpenDatabase) -> None:
        await server.state.driver.read_barrier()
        if (instance := opened.strong) is not None:
            etag = server.state.records.shared(opened.name)["Etag"]
            await instance.wait_for_record(etag)
            await instance.member.publish_record(etag)

    server.sharding.calls.register(PUBLISH, publish_record, Needs.OPEN)
    server.sharding.calls.register(CATCH_UP, catch_up, Needs.OPEN)
    save_waits.register_calls(listener)
    unique.register_calls(server)
    forwarding.register(listener)
    for area in _AREAS:
        area.register(server)
