"""A gRPC service for tests, with a method of each kind, and frames of HTTP/2 that are written by hand."""

import asyncio
from collections.abc import Iterator
from typing import NamedTuple

from pynori.rpc.connection import Connection, Route
from pynori.rpc.health import health_routes
from pynori.rpc.library import require_library
from pynori.rpc.messages import KeyValue
from pynori.rpc.reflection import with_reflection
from pynori.rpc.schema import Method
from pynori.rpc.server import RpcServer
from pynori.rpc.status import RpcError, Status
from pynori.rpc.stream import Stream, streaming

SERVICE = "norikv.v1.Echo"
SAME = Method(SERVICE, "Same", KeyValue, KeyValue)
SLOW = Method(SERVICE, "Slow", KeyValue, KeyValue)
FLOOD = Method(SERVICE, "Flood", KeyValue, KeyValue, streams_responses=True)
COUNT = Method(SERVICE, "Count", KeyValue, KeyValue, streams_requests=True)
CHAT = Method(SERVICE, "Chat", KeyValue, KeyValue, streams_requests=True, streams_responses=True)

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM, END_HEADERS = 1, 4


class Echo:
    """`Slow` and `Count` wait for the gate. `Flood` sends its request for ever. The keys `fail` and `raise` do so."""

    def __init__(self, budget_bytes: int = 256 << 20) -> None:
        require_library()
        self.gate = asyncio.Event()
        self.running = self.sent = 0
        routes = [
            Route(SAME, self.same),
            *(streaming(each, getattr(self, each.name.lower())) for each in (SLOW, FLOOD, COUNT, CHAT)),
            *health_routes([SERVICE], lambda: self.gate.is_set() and not self.server.is_stopping),
        ]
        self.server = RpcServer(with_reflection(routes), budget_bytes)

    def connection(self) -> Connection:
        return Connection(self.server)

    def same(self, call, request: KeyValue) -> None:
        if request.key == b"fail":
            raise RpcError(Status.ABORTED, request.value.decode(errors="replace"))
        if request.key == b"raise":
            raise KeyError("a secret")
        call.reply(SAME.frame_response(request))

    async def slow(self, stream: Stream, request: KeyValue) -> KeyValue:
        self.running += 1
        try:
            await self.gate.wait()
            return KeyValue(request.key)
        finally:
            self.running -= 1

    async def flood(self, stream: Stream, request: KeyValue) -> None:
        self.running += 1
        try:
            while True:
                await stream.send(request)
                self.sent += 1
        finally:
            self.running -= 1

    async def count(self, stream: Stream, _: None) -> KeyValue:
        await self.gate.wait()
        size_bytes = 0
        while (request := await stream.receive()) is not None:
            size_bytes += len(request.value)
        return KeyValue(ttl_ms=size_bytes)

    async def chat(self, stream: Stream, _: None) -> None:
        while (request := await stream.receive()) is not None:
            await stream.send(request)


class Pipe(asyncio.Transport):
    """A connection of the server without a socket."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self.connection = connection
        self.written = bytearray()
        self.is_closed = False
        connection.connection_made(self)

    def write(self, data) -> None:
        self.written += data

    def is_closing(self) -> bool:
        return self.is_closed

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            asyncio.get_running_loop().call_soon(self.connection.connection_lost, None)

    abort = close

    def pause_reading(self) -> None:
        pass

    resume_reading = pause_reading

    async def feed(self, *pieces: bytes) -> None:
        for piece in pieces:
            if not self.is_closed:
                self.connection.data_received(piece)
        for _ in range(5):
            await asyncio.sleep(0)

    def frames(self, kind: int, stream: int | None = None) -> list[Frame]:
        return [each for each in parse(bytes(self.written)) if each.kind == kind and stream in (None, each.stream)]


class Frame(NamedTuple):
    kind: int
    flags: int
    stream: int
    payload: bytes


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def parse(data: bytes) -> Iterator[Frame]:
    at = 0
    while at < len(data):
        end = at + 9 + int.from_bytes(data[at : at + 3])
        yield Frame(data[at + 3], data[at + 4], int.from_bytes(data[at + 5 : at + 9]), data[at + 9 : end])
        at = end


def head(stream: int, path: bytes, flags: int = 0, **more: str) -> bytes:
    """The HEADERS of a call, with literal fields of less than 127 bytes."""
    fields = {":method": "POST", ":scheme": "http", ":authority": "a", ":path": path.decode()}
    fields |= {"content-type": "application/grpc"} | {name.replace("_", "-"): each for name, each in more.items()}
    block = b"".join(b"\0%c%b%c%b" % (len(k), k.encode(), len(v), v.encode()) for k, v in fields.items())
    return frame(HEADERS, END_HEADERS | flags, stream, block)


def prefixed(message: bytes, flag: int = 0) -> bytes:
    return bytes((flag,)) + len(message).to_bytes(4) + message


def body(stream: int, data: bytes, flags: int = END_STREAM) -> bytes:
    pieces = [data[at : at + 16384] for at in range(0, len(data), 16384)] or [b""]
    return b"".join(frame(DATA, 0, stream, each) for each in pieces[:-1]) + frame(DATA, flags, stream, pieces[-1])


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0) + frame(SETTINGS, 1, 0)
