"""gRPC for servers and clients: the hash of keys, protobuf, and calls over libnghttp2."""

import asyncio
from collections.abc import Callable
from typing import Any

_Fields = tuple[tuple[bytes, bytes], ...]

METADATA_SIZE_BYTES_MAX: int

def xxh64(data: bytes) -> int: ...
def shard_of(key: bytes, shard_count: int) -> int: ...
def now() -> float: ...
def load_library(path: bytes) -> None: ...

class Schema[Message]:
    def __init__(self, make: Callable[..., Message]) -> None: ...
    def add(
        self, name: str, number: int, type: int, default: object, is_repeated: bool, schema: Schema[Any] | None
    ) -> None: ...
    def decode(self, data: bytes) -> Message: ...
    def encode(self, message: Message) -> bytes: ...
    def frame(self, message: Message) -> bytes: ...

class Compressed(bytes): ...

class Memory:
    size_bytes: int

class Call:
    session: Any
    id: int
    began: float
    path: bytes
    is_post: bool
    has_user_agent: bool
    is_grpc: bool
    timeout: float
    status: int
    fields: dict[bytes, bytes] | None
    messages: list[bytes]
    expected: int
    is_malformed: bool
    has_ended: bool
    is_closed: bool
    error_code: int
    header_bytes: int
    unsent: int
    is_finished: bool
    is_followed: bool
    state: Any
    caller: Any
    reserved: int
    def elapsed_ms(self) -> float: ...
    def pop(self) -> bytes: ...
    def send(self, frame: bytes) -> None: ...
    def reply(self, frame: bytes) -> None: ...
    def finish(self, trailers: _Fields) -> None: ...
    def reset(self, error_code: int) -> None: ...
    def grant(self) -> None: ...

class Session:
    transport: asyncio.Transport
    memory: Memory
    message_bytes_max: int
    calls: dict[int, Call]
    abandoned: int
    is_leaving: bool
    is_paused: bool
    has_heard: bool
    def open(
        self,
        transport: asyncio.BaseTransport,
        call_soon: Callable[[Callable[[], None]], object],
        memory: Memory,
        message_bytes_max: int,
        streams_max: int,
    ) -> None: ...
    def close(self) -> None: ...
    def data_received(self, data: bytes) -> None: ...
    def flush(self) -> None: ...
    def request(self, pairs: _Fields) -> Call: ...
    def ping(self) -> None: ...
    def announce_end(self) -> None: ...
    def go_away(self, error_code: int, cause: bytes) -> None: ...
