import asyncio
from collections.abc import Callable
from enum import IntEnum
from typing import final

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
