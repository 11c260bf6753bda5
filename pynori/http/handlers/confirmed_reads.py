"""Lets a request see every cluster-wide transaction that was committed before it came, on whichever node it arrives.

The node confirms its raft index with the leader. The database, or each of its shards, then catches up to it.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from pynori.cluster.model.sharding import Shard
from pynori.errors import ShardUnavailable
from pynori.http.batch.agreement import is_supported
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.server.server import Server
from pynori.sharding.shards import Shards, together

CATCH_UP_CALL: Final = "apply transactions"


async def catch_up_with_cluster(request: Request) -> None:
    """Return when the database of a request has all transactions that were committed before the request came."""
    if not request.database_name or not request.may(Permission.READ):
        return
    server, name = request.server, request.database_name.lower()
    await server.state.driver.read_barrier()
    index = server.state.raft_index
    shard_map = server.state.sharded.get(name)
    if shard_map is not None and shard_map.name.lower() == name:
        if await is_supported(server.state):  # older nodes do not take the call
            shards = Shards(server.sharding.network, name)
            await shards.retrying(partial(_catch_up_shards, shards, index))
    elif (opened := server.databases.look_up(name)[0]) is not None:  # one that is loaded later catches up then
        await opened.holds.catch_up(index)


async def _catch_up_shards(shards: Shards, index: int) -> None:
    async def catch_up(shard: Shard) -> None:
        with suppress(ShardUnavailable):  # a request that needs this shard fails by itself
            await shards.call(shard, CATCH_UP_CALL, index)

    reachable = [shard for shard in shards.map.shards if any(map(shards.network.is_reachable, shard.members))]
    await together(map(catch_up, reachable))


def register_calls(server: Server) -> None:
    """Let the node that has a request make the shards on other nodes catch up."""
    server.sharding.calls.register(CATCH_UP_CALL, lambda opened, index: opened.holds.catch_up(index))
