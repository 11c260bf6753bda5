"""Holds one moment of each shard under a common id, so that several queries of a client read the same documents.

The moments are not of one instant. Each shard holds its own as an unsharded database does (`queries/pipeline/held.py`),
and the orchestrator keeps no state. After a failover or a resharding, some instance lacks the id, and refuses its part
with PreconditionFailed.
"""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from pynori.errors import IndexDoesNotExist, PynoriError
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.held_moments import queries_in_body
from pynori.http.handlers.queries import pipelines_of
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.queries.pipeline.held import new_moment_id
from pynori.queries.request import QueryRequest
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.sharding.queries.shard_context import queried_shards

HOLD_CALL: Final = "hold moment"
RELEASE_CALL: Final = "release moment"


async def hold(orchestrator: Orchestrator) -> Response:
    """Hold a moment on each shard that one of the queries reads."""
    queries = queries_in_body(orchestrator.request)
    read_shards = {shard.number: shard for query in queries for shard in queried_shards(orchestrator.map, query)}
    shards = read_shards.values() or orchestrator.map.all_shards()
    id = new_moment_id()
    try:
        await orchestrator.shards.call_each(shards, HOLD_CALL, id, msgspec.json.encode(queries))
    except PynoriError:
        await _release(orchestrator, id)
        raise
    return json_response({"Id": id})


async def release(orchestrator: Orchestrator) -> Response:
    await _release(orchestrator, orchestrator.request.required("id"))
    return Response(204)


async def _release(orchestrator: Orchestrator, id: str) -> None:
    """Release a moment on the shards that respond. The others do so when it has been idle for a while."""
    calls = (orchestrator.shards.call(shard, RELEASE_CALL, id) for shard in orchestrator.map.shards)
    await asyncio.gather(*calls, return_exceptions=True)


def register(server: Server) -> None:
    async def hold_here(opened: OpenDatabase, id: str, queries_json: bytes) -> None:
        queries = msgspec.json.decode(queries_json, type=list[QueryRequest])
        pipelines_of(server, opened)
        try:
            await opened.held_moments.hold(queries, id)
        except IndexDoesNotExist:
            if not await server.databases.catch_up(opened.name):
                raise
            await opened.held_moments.hold(queries, id)

    server.sharding.calls.register(HOLD_CALL, hold_here)
    server.sharding.calls.register(RELEASE_CALL, lambda opened, id: opened.held_moments.release(id), Needs.OPEN)
