"""Gives a transaction or a read precedence in all shards of a database (`documents/precedence.py`).

A write waits at the instance that takes its request, before it has any lock. Any shard may take any write, so each gets
the whole footprint. They get it in the order of their numbers, so that two transactions cannot wait for each other.

The id of such a precedence is a name and then, after spaces, the stamps of the shards from before the attempt began.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.documents.guards import PrecedenceRequest
from pynori.documents.precedence import NOTHING, Footprint
from pynori.errors import PynoriError
from pynori.queries.pipeline.held import stamp_of
from pynori.queries.serializable import footprints_of
from pynori.runtime.system.rand import Rand
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.calls import Needs, ShardCalls
from pynori.server.sharding.isolation import instance_of
from pynori.sharding.shards import Instance, Shards, together
from pynori.sharding.strong.calls import PATIENCE_S

_GIVE_CALL: Final = "give precedence"
_FINISH_CALL: Final = "finish running writes"
_END_CALL: Final = "end precedence"
_STAMP_CALL: Final = "stamp"
_READ_WAIT_MS_MIN: Final = 1_000
_READ_WAIT_FACTOR: Final = 2  # times what the lost attempts of a read have taken


async def take(shards: Shards, rand: Rand, wanted: PrecedenceRequest) -> str:
    """Return the id of a new precedence. Shards that are unavailable are left out, since they take no writes."""
    name = rand.random_bytes(16).hex()
    try:
        await _give_all(shards, name, wanted, ())
        stamps = await together(_read_stamp(shards, shard) for shard in shards.map.shards)
    except BaseException:
        await end(shards, name)
        raise
    return " ".join([name, *filter(None, stamps)])


@asynccontextmanager
async def for_read(shards: Shards, rand: Rand, collection_keys: Sequence[bytes], lost_s: float) -> AsyncIterator[None]:
    """Return a context in which the writes to some collections wait. The read's attempts so far have taken `lost_s`.

    The limits grow with that time, since a precedence that is too short for slow shards delays writes in vain.
    """
    name = rand.random_bytes(16).hex()
    wait_ms = _READ_WAIT_MS_MIN + round(_READ_WAIT_FACTOR * lost_s * 1_000)
    try:
        await _give_all(shards, name, PrecedenceRequest(duration_ms=2 * wait_ms, wait_ms=wait_ms), collection_keys)
        yield
    finally:
        await end(shards, name)


async def _give_all(shards: Shards, name: str, wanted: PrecedenceRequest, collection_keys: Sequence[bytes]) -> None:
    """Hold later writes back in all shards, and only then wait for the running ones, whose locks those would take."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + min(wanted.wait_ms, limits.PRECEDENCE_MS_MAX) / 1_000
    givers: list[Instance] = []

    async def give(instance: Instance) -> str:
        wait_s = max(0.0, deadline - loop.time())
        leader = await shards.network.send(instance, _GIVE_CALL, (name, wanted, collection_keys, wait_s))
        givers.append(instance)
        return str(leader)

    async def finish_writes(instance: Instance) -> None:
        # A write that is still running would outdate the attempt, which keeps half of its time.
        wait_s = min(deadline - loop.time(), min(wanted.duration_ms, limits.PRECEDENCE_MS_MAX) / 2 / 1_000)
        with suppress(PynoriError):
            await shards.network.send(instance, _FINISH_CALL, (max(PATIENCE_S, wait_s),))

    for shard in shards.map.shards:
        with suppress(PynoriError):
            instance, leader = await shards.reach(shard, give, writes=False)
            if leader not in ("", instance.node):  # It gets the requests that name the shard.
                await give(Instance.of(shard, leader))
    await together(map(finish_writes, givers))


async def _read_stamp(shards: Shards, shard: Shard) -> str:
    with suppress(PynoriError):
        return str(await shards.call(shard, _STAMP_CALL))
    return ""


async def end(shards: Shards, id: str) -> None:
    """End a precedence. Where that fails, it expires."""
    name, _, _ = id.partition(" ")

    async def end_at(instance: Instance) -> None:
        with suppress(PynoriError, TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                await shards.network.send(instance, _END_CALL, (name,))

    with suppress(PynoriError):
        instances = [Instance.of(shard, node) for shard in shards.map.shards for node in shard.members]
        await together(end_at(instance) for instance in instances if shards.network.is_reachable(instance.node))


async def _serve_give(opened: OpenDatabase, name: str, sent: Any, collection_keys: list[bytes], wait_s: float) -> str:
    """Enter the queue, and wait for the earlier entries. Return the tag of the leader, if any."""
    wanted = msgspec.convert(sent, PrecedenceRequest)
    instance = instance_of(opened)
    queue = opened.database.precedence
    if collection_keys:
        reads, writes = Footprint(set(collection_keys)), NOTHING
    else:
        reads, writes = await instance.read_in_thread(footprints_of, queue, wanted)
    entry = queue.enter(reads, writes, wanted.duration_ms, name)
    entry.is_read = bool(collection_keys)
    try:
        await queue.wait(entry, wait_s * 1_000)
    except BaseException:
        queue.leave(entry)
        raise
    return "" if opened.strong is None else opened.strong.leader_tag


def register(calls: ShardCalls) -> None:
    calls.register(_GIVE_CALL, _serve_give, Needs.ADMITTED)
    calls.register(_FINISH_CALL, lambda opened, wait_s: instance_of(opened).finish_writes(wait_s), Needs.ADMITTED)
    calls.register(_END_CALL, lambda opened, name: opened.database.precedence.end(name), Needs.OPEN)
    calls.register(_STAMP_CALL, lambda opened: stamp_of(opened.database, opened.database.last_etag))
