"""Compression in the transport changes neither the content nor the order of responses, on any of its pollers."""

import asyncio
import gzip
import random

import pytest

from pynori.config import Settings
from pynori.http.connection import network
from pynori.http.connection.protocol import Connection
from pynori.http.core import compression
from pynori.http.core.access import Permission
from pynori.http.core.request import Route
from pynori.http.core.response import Deferred, Response
from pynori.runtime.files.zstd import zstd
from tests.net.modes import MODES

DECOMPRESS = {"zstd": zstd.decompress, "gzip": gzip.decompress, None: bytes}
SIZES = [10, 4_095, 4_096, 16_384, 16_385, 70_000, 1 << 20, (1 << 20) + 1]


def body_for(size, kind):
    """Return a body that is the same for the same arguments. Noise cannot be compressed."""
    dice = random.Random(size)
    if kind == "noise":
        return dice.randbytes(size)
    return (dice.randbytes(200).hex().encode() * (size // 400 + 1))[:size]


def at_once(request):
    size, kind = request.query_text.split("-")
    return Response(201, body_for(int(size), kind), b"X-Size: %b\r\n" % size.encode(), b"text/plain")


def deferred(request):
    loop = asyncio.get_running_loop()
    future = loop.create_future()
    loop.call_soon(future.set_result, request)
    return Deferred(future, at_once)


async def in_task(request):
    await asyncio.sleep(0)
    return at_once(request)


ROUTES = [Route("GET", f"/{handler.__name__}", handler, Permission.NONE) for handler in (at_once, deferred, in_task)]


def request_for(path, size, kind, coding):
    return f"GET {path}?{size}-{kind} HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: {coding}\r\n\r\n".encode()


@pytest.fixture(autouse=True, params=MODES)
def transport_mode(request, monkeypatch):
    settings = Settings(**MODES[request.param])
    monkeypatch.setattr("pynori.http.connection.listener.create_network", lambda _: network.create_network(settings))


@pytest.fixture
def python_does_not_compress(monkeypatch):
    monkeypatch.setattr(Connection, "compress", None)


@pytest.mark.parametrize("coding", ["zstd", "gzip", "identity"])
def test_pipelined_responses_keep_their_order_and_content(run, open_door, python_does_not_compress, coding):
    async def converse(door, seed):
        dice = random.Random(seed)
        asked = [
            (dice.choice(["/at_once", "/deferred", "/in_task"]), dice.choice(SIZES), dice.choice(["text", "noise"]))
            for _ in range(dice.randint(1, 6))
        ]
        responses = await door.ask(b"".join(request_for(*arguments, coding) for arguments in asked))
        for (_, size, kind), response in zip(asked, responses, strict=True):
            is_compressed = coding != "identity" and 4_096 <= size <= 1 << 20
            assert response.fields.get("content-encoding") == (coding if is_compressed else None)
            assert response.status == 201
            assert response.fields["x-size"] == str(size)
            assert response.fields["content-type"] == "text/plain"
            assert DECOMPRESS[response.fields.get("content-encoding")](response.body) == body_for(size, kind)

    async def main():
        async with open_door(ROUTES) as door:
            await asyncio.gather(*(converse(door, seed) for seed in range(24)))

    run(main())


def test_a_head_request_gets_the_length_of_the_compressed_body(run, open_door):
    async def main():
        async with open_door(ROUTES) as door:
            request = request_for("/at_once", 70_000, "text", "zstd")
            (response,) = await door.ask(request)
            head = await door.send(request.replace(b"GET", b"HEAD"))
            assert b"Content-Length: %d\r\n" % len(response.body) in head
            assert head.endswith(b"\r\n\r\n")

    run(main())


def test_a_library_that_exports_nothing_compresses_on_the_loop(run, open_door, monkeypatch):
    monkeypatch.setattr(compression, "ZSTD_EXPORTS", ("no_such_function",))

    async def main():
        async with open_door(ROUTES) as door:
            (response,) = await door.ask(request_for("/at_once", 70_000, "text", "zstd"))
            assert zstd.decompress(response.body) == body_for(70_000, "text")
            assert b"zstd" not in door.listener.network.codings

    run(main())


def test_connections_and_the_listener_may_end_while_bodies_are_compressed(run, open_door):
    async def main():
        reported = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context))
        async with open_door(ROUTES) as door:
            writers = [(await door.connect())[1] for _ in range(8)]
            await door.ask(request_for("/at_once", 10, "text", "zstd"))  # All connections are accepted by now.
            connections = [connection for connection in door.listener.connections if not connection.closing]
            for connection in connections:
                connection.parse(request_for("/at_once", 70_000, "text", "zstd"))
            connections[0].abort()
        assert door.listener.network.socket_count == 0
        assert reported == []
        for writer in writers:
            writer.close()

    run(main())


def test_the_transport_and_python_compress_with_the_same_parameters(run, open_door, python_does_not_compress):
    """A poller's context has to keep the parameters for short bodies while it compresses long ones."""

    def words(request):
        dice = random.Random(1)
        vocabulary = [dice.randbytes(3).hex().encode() for _ in range(300)]
        return Response(200, b"".join(dice.choices(vocabulary, k=int(request.query_text.partition("-")[0]))))

    async def main():
        async with open_door([Route("GET", "/words", words, Permission.NONE)]) as door:
            for word_count in (2_000, 4_000) * 3:
                (response,) = await door.ask(request_for("/words", word_count, "text", "zstd"))
                assert response.body == compression.compress(zstd.decompress(response.body), b"zstd")

    run(main())
