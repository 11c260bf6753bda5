"""Lets a request see every cluster-wide transaction that was committed before it came, on whichever node it arrives.

The node confirms its raft index with the leader. The instance that serves the database, or each of its shards, then
catches up to it, or refuses because it is not complete (`server/parts/completeness.py`). A read of shards counts only
if the same instances serve them afterwards, since a failover may have passed it to one that has not been asked.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from pynori.cluster.model.sharding import Shard
from pynori.errors import ShardMoved, ShardUnavailable, Unavailable
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, StreamResponse, close_chunks, settle
from pynori.letters import to_lower
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.sharding.shards import Instance, Shards, together

CATCH_UP_CALL: Final = "apply transactions"


async def run_confirmed(request: Request) -> Answer:
    """Serve a request when its database has all transactions that were committed before the request came."""
    opened, _ = request.server.databases.look_up(to_lower(request.database_name))
    is_strong = opened is not None and opened.strong is not None  # Its own barrier does the same.
    if request.database_name and request.may(Permission.READ) and not is_strong:
        server, name = request.server, to_lower(request.database_name)
        await server.state.driver.read_barrier()
        index = server.state.raft_index
        shard_map = server.state.sharded.get(name)
        if shard_map is not None and to_lower(shard_map.name) == name:
            shards = Shards(server.sharding.network, name)
            return await shards.retrying(partial(_run_on_shards, request, shards, index))
        if (opened := server.databases.look_up(name)[0]) is not None:  # one that is loaded later catches up then
            await opened.holds.catch_up(index)
    return await settle(request.route.call(request))


async def _run_on_shards(request: Request, shards: Shards, index: int) -> Answer:
    """Make one attempt. Raises ShardMoved if another one is needed."""
    confirmed = await _catch_up_shards(shards, index)
    has_one_choice = all(len(shard.members) == 1 for shard in shards.map.shards)
    answer = await settle(request.route.call(request))
    if request.is_write or (has_one_choice and None not in confirmed):
        return answer
    try:
        if await _catch_up_shards(shards, index) != confirmed:
            raise ShardMoved("another instance has begun to serve a shard")
    except BaseException:
        if isinstance(answer, StreamResponse):
            await close_chunks(answer.chunks)
        raise
    return answer


async def _catch_up_shards(shards: Shards, index: int) -> list[Instance | None]:
    """Return the instance that serves each shard, once it has caught up. None stands for a shard that is down."""
    network = shards.network

    async def catch_up(shard: Shard) -> Instance | None:
        if not any(map(network.is_reachable, shard.members)):
            return None
        try:
            instance, _ = await shards.reach(shard, partial(network.send, name=CATCH_UP_CALL, arguments=[index]), False)
        except ShardUnavailable:  # a request that needs this shard fails by itself
            return None
        return instance

    return await together(map(catch_up, shards.map.shards))


def register_calls(server: Server) -> None:
    """Let the node that has a request make the shards on other nodes catch up."""

    async def catch_up(opened: OpenDatabase, index: int) -> None:
        try:
            await opened.holds.catch_up(index)
        except Unavailable as error:
            # The request itself would be served here, so the caller must wait instead of asking the next instance.
            raise ShardMoved(error.message) from error

    server.sharding.calls.register(CATCH_UP_CALL, catch_up)
