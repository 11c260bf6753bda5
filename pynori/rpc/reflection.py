"""The standard reflection service in its versions v1 and v1alpha, by which tools such as grpcurl find the methods."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import Annotated, Any

import msgspec

from pynori.rpc.connection import Route
from pynori.rpc.schema import Message, Method, Type
from pynori.rpc.status import Status
from pynori.rpc.stream import Stream, streaming


class DescribedFile(msgspec.Struct):
    """A .proto file as protoc has compiled it. `ci/descriptors` writes these into descriptors.json."""

    descriptor: bytes  # a FileDescriptorProto
    symbols: str  # the full names of its services, methods, types and fields, with spaces between them


def described_files() -> dict[str, DescribedFile]:
    """Return the files that the service describes, by their names."""
    content = Path(__file__).with_name("descriptors.json").read_bytes()
    return msgspec.json.decode(content, type=dict[str, DescribedFile])


class ExtensionRequest(Message):
    containing_type: Annotated[str, 1] = ""
    extension_number: Annotated[int, 2, Type.INT32] = 0


class ServerReflectionRequest(Message):
    host: Annotated[str, 1] = ""
    file_by_filename: Annotated[str | None, 3] = None
    file_containing_symbol: Annotated[str | None, 4] = None
    file_containing_extension: Annotated[ExtensionRequest | None, 5] = None
    all_extension_numbers_of_type: Annotated[str | None, 6] = None
    list_services: Annotated[str | None, 7] = None


class FileDescriptorResponse(Message):
    file_descriptor_proto: Annotated[Sequence[bytes], 1] = ()


class ExtensionNumberResponse(Message):
    base_type_name: Annotated[str, 1] = ""
    extension_number: Annotated[Sequence[int], 2, Type.INT32] = ()


class ServiceResponse(Message):
    name: Annotated[str, 1] = ""


class ListServiceResponse(Message):
    service: Annotated[Sequence[ServiceResponse], 1] = ()


class ErrorResponse(Message):
    error_code: Annotated[int, 1, Type.INT32] = 0
    error_message: Annotated[str, 2] = ""


class ServerReflectionResponse(Message):
    valid_host: Annotated[str, 1] = ""
    original_request: Annotated[ServerReflectionRequest | None, 2] = None
    file_descriptor_response: Annotated[FileDescriptorResponse | None, 4] = None
    all_extension_numbers_response: Annotated[ExtensionNumberResponse | None, 5] = None
    list_services_response: Annotated[ListServiceResponse | None, 6] = None
    error_response: Annotated[ErrorResponse | None, 7] = None


V1, V1ALPHA = (
    Method(
        f"grpc.reflection.{version}.ServerReflection",
        "ServerReflectionInfo",
        ServerReflectionRequest,
        ServerReflectionResponse,
        streams_requests=True,
        streams_responses=True,
    )
    for version in ("v1", "v1alpha")
)


def with_reflection(routes: list[Route]) -> list[Route]:
    """The routes, and those that describe them."""
    reflection = _Reflection([*(route.method for route in routes), V1, V1ALPHA])
    return [*routes, streaming(V1, reflection.serve), streaming(V1ALPHA, reflection.serve)]


class _Reflection:
    def __init__(self, methods: list[Method[Any, Any]]) -> None:
        self._methods = methods

    async def serve(self, stream: Stream, _: None) -> None:
        while (request := await stream.receive()) is not None:
            await stream.send(self._respond(request))

    @cached_property
    def _files(self) -> dict[str, bytes]:
        """The encoded descriptors, by the name of the file and by each name in it."""
        files = {}
        for name, file in described_files().items():
            files.update(dict.fromkeys((name, *file.symbols.split()), file.descriptor))
        return files

    def _respond(self, request: ServerReflectionRequest) -> ServerReflectionResponse:
        response = ServerReflectionResponse(request.host, request)
        name = request.file_by_filename or request.file_containing_symbol or request.all_extension_numbers_of_type or ""
        if request.list_services is not None:
            services = sorted({method.service for method in self._methods})
            response.list_services_response = ListServiceResponse([ServiceResponse(service) for service in services])
        elif name not in self._files:
            response.error_response = ErrorResponse(Status.NOT_FOUND, f"there is no file or symbol '{name[:200]}'")
        elif request.all_extension_numbers_of_type:
            response.all_extension_numbers_response = ExtensionNumberResponse(name)
        else:
            response.file_descriptor_response = FileDescriptorResponse([self._files[name]])
        return response
