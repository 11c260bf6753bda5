"""The standard health service, `grpc.health.v1.Health`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from enum import IntEnum
from typing import Annotated

from pynori import limits
from pynori.rpc.connection import Route
from pynori.rpc.schema import Message, Method
from pynori.rpc.status import RpcError, Status
from pynori.rpc.stream import Stream, streaming

SERVICE = "grpc.health.v1.Health"


class HealthCheckRequest(Message):
    service: Annotated[str, 1] = ""


class HealthCheckResponse(Message):
    class ServingStatus(IntEnum):
        UNKNOWN = 0
        SERVING = 1
        NOT_SERVING = 2
        SERVICE_UNKNOWN = 3

    status: Annotated[ServingStatus, 1] = ServingStatus.UNKNOWN


CHECK = Method(SERVICE, "Check", HealthCheckRequest, HealthCheckResponse)
WATCH = Method(SERVICE, "Watch", HealthCheckRequest, HealthCheckResponse, streams_responses=True)
Serving = HealthCheckResponse.ServingStatus


def health_routes(services: Collection[str], is_ready: Callable[[], bool]) -> list[Route]:
    """All `services`, and the server as a whole, have one status."""

    def status_of(service: str) -> HealthCheckResponse.ServingStatus:
        if service and service not in services:
            return Serving.SERVICE_UNKNOWN
        return Serving.SERVING if is_ready() else Serving.NOT_SERVING

    async def check(stream: Stream, request: HealthCheckRequest) -> HealthCheckResponse:
        status = status_of(request.service)
        if status == Serving.SERVICE_UNKNOWN:
            raise RpcError(Status.NOT_FOUND, f"there is no service '{request.service[:200]}'")
        return HealthCheckResponse(status)

    async def watch(stream: Stream, request: HealthCheckRequest) -> None:
        sent = Serving.UNKNOWN
        while True:
            if (status := status_of(request.service)) != sent:
                await stream.send(HealthCheckResponse(sent := status))
            await asyncio.sleep(limits.RPC_TICK_MS / 1_000)

    return [streaming(CHECK, check), streaming(WATCH, watch)]
