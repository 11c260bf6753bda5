"""The administration of sharded databases: adding shards, starting and following reshardings, and finding buckets.

Each kind of resharding has two handlers. Both build the same `Change` from the query string and plan it. One then
begins the resharding, and the other only describes the plan.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from pynori_core.documents import id_bucket

from pynori import limits
from pynori.cluster.model import database_topology, sharding
from pynori.cluster.model.sharding import BUCKET_COUNT
from pynori.errors import InvalidArgument, OperationFailed, PynoriError
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.server.base.operations import Operation
from pynori.server.sharding import status as sharding_status
from pynori.server.sharding.changes import Change, Plan

PROGRESS_S: Final = 0.5
RATE: Final = "bytespersecond"


async def status(request: Request) -> Response:
    """Return the shards of a database with their buckets, sizes and nodes, and the progress of its resharding."""
    name = request.named_database()
    request.require(Permission.READ, database_name=name)
    shard_map = request.server.state.sharded.find(name)
    return json_response(await sharding_status.describe(request.server.sharding.shards(name), shard_map))


def find_bucket(request: Request) -> Response:
    """Return the bucket of a document's id, and the number of the shard that holds it."""
    name = request.named_database()
    request.require(Permission.READ, database_name=name)
    bucket = id_bucket(request.required("id"))
    return json_response({"Bucket": bucket, "Shard": request.server.state.sharded.find(name).owner(bucket).number})


async def add_shard(request: Request) -> Response:
    """Add a shard to a database. It has no buckets or, with `replaceLost`, those of lost shards."""
    name = request.named_database()
    nodes = [request.tag_of(node) for node in request.texts("node")]
    factor = request.number("replicationfactor", 0, 0, 1_000)
    state = request.server.state
    next_number = state.sharded.find(name).settings["NextNumber"]
    if request.number("shardnumber", next_number) != next_number:
        raise InvalidArgument(f"the numbers of shards are never used again, so the next one must be {next_number}")
    shard = await request.server.sharding.changes.add_shard(name, factor, nodes, request.flag("replacelost"))
    if request.flag("dynamicnodedistribution"):
        await state.records.change_topology(shard.name, lambda known: database_topology.with_dynamic(known, True))
        shard = state.sharded.find(name).numbered(shard.number)
    added = {
        "DatabaseName": sharding.plain_name(shard.name),
        "ShardNumber": shard.number,
        "ShardTopology": shard.topology.for_clients(),
    }
    return json_response({**added, "RaftCommandIndex": request.server.state.raft_index}, status=201)


async def reshard(request: Request) -> Response:
    """Start to divide a database evenly among `shards` new shards. An unsharded database becomes a sharded one."""
    return await _begin(request, await _division(request))


async def split(request: Request) -> Response:
    """Start to replace the shard `shard` by `parts` new ones, by default two."""
    return await _begin(request, await _split(request))


async def merge(request: Request) -> Response:
    """Start to replace the shards that the values of `shard` name by one."""
    return await _begin(request, await _merge(request))


async def move_buckets(request: Request) -> Response:
    """Start to move the buckets from `fromBucket` to `toBucket` to the shard `toShard`, which gets a new number."""
    return await _begin(request, await _bucket_move(request))


async def preview_division(request: Request) -> Response:
    """Return the sizes and nodes of the shards that `divide` would make, or why it would be refused."""
    return await _preview(request, await _division(request))


async def preview_split(request: Request) -> Response:
    """Return the sizes and nodes of the shards that `split` would make, or why it would be refused."""
    return await _preview(request, await _split(request))


async def preview_merge(request: Request) -> Response:
    """Return the size and nodes of the shard that `merge` would make, or why it would be refused."""
    return await _preview(request, await _merge(request))


async def preview_bucket_move(request: Request) -> Response:
    """Return the sizes and nodes of the shards that `start` would make, or why it would be refused."""
    return await _preview(request, await _bucket_move(request))


async def cancel(request: Request) -> Response:
    """Cancel the resharding of a database or the moves of its shards, and delete what they have copied."""
    await request.server.sharding.changes.cancel(request.named_database())
    return Response(204)


async def set_rate(request: Request) -> Response:
    """Set `bytesPerSecond` for the running resharding of a database. 0 removes the limit."""
    request.required(RATE)
    await request.server.sharding.changes.set_rate(request.named_database(), _rate(request))
    return Response(204)


async def _division(request: Request) -> Change:
    name = request.named_database()
    factor = request.number("replicationfactor", 0, 0, 1_000)
    count = _required_number(request, "shards", limits.DATABASE_SHARDS_MAX, minimum=1)
    return await request.server.sharding.changes.division(name, count, factor)


async def _split(request: Request) -> Change:
    name = request.named_database()
    number = _shard_number(request, "shard")
    parts = request.number("parts", 2, 2, limits.DATABASE_SHARDS_MAX)
    return await request.server.sharding.changes.split(name, number, parts, f"a split of shard {number}")


async def _merge(request: Request) -> Change:
    name = request.named_database()
    texts = request.texts("shard")
    if not all(text.isascii() and text.isdecimal() and len(text) < 10 for text in texts):
        raise InvalidArgument("each value of 'shard' must be the number of a shard")
    return await request.server.sharding.changes.merge(name, [int(text) for text in texts])


async def _bucket_move(request: Request) -> Change:
    name = request.named_database("database")
    first = _required_number(request, "frombucket", BUCKET_COUNT - 1)
    last = _required_number(request, "tobucket", BUCKET_COUNT - 1, minimum=first)
    receiver = _shard_number(request, "toshard")
    return await request.server.sharding.changes.bucket_move(name, ((first, last + 1),), receiver)


async def _plan(request: Request, change: Change) -> Plan:
    nodes = [request.tag_of(node) for node in request.texts("node")]
    return await request.server.sharding.changes.plan(change, nodes)


async def _begin(request: Request, change: Change) -> Response:
    bytes_per_second = _rate(request)
    id = await request.server.sharding.changes.begin(await _plan(request, change), bytes_per_second)
    return _followed(request, change.name, id)


async def _preview(request: Request, change: Change) -> Response:
    return json_response(sharding_status.describe_plan(await _plan(request, change)))


def _rate(request: Request) -> int:
    return request.number(RATE, 0, 0, 2**53)


def _shard_number(request: Request, key: str) -> int:
    return _required_number(request, key, 2**31)


def _required_number(request: Request, key: str, maximum: int, minimum: int = 0) -> int:
    request.required(key)
    return request.number(key, minimum, minimum, maximum)


def _followed(request: Request, name: str, id: int) -> Response:
    """Respond with an operation of this server that follows a resharding. The resharding does not depend on it."""
    server = request.server
    operation = request.start_operation(server.operations, "Resharding", f"Resharding database: {name}")
    server.tasks.start(f"progress of the resharding of {name}", _follow(request, name, id, operation))
    return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag, "ReshardingId": id})


async def _follow(request: Request, name: str, id: int, operation: Operation) -> None:
    server = request.server
    try:
        while (shard_map := server.state.sharded.get(name)) is not None and shard_map.resharding_id == id:
            if operation.killed.is_set() and server.is_running:
                await server.sharding.changes.cancel(name)
            operation.progress = await sharding_status.progress(server.sharding.shards(name), shard_map)
            await asyncio.sleep(PROGRESS_S)
        operation.complete(_result(name, id, server.state.sharded.last_resharding(name)))
    except PynoriError as error:
        operation.fail(error)


def _result(name: str, id: int, ended: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return the result of a resharding that has ended. Raises OperationFailed unless it was completed."""
    if ended is None or ended["Id"] != id:
        raise OperationFailed(f"the resharding of database '{name}' has ended, and the database has changed since")
    if ended["Outcome"] != "Completed":
        raise OperationFailed(f"the resharding of database '{name}' has ended: {ended['Outcome']}")
    return {"Message": f"Database '{name}' has the new shards {', '.join(map(str, ended['Targets']))}", **ended}
