"""Describes methods and their messages as protobuf descriptors, for the reflection service.

The classes mirror the parts of protobuf's `descriptor.proto` that are needed. Each package becomes one file.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from typing import Annotated, Any

from pynori.rpc.schema import Field, Message, Method, Type, fields_of

_OPTIONAL, _REPEATED = 1, 3  # labels of fields


class FieldDescriptor(Message):
    name: Annotated[str, 1] = ""
    number: Annotated[int, 3] = 0
    label: Annotated[int, 4] = 0
    type: Annotated[int, 5] = 0
    type_name: Annotated[str, 6] = ""
    oneof_index: Annotated[int | None, 9] = None
    json_name: Annotated[str, 10] = ""


class Named(Message):
    """A oneof, or a value of an enum."""

    name: Annotated[str, 1] = ""
    number: Annotated[int | None, 2] = None


class EnumDescriptor(Message):
    name: Annotated[str, 1] = ""
    value: Annotated[Sequence[Named], 2] = ()


class MessageOptions(Message):
    map_entry: Annotated[bool, 7] = False


class MessageDescriptor(Message):
    name: Annotated[str, 1] = ""
    field: Annotated[Sequence[FieldDescriptor], 2] = ()
    nested_type: Annotated[Sequence[MessageDescriptor], 3] = ()
    enum_type: Annotated[Sequence[EnumDescriptor], 4] = ()
    options: Annotated[MessageOptions | None, 7] = None
    oneof_decl: Annotated[Sequence[Named], 8] = ()


class MethodDescriptor(Message):
    name: Annotated[str, 1] = ""
    input_type: Annotated[str, 2] = ""
    output_type: Annotated[str, 3] = ""
    client_streaming: Annotated[bool, 5] = False
    server_streaming: Annotated[bool, 6] = False


class ServiceDescriptor(Message):
    name: Annotated[str, 1] = ""
    method: Annotated[Sequence[MethodDescriptor], 2] = ()


class FileDescriptor(Message):
    name: Annotated[str, 1] = ""
    package: Annotated[str, 2] = ""
    message_type: Annotated[Sequence[MessageDescriptor], 4] = ()
    service: Annotated[Sequence[ServiceDescriptor], 6] = ()
    syntax: Annotated[str, 12] = ""


def describe(name: str, package: str, methods: Sequence[Method[Any, Any]]) -> FileDescriptor:
    """The file with the methods of one package, and the messages that they reach."""
    messages = dict.fromkeys(_reached(side for method in methods for side in (method.request, method.response)))
    services = [
        ServiceDescriptor(
            service.removeprefix(f"{package}."),
            [_method(package, method) for method in methods if method.service == service],
        )
        for service in dict.fromkeys(method.service for method in methods)
    ]
    outermost = [_message(package, message) for message in messages if "." not in message.__qualname__]
    return FileDescriptor(name, package, outermost, services, "proto3")


def symbols(file: FileDescriptor) -> Iterator[str]:
    """The full names of its services, methods and types."""
    for service in file.service:
        yield f"{file.package}.{service.name}"
        yield from (f"{file.package}.{service.name}.{method.name}" for method in service.method)
    for message in file.message_type:
        yield f"{file.package}.{message.name}"
        for inner in (message.nested_type, message.enum_type, message.field):
            yield from (f"{file.package}.{message.name}.{member.name}" for member in inner)


def _reached(messages: Iterable[type[Message]]) -> Iterator[type[Message]]:
    """Yield these message classes, and all that their fields refer to."""
    for message in messages:
        yield message
        yield from _reached(field.target for field in fields_of(message) if field.type == Type.MESSAGE)


def _method(package: str, method: Method[Any, Any]) -> MethodDescriptor:
    request, response = (f".{package}.{message.__name__}" for message in (method.request, method.response))
    return MethodDescriptor(method.name, request, response, method.streams_requests, method.streams_responses)


def _message(package: str, message: type[Message]) -> MessageDescriptor:
    nested_classes = [nested for nested in vars(message).values() if isinstance(nested, type)]
    return MessageDescriptor(
        message.__name__,
        [_field(package, field, field.name in message.ONE_OF[1:]) for field in fields_of(message)],
        [_message(package, nested) for nested in nested_classes if issubclass(nested, Message)],
        [
            EnumDescriptor(nested.__name__, [Named(value.name, value.value) for value in nested])
            for nested in nested_classes
            if issubclass(nested, IntEnum)
        ],
        MessageOptions(True) if message.IS_MAP_ENTRY else None,
        [Named(name) for name in message.ONE_OF[:1]],
    )


def _field(package: str, field: Field, is_in_one_of: bool) -> FieldDescriptor:
    first, *others = field.name.split("_")
    return FieldDescriptor(
        field.name,
        field.number,
        _REPEATED if field.is_repeated else _OPTIONAL,
        field.type,
        f".{package}.{field.target.__qualname__}" if field.type in (Type.MESSAGE, Type.ENUM) else "",
        0 if is_in_one_of else None,
        first + "".join(word.capitalize() for word in others),
    )
