"""Threads that compress responses for a saturated loop change neither their content nor their order."""

import asyncio
import gzip
import math
import random

import pytest

from pynori.http.core import compression
from pynori.http.core.access import Permission
from pynori.http.core.request import Route
from pynori.http.core.response import Deferred, Response
from pynori.runtime.zstd import zstd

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
    return f"GET {path}?{size}-{kind} HTTP/1.1\r\nHost: a\r\nAccept-Encoding: {coding}\r\n\r\n".encode()


@pytest.fixture(autouse=True)
def three_processors(monkeypatch):
    monkeypatch.setattr(compression, "processors", lambda: 3)


@pytest.mark.parametrize("coding", ["zstd", "gzip", "identity"])
def test_pipelined_responses_keep_their_order_and_content(run, open_door, coding):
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
            door.listener.shared.saturated_until_us = math.inf
            await asyncio.gather(*(converse(door, seed) for seed in range(24)))
            assert (door.listener.shared.compressors.count > 0) == (coding != "identity")

    run(main())


def test_a_lone_request_is_compressed_on_the_loop(run, open_door):
    async def main():
        async with open_door(ROUTES) as door:
            (response,) = await door.ask(request_for("/at_once", 70_000, "text", "zstd"))
            assert zstd.decompress(response.body) == body_for(70_000, "text")
            assert door.listener.shared.compressors.count == 0

    run(main())


def test_a_library_that_exports_nothing_compresses_on_the_loop(run, open_door, monkeypatch):
    monkeypatch.setattr(compression, "ZSTD_EXPORTS", ("no_such_function",))

    async def main():
        async with open_door(ROUTES) as door:
            door.listener.shared.saturated_until_us = math.inf
            (response,) = await door.ask(request_for("/at_once", 70_000, "text", "zstd"))
            assert zstd.decompress(response.body) == body_for(70_000, "text")
            assert door.listener.shared.compressors.count == 0

    run(main())


def test_connections_and_the_listener_may_end_while_bodies_are_compressed(run, open_door):
    async def main():
        reported = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context))
        async with open_door(ROUTES) as door:
            door.listener.shared.saturated_until_us = math.inf
            compressors = door.listener.shared.compressors
            writers = [(await door.connect())[1] for _ in range(8)]
            await door.ask(request_for("/at_once", 10, "text", "zstd"))  # All connections are accepted by now.
            connections = [connection for connection in door.listener.connections if not connection.closing]
            for connection in connections:
                connection.parse(request_for("/at_once", 70_000, "text", "zstd"))
            connections[0].abort()
            assert compressors.count == 0
        assert compressors.count == len(connections)
        assert reported == []
        for writer in writers:
            writer.close()

    run(main())


def test_threads_and_the_loop_compress_with_the_same_parameters(run, open_door):
    """A thread's context has to keep the parameters for short bodies while it compresses long ones."""

    def words(request):
        dice = random.Random(1)
        vocabulary = [dice.randbytes(3).hex().encode() for _ in range(300)]
        return Response(200, b"".join(dice.choices(vocabulary, k=int(request.query_text.partition("-")[0]))))

    async def main():
        async with open_door([Route("GET", "/words", words, Permission.NONE)]) as door:
            door.listener.shared.saturated_until_us = math.inf
            for word_count in (2_000, 4_000) * 3:
                (response,) = await door.ask(request_for("/words", word_count, "text", "zstd"))
                assert response.body == compression.compress(zstd.decompress(response.body), b"zstd")
            assert door.listener.shared.compressors.count == 6

    run(main())
