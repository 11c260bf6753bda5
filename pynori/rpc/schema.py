"""Protobuf messages as classes, and methods as values. The native codec and the reflection service both read them.

    class Pair(Message):
        name: Annotated[str, 1] = ""
        count: Annotated[int, 2, Type.UINT32] = 0      # without a type, an int is a uint64
        more: Annotated[Sequence[bytes], 3] = ()

A field whose default is None has presence: any other value is written, also a zero.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from enum import IntEnum
from types import NoneType
from typing import Any, NamedTuple, get_args, get_origin, get_type_hints

from msgspec import Struct
from pynori_core.rpc import Schema


class Type(IntEnum):
    """As FieldDescriptorProto.Type numbers them."""

    UINT64 = 4
    INT32 = 5
    BOOL = 8
    STRING = 9
    MESSAGE = 11
    BYTES = 12
    UINT32 = 13
    ENUM = 14


class Message(Struct, gc=False):
    """The base of all messages."""


class Field(NamedTuple):
    name: str
    number: int
    type: Type
    default: object
    is_repeated: bool
    target: Any  # the class of a message or of an enum


_SCALARS = {int: Type.UINT64, bool: Type.BOOL, str: Type.STRING, bytes: Type.BYTES}
_schemas_lock = threading.RLock()  # no other thread sees a schema that lacks fields
_schemas: dict[type[Message], Schema[Any]] = {}


class Method[Request: Message, Response: Message]:
    """One method of a service, such as `norikv.v1.Kv`."""

    __slots__ = (
        "decode_request", "decode_response", "frame_request", "frame_response", "name", "path", "request", "response",
        "service", "streams_requests", "streams_responses",
    )  # fmt: skip

    def __init__(
        self,
        service: str,
        name: str,
        request: type[Request],
        response: type[Response],
        *,
        streams_requests: bool = False,
        streams_responses: bool = False,
    ) -> None:
        self.service, self.name, self.request, self.response = service, name, request, response
        self.streams_requests, self.streams_responses = streams_requests, streams_responses
        self.path = f"/{service}/{name}".encode("ascii")
        self.decode_request, self.frame_request = schema_of(request).decode, schema_of(request).frame
        self.decode_response, self.frame_response = schema_of(response).decode, schema_of(response).frame


def schema_of[AnyMessage: Message](message: type[AnyMessage]) -> Schema[AnyMessage]:
    """The codec of a class."""
    with _schemas_lock:
        if message not in _schemas:
            _schemas[message] = schema = Schema(message)  # before its fields, which may lead back to it
            for field in fields_of(message):
                inner = schema_of(field.target) if field.type == Type.MESSAGE else None
                schema.add(field.name, field.number, field.type, field.default, field.is_repeated, inner)
        return _schemas[message]


def fields_of(message: type[Message]) -> Iterator[Field]:
    """Yield the fields of a message class, as its annotations declare them."""
    hints = get_type_hints(message, include_extras=True)
    defaults = message()
    for name in message.__struct_fields__:
        annotation, number, *explicit_types = get_args(hints[name])
        target = next((argument for argument in get_args(annotation) if argument is not NoneType), annotation)
        inferred_type = _SCALARS.get(target) or (Type.MESSAGE if issubclass(target, Message) else Type.ENUM)
        is_repeated = get_origin(annotation) is Sequence
        yield Field(
            name,
            number,
            explicit_types[0] if explicit_types else inferred_type,
            getattr(defaults, name),
            is_repeated,
            target,
        )
