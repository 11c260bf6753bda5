"""Holds one cut of the shards under an id, so that several queries read the same documents.

Each shard holds its moment as an unsharded database does (`queries/pipeline/held.py`), and the orchestrator keeps no
state for a client. After a failover or a resharding, some instance lacks the id. It then refuses a client's query with
PreconditionFailed, while a read that has leased its moments starts again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from functools import partial
from typing import Final

import msgspec

from pynori.documents.other_shards import Fetched
from pynori.documents.precedence import WHOLE_DATABASE
from pynori.documents.script_extensions import SHARD_ANSWERS, answer
from pynori.errors import IndexDoesNotExist, with_our_errors
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.held_moments import queries_in_body
from pynori.http.handlers.queries import pipelines_of
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.queries.pipeline.held import is_leased_id
from pynori.queries.request import QueryRequest
from pynori.runtime.net.calls import Streamed
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.server.sharding.isolation import instance_of
from pynori.server.sharding.leases import Lease
from pynori.server.sharding.read_cuts import HOLD_CALL, ReadCut
from pynori.sharding.fetches import ASK_MOMENT_CALL, FETCH_MOMENT_CALL, read_documents
from pynori.sharding.queries.shard_context import shards_of_cut
from pynori.sharding.shards import Shards

RELEASE_CALL: Final = "release moment"


async def hold(orchestrator: Orchestrator) -> Response:
    """Hold a moment on each shard that one of the queries reads. Later queries may read any collection."""
    queries = queries_in_body(orchestrator.request)
    members = shards_of_cut(orchestrator.map, queries)
    cut = ReadCut(orchestrator.shards, members, [WHOLE_DATABASE], orchestrator.request.server.rand)
    held = await cut.hold(queries, is_leased=False)
    await held.aclose()
    return json_response({"Id": held.id})


async def release(orchestrator: Orchestrator) -> Response:
    """Release a moment on the shards that respond. The others do so when it has been idle for a while."""
    id = orchestrator.request.required("id")
    calls = (orchestrator.shards.call(shard, RELEASE_CALL, id) for shard in orchestrator.map.shards)
    await asyncio.gather(*calls, return_exceptions=True)
    return Response(204)


class _Holding(AsyncIterator[bool]):
    """The stream of a shard that has taken its snapshot. Its only item says that the indexes have reached that.

    To close it releases the moment, unless that was handed over to a client.
    """

    def __init__(self, opened: OpenDatabase, id: str, holding: asyncio.Task[None]) -> None:
        shards = instance_of(opened).shards
        if is_leased_id(id):
            shards.held_maps[id] = shards.map
        self._holding = holding
        self._is_reported = asyncio.Event()
        self._lease = Lease(partial(self._end, opened, shards, id, holding, self._is_reported))

    @staticmethod
    def _end(
        opened: OpenDatabase, shards: Shards, id: str, holding: asyncio.Task[None], is_reported: asyncio.Event
    ) -> None:
        shards.held_maps.pop(id, None)
        if not holding.cancel() and not holding.cancelled():
            holding.exception()  # Otherwise asyncio would log it.
        if is_leased_id(id) or not is_reported.is_set():
            opened.held_moments.release(id)

    async def __anext__(self) -> bool:
        if self._is_reported.is_set():
            raise StopAsyncIteration
        await self._holding
        self._is_reported.set()
        return True

    async def aclose(self) -> None:
        await self._lease.aclose()


async def _serve_hold(server: Server, opened: OpenDatabase, id: str, queries_json: bytes) -> Streamed:
    """Return when this shard has taken its snapshot."""
    queries = msgspec.json.decode(queries_json, type=list[QueryRequest])
    pipelines_of(server, opened)
    has_snapshot = asyncio.Event()
    hold_here = partial(opened.held_moments.hold, queries, id, has_snapshot.set)

    async def hold_known_indexes() -> None:
        try:
            await hold_here()
        except IndexDoesNotExist:
            if not await server.databases.catch_up(opened.name):
                raise
            await hold_here()
        finally:
            has_snapshot.set()

    holding = asyncio.create_task(hold_known_indexes())
    stream = _Holding(opened, id, holding)
    try:
        await has_snapshot.wait()
        if holding.done():
            holding.result()
    except BaseException:
        await stream.aclose()
        raise
    return Streamed(None, stream)


async def _serve_fetch(opened: OpenDatabase, id: str, ids: list[str]) -> list[Fetched]:
    @with_our_errors
    def read() -> list[Fetched]:
        with closing(opened.held_moments.copy_documents(id)) as snapshot:
            return read_documents(snapshot, ids, True)

    return await instance_of(opened).read_in_thread(read)


@with_our_errors
def _serve_question(opened: OpenDatabase, id: str, question: str) -> bytes:
    with closing(opened.held_moments.copy_documents(id)) as snapshot:
        return answer(snapshot, question, SHARD_ANSWERS)


def register(server: Server) -> None:
    calls = server.sharding.calls
    calls.register(HOLD_CALL, partial(_serve_hold, server))
    calls.register(FETCH_MOMENT_CALL, _serve_fetch, Needs.OPEN)
    calls.register(ASK_MOMENT_CALL, _serve_question, Needs.OPEN)
    calls.register(RELEASE_CALL, lambda opened, id: opened.held_moments.release(id), Needs.OPEN)
