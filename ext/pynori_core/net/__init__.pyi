import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from enum import IntEnum
from typing import Any, final

class HandOver(IntEnum):
    UNDER_LOAD = 0
    ALWAYS = 1
    ROTATING = 2

@final
class TlsContext:
    def __new__(
        cls,
        owner: object,
        address: int,
        find_function: Callable[[str], int],
        protocol: bytes,
        handshake_size_max: int,
    ) -> TlsContext: ...

@final
class Load:
    @property
    def is_high(self) -> bool: ...
    def note_step(self, input_count: int) -> None: ...
    def end_window(self, now_us: float, cpu_us: float) -> None: ...

@final
class Socket(asyncio.Transport):
    def write_compressed(self, before_size: bytes, after_size: bytes, body: bytes, coding: bytes) -> None: ...
    def start_tls(self, context: TlsContext, hello: bytes) -> None: ...

@final
class Network:
    def __new__(
        cls,
        loop: asyncio.AbstractEventLoop,
        thread_count_max: int,
        hand_over: HandOver,
        handshake_steps_max: int,
        zstd: tuple[int, ...] = (),
        gzip: tuple[int, ...] = (),
    ) -> Network: ...
    @property
    def load(self) -> Load: ...
    @property
    def codings(self) -> frozenset[bytes]: ...
    @property
    def threads_in_use(self) -> int: ...
    @property
    def socket_count(self) -> int: ...
    @property
    def move_count(self) -> int: ...
    def accept(self, listening_descriptor: int, create_protocol: Callable[[], asyncio.BaseProtocol]) -> None: ...
    def close(self) -> None: ...

class Frames:
    _receive: Callable[[int, bytes], object]
    _transport: asyncio.Transport | None
    _heard_at: float
    _sent_at: float
    def __init__(
        self, receive: Callable[[int, bytes], object], loop: asyncio.AbstractEventLoop, payload_bytes_max: int
    ) -> None: ...
    @property
    def _loop(self) -> asyncio.AbstractEventLoop: ...
    def send_soon(self, kind: int, payload: bytes) -> None: ...
    def _flush(self) -> None: ...
    def data_received(self, data: bytes) -> None: ...

class PlainCalls:
    channel: Any
    _lost: str
    _is_dismissed: bool
    def __init__(
        self,
        serve: Callable[[str, list[Any], AsyncIterator[Any] | None], Any],
        new_future: Callable[[], asyncio.Future[Any]],
        encode: Callable[[Any], bytes],
        decode: Callable[[bytes], Any],
        pulls: frozenset[str],
        payload_bytes_max: int,
    ) -> None: ...
    @property
    def _last_begun_id(self) -> int: ...
    @property
    def _calls(self) -> dict[int, asyncio.Future[Any]]: ...
    @property
    def _inputs(self) -> dict[int, AsyncIterator[Any]]: ...
    def call(
        self, name: str, arguments: Sequence[Any], input: AsyncIterator[Any] | None = None
    ) -> asyncio.Future[Any]: ...
    def _send(self, kind: int, content: Sequence[Any]) -> None: ...
    def receive(self, kind: int, payload: bytes) -> None: ...
