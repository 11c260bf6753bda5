"""The routes that administer the key-value service: the status of its shards, transfers, snapshots and restores."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any

from pynori.backup import names
from pynori.backup.destinations import Destination
from pynori.errors import InvalidArgument, OperationFailed, PynoriError
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.runtime.time.clock import wire_time
from pynori.server.base.bodies import NUMBER, SWITCH, TEXT, TEXTS, typed
from pynori.server.databases.relocation import shards_in_doubt
from pynori.server.tasks.backups.definition import LOCAL, S3, Configuration, configuration_of, destination_kinds

if TYPE_CHECKING:
    from pynori.server.keyvalue.service import KvService
    from pynori.server.keyvalue.snapshots import Made, Progress


async def status(request: Request) -> Response:
    """Return the key-value nodes, and each used shard's replicas and leader; with `votes`, the replicas in doubt."""
    placement = _service(request).placement()
    if request.flag("votes"):
        in_doubt = await shards_in_doubt(request.server.state)
        for node in placement["Nodes"]:
            node["CannotVote"] = len(in_doubt.get(node["Tag"], ()))
    return json_response(placement)


def transfer(request: Request) -> Response:
    """Start an operation that moves `Shard` to the nodes in `Replicas`, or its lead to `Leader`."""
    from pynori.rpc.messages import ShardInfo, ShardReplica

    service, body = _service(request), typed(request.json_object(), Shard=NUMBER, Replicas=TEXTS, Leader=TEXT)
    shard, leader = body.get("Shard"), body.get("Leader")
    nodes = body.get("Replicas") or ([leader] if leader else [])
    if shard is None or (leader and leader not in nodes):
        raise InvalidArgument("a transfer must have a 'Shard', and its 'Leader' must be one of its 'Replicas'")
    request.note(shard=shard, nodes=nodes)

    async def work(progress: Progress) -> dict[str, Any]:
        moved = await service.transfer_shard(ShardInfo(shard, [ShardReplica(each, each == leader) for each in nodes]))
        leads = next((each.node_id for each in moved.replicas if each.leader), None)
        return {"Replicas": [each.node_id for each in moved.replicas], "Leader": leads}

    return _start_operation(request, "ShardTransfer", f"Transfer of shard {shard}", work)


def snapshot(request: Request) -> Response:
    """Start an operation that writes a snapshot of `Shard`, or of all shards, to a destination of backups."""
    service, body = _service(request), typed(request.json_object(), Shard=NUMBER)
    configuration = _configuration(body)
    destination, key = _destination(service, configuration), service.snapshots.key_for(configuration)
    request.note(shard=body.get("Shard"), destination=str(destination))

    async def work(progress: Progress) -> dict[str, Any]:
        return _result(await service.snapshots.take(destination, body.get("Shard"), key, "", progress))

    return _start_operation(request, "ShardSnapshot", f"Snapshot to {destination}", work)


async def list_snapshots(request: Request) -> Response:
    """List the snapshots of shards in a folder or a bucket, oldest first."""
    from pynori.server.keyvalue.snapshot_files import SUFFIX

    destination = _destination(_service(request), _configuration(request.json_object()))
    snapshots = [file for file in await asyncio.to_thread(destination.list) if file.name.endswith(SUFFIX)]
    listed = [
        {"Name": file.name, "SizeBytes": file.size_bytes, "At": wire_time(names.time_of(file.name))}
        for file in snapshots
    ]
    return json_response({"Location": str(destination), "Snapshots": listed})


def restore(request: Request) -> Response:
    """Start an operation that restores `Shard`, or all, from the snapshot `Name`. `Replace` allows overwriting keys."""
    service, body = _service(request), typed(request.json_object(), Shard=NUMBER, Name=TEXT, Replace=SWITCH)
    configuration = _configuration(body)
    source, name, shard = _destination(service, configuration), body.get("Name") or "", body.get("Shard")
    request.note(shard=shard, source=source.address_of(name))

    async def work(progress: Progress) -> dict[str, Any]:
        may_replace = bool(body.get("Replace"))
        return _result(await service.snapshots.restore(source, name, shard, configuration.key, may_replace, progress))

    return _start_operation(request, "ShardRestore", f"Restore from {source.address_of(name)}", work)


def schedules(request: Request) -> Response:
    """Return the snapshot schedules with their statuses."""
    return json_response({"Schedules": _service(request).schedules.shapes()})


async def put_schedule(request: Request) -> Response:
    """Create or replace the snapshot schedule `Name`. It has the fields of a backup task."""
    service, body = _service(request), typed(request.json_object(), Name=TEXT, MentorNode=TEXT)
    service.hosting()
    request.note(name=body.get("Name"))
    await service.schedules.put(body)
    return Response(204)


async def delete_schedule(request: Request) -> Response:
    """Delete the snapshot schedule `name`. Its snapshots are kept."""
    service = _service(request)
    service.hosting()
    await service.schedules.delete(request.required("name"))
    return Response(204)


def _service(request: Request) -> KvService:
    if request.server.kv is None:
        raise OperationFailed("this node does not run the key-value service. Start it with --rpc-addr, or ask another.")
    return request.server.kv


def _configuration(body: Mapping[str, Any]) -> Configuration:
    """Parse the backup settings in a body. They may name one destination, or none for the node's default folder."""
    kinds = destination_kinds(body)
    if len(kinds) > 1:
        raise InvalidArgument(f"this request must have one destination, got {', '.join(kinds)}")
    return configuration_of(body, needs_destination=False)


def _destination(service: KvService, configuration: Configuration) -> Destination:
    if S3 in configuration.destinations:
        return service.snapshots.destination(configuration, S3)
    return service.snapshots.folder(configuration.destinations.get(LOCAL, {}).get("FolderPath", ""))


def _result(made: Made) -> dict[str, Any]:
    return {"File": made.address, "Shards": made.shards, "SizeBytes": made.size_bytes}


def _start_operation(
    request: Request, kind: str, description: str, work: Callable[[Progress], Awaitable[dict[str, Any]]]
) -> Response:
    """Run `work` in the background as an operation of the server, and respond with the operation's id."""
    server = request.server
    operation = request.start_operation(server.operations, kind, description)

    def progress(done: int, total: int) -> None:
        operation.progress = {"Processed": done, "Total": total}
        operation.check_killed()

    async def run() -> None:
        try:
            operation.complete(await work(progress))
        except BaseException as error:
            operation.fail(error)
            if not isinstance(error, PynoriError):
                raise

    server.tasks.start(description, run())
    return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag})
