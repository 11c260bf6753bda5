"""The native reader takes only requests that llhttp takes, and gives their handlers the same."""

import asyncio
import gzip
import random
from typing import Any

from pynori.http.connection.protocol import Connection
from pynori.http.core.access import Permission
from pynori.http.core.request import Request, Route, raw
from pynori.http.core.response import Response
from pynori.http.core.router import Router
from pynori.runtime.files.zstd import zstd

FIELDS = [
    b"Accept: */*", b"Connection: Keep-Alive", b"Connection: close", b'If-None-Match: "A:1"', b"X-Empty:", b"X-A:b",
    b"X-Blank:  a ", b"Host: other", b"Origin: http://b", b"Content-Length: 2", b"Proxy-Connection: close", b"X: \xc3",
    b"Transfer-Encoding: gzip", b'Topology-Etag: "0"', b"Content-Encoding: br",
]  # fmt: skip


def echo(request: Request) -> Response:
    return Response(200, repr((request.method, request.url, request.fields, request.body)).encode())


class Sink:
    """A transport that keeps what is written, without the date."""

    def __init__(self) -> None:
        self.written: list[Any] = []

    def write(self, data: bytes) -> None:
        self.written += [line for line in data.split(b"\r\n") if not line.startswith(b"Date: ")]

    def close(self) -> None:
        self.written.append(None)

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return None in self.written


def random_request(dice: random.Random) -> list[bytes]:
    """In the pieces in which it arrives."""
    method = dice.choice([b"GET", b"HEAD", b"POST", b"POST", b"POST", b"PUT"])
    fields = [b"Host: localhost:1", *dice.sample(FIELDS, dice.choice([0, 0, 1, 2]))]
    body = dice.choice([b"", b"{}", b"x" * 30])
    if dice.random() < 0.2:
        coding, body = dice.choice([(b"gzip", gzip.compress(body)), (b"zstd", zstd.compress(body)), (b"gzip", body)])
        fields.append(b"Content-Encoding: " + coding)
    if dice.random() < 0.4:
        fields.append(b"Transfer-Encoding: chunked")
        body = b"".join(b"%X\r\n%b\r\n" % (len(each), each) for each in (body[:11], body[11:]) if each) + b"0\r\n\r\n"
    elif body:
        fields.append(b"content-length: %d" % len(body))
    target = dice.choice([b"/echo", b"/echo?", b"/ECHO?&a=%2F?b", b"/echo?a#b", b"/none"])
    head = b"\r\n".join([b"%b %b HTTP/1.1" % (method, target), *dice.sample(fields, len(fields)), b"", b""])
    text = head + body
    if dice.random() < 0.3:
        at = dice.randrange(len(text))
        text = (
            text[:at]
            + dice.choice([b"", *(bytes([each]) for each in b" \t\r\n\0:;0f")])
            + text[at + dice.randrange(2) :]
        )
    cut = dice.choice([len(text), len(head), dice.randrange(len(text))])
    return [each for each in (text[:cut], text[cut:]) if each]


class Counting(Connection):
    parsed = 0

    def parse(self, data: bytes) -> None:
        self.parsed += 1
        super().parse(data)


def test_both_readers_give_the_same_request(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            listener, dice, plain_count = api.door.listener, random.Random(1), 0
            routes = [Route("GET", "/echo", echo, Permission.NONE), raw("POST", "/echo", echo, Permission.NONE)]
            listener.find = Router(routes).find
            for _ in range(4_000):
                native, general = Counting(listener), Counting(listener)
                native.transport, general.transport = Sink(), Sink()
                for pieces in (random_request(dice) for _ in range(3)):
                    for piece in pieces:
                        native.data_received(piece)
                        general.parse(piece)
                    native.release_held()
                    assert native.transport.written == general.transport.written, pieces
                    plain_count += not native.parsed
            assert plain_count > 700

    run(main())


def test_a_body_that_does_not_come_is_refused(run, open_api) -> None:
    """A head that is held back meets the end of its connection like any other."""

    async def main() -> None:
        async with open_api() as api:
            head = b"PUT /databases/db/docs?id=a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 7\r\n\r\n"
            assert await api.door.send(head + b"{") == b""
            reader, writer = await api.door.connect()
            for piece in (head, *(bytes([each]) for each in b'{"a":1}')):
                writer.write(piece)
                await writer.drain()
                await asyncio.sleep(0)
            assert (await reader.readline()).startswith(b"HTTP/1.1 201")
            writer.close()

    run(main())
