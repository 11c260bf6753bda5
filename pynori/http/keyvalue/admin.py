"""The methods of `norikv.v1.Admin`. Each call is a line of the audit log."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from pynori.http.core.access import Permission
from pynori.http.core.audit import AuditLine
from pynori.rpc import methods
from pynori.rpc.connection import Route
from pynori.rpc.messages import ShardInfo
from pynori.rpc.schema import Method
from pynori.rpc.stream import Stream, streaming
from pynori.runtime.net.address import without_users
from pynori.server.keyvalue.service import KvService
from pynori.server.security.audit import AuditLog

_NOTED_SIZE_MAX = 200  # characters of a name in the audit log
_NOTED_REPLICAS_MAX = 20


def admin_routes(service: KvService, audit: AuditLog | None) -> list[Route]:
    def audited(method: Method[ShardInfo, ShardInfo], run: Callable[[ShardInfo], Awaitable[ShardInfo]]) -> Route:
        async def handle(stream: Stream, request: ShardInfo) -> ShardInfo:
            if audit is None:
                return await run(request)
            caller = stream.call.session.caller_of(stream.call)
            line = AuditLine(audit, caller, f"gRPC {method.path.decode('ascii')}", "", {})
            line.details.update(
                shard=request.id,
                snapshot=without_users(request.snapshot).partition("?")[0][:_NOTED_SIZE_MAX],
                nodes=[each.node_id[:_NOTED_SIZE_MAX] for each in request.replicas[:_NOTED_REPLICAS_MAX]],
            )
            try:
                response = await run(request)
            except (Exception, asyncio.CancelledError) as error:
                line.write(error)
                raise
            line.write(None)
            return response

        return streaming(method, handle, Permission.OPERATOR)

    return [
        audited(methods.SNAPSHOT_SHARD, lambda shard: service.snapshot_shard(shard.id, shard.snapshot)),
        audited(methods.RESTORE_SHARD, lambda shard: service.restore_shard(shard.id, shard.snapshot)),
        audited(methods.TRANSFER_SHARD, service.transfer_shard),
    ]
