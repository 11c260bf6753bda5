"""The standard health service, `grpc.health.v1.Health`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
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


class HealthListRequest(Message):
    pass


class HealthListResponse(Message):
    class StatusesEntry(Message):
        key: Annotated[str, 1] = ""
        value: Annotated[HealthCheckResponse | None, 2] = None

    statuses: Annotated[Sequence[StatusesEntry], 1] = ()


CHECK = Method(SERVICE, "Check", HealthCheckRequest, HealthCheckResponse)
LIST = Method(SERVICE, "List", HealthListRequest, HealthListResponse)
WATCH = Method(SERVICE, "Watch", HealthCheckRequest, HealthCheckResponse, streams_responses=True)
Serving = HealthCheckResponse.ServingStatus


def health_routes(services: Collection[str], is_ready: Callable[[], bool]) -> list[Route]:
    """All `services`, and the server as a whole, have one status. `is_ready` must be false during a stop."""

    def status_of(service: str) -> HealthCheckResponse.ServingStatus:
        if service and service not in services:
            return Serving.SERVICE_UNKNOWN
        return Serving.SERVING if is_ready() else Serving.NOT_SERVING

    async def check(stream: Stream, request: HealthCheckRequest) -> HealthCheckResponse:
        status = status_of(request.service)
        if status == Serving.SERVICE_UNKNOWN:
            raise RpcError(Status.NOT_FOUND, f"there is no service '{request.service[:200]}'")
        return HealthCheckResponse(status)

    async def list_all(stream: Stream, request: HealthListRequest) -> HealthListResponse:
        response = HealthCheckResponse(status_of(""))
        return HealthListResponse([HealthListResponse.StatusesEntry(name, response) for name in ("", *services)])

    async def watch(stream: Stream, request: HealthCheckRequest) -> None:
        sent = Serving.UNKNOWN

        def send_change() -> None:
            nonlocal sent
            status = status_of(request.service)
            if status != sent:
                sent = status
                stream.call.send(WATCH.frame_response(HealthCheckResponse(status)))

        stream.before_end = send_change
        while True:
            if not stream.call.unsent:
                send_change()
            await asyncio.sleep(limits.RPC_TICK_MS / 1_000)

    return [streaming(CHECK, check), streaming(LIST, list_all), streaming(WATCH, watch)]
