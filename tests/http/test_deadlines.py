"""The time limits of connections on real sockets: slow and silent clients, slow readers, and lingering."""

from __future__ import annotations

import asyncio
import json
import socket

import pytest

from pynori.http.connection.deadlines import check_time
from pynori.http.connection.listener import ListenerLimits
from pynori.http.core.request import Route
from pynori.http.core.response import Response
from pynori.runtime.net.delivery import measure_delivery
from tests.http.test_protocol import KIB, NONE, ROUTES, get, post
from tests.waiting import until

SHORT = ListenerLimits(header_timeout_ms=100, idle_timeout_ms=300, linger_ms=50, tick_s=0.02)


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"GET /echo HTT", 408),
        (b"GET /echo HTTP/1.1\r\nHost: localhost\r\nX: ", 408),
        (b"POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\nabc", 408),
        (b"POST /count HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\nabc", 408),
        (b"", None),
        (b"GET /echo HTTP/1.1\r\nHost: localhost\r\n\r\n", 200),
    ],
)
def test_slow_and_silent_clients(run, open_door, sent: bytes, status: int | None) -> None:
    """A head, a body or a connection that does not go on ends with its limit; half requests are told why."""

    async def main() -> None:
        async with open_door(ROUTES, SHORT) as door:
            received = await door.send(sent, end=False)
            assert [answer.status for answer in door.parse(received)] == ([] if status is None else [status])

    run(main())


def test_one_byte_at_a_time(run, open_door) -> None:
    """A head that trickles in is cut off by its own limit, however busy the connection looks."""

    async def main() -> None:
        async with open_door(ROUTES, SHORT) as door:
            reader, writer = await door.connect()
            for byte in get("/echo", b"X: " + b"y" * 4_000 + b"\r\n"):
                writer.write(bytes([byte]))
                await asyncio.sleep(0.005)
                if any(connection.closing for connection in door.listener.connections):
                    break
            (answer,) = door.parse(await reader.read())
            assert answer.status == 408
            assert "HEADER_TIMEOUT_MS" in json.loads(answer.body)["Message"]
            writer.close()

    run(main())


@pytest.mark.parametrize("more", [b"", b"Connection: close\r\n"])
def test_a_slow_reader_is_cut_only_when_it_stalls(run, open_door, more: bytes) -> None:
    """The test moves the clock of the deadlines. The slow reader takes longer than all of them together."""
    body = bytes(12_000_000)
    limits = ListenerLimits(tick_s=3_600)

    def read(client: socket.socket, size: int) -> None:
        while size > 0:
            data = client.recv(size)
            assert data, "the response was cut off"
            size -= len(data)

    async def main() -> None:
        async with open_door([Route("GET", "/large", lambda _: Response(200, body), NONE)], limits) as door:
            with socket.socket() as client:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)
                client.connect(("127.0.0.1", door.listener.address.port))
                client.sendall(get("/large", more))
                await until(lambda: any(each.write_paused for each in door.listener.connections))
                (connection,) = door.listener.connections
                now = door.listener.shared.now
                for _ in range(8):
                    await asyncio.to_thread(read, client, 400_000)
                    now += 100
                    check_time(connection, limits, now)
                    assert not connection.transport.is_closing()
                for _ in range(10):
                    now += 100
                    check_time(connection, limits, now)
                assert connection.transport.is_closing()

    run(main())


@pytest.mark.parametrize("is_idle", [False, True], ids=["asked to close", "closed as idle"])
def test_the_time_to_linger_begins_when_the_response_has_arrived(run, open_door, is_idle: bool) -> None:
    """The whole response fits into the kernel's buffer. After a close, the client's next request would reset it."""
    body = bytes(100_000)
    limits = ListenerLimits(tick_s=3_600)

    async def main() -> None:
        async with open_door([Route("GET", "/large", lambda _: Response(200, body), NONE)], limits) as door:
            with socket.socket() as client:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 * KIB)
                client.connect(("127.0.0.1", door.listener.address.port))
                await until(lambda: door.listener.connections)
                (connection,) = door.listener.connections
                transport = connection.transport
                transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200 * KIB)
                client.sendall(get("/large", b"" if is_idle else b"Connection: close\r\n"))
                await until(lambda: connection.requests and transport.get_write_buffer_size() == 0)
                if is_idle:
                    connection.close(linger=False)
                now = door.listener.shared.now
                check_time(connection, limits, now + 30)
                assert not transport.is_closing()
                client.sendall(get("/large"))
                received = await asyncio.to_thread(lambda: b"".join(iter(lambda: client.recv(65_536), b"")))
                assert received.endswith(b"\r\n\r\n" + body)
                await until(lambda: measure_delivery(transport).is_complete)
                check_time(connection, limits, now + 31)
                assert not transport.is_closing()
                check_time(connection, limits, now + 33)
                assert transport.is_closing()

    run(main())


def test_a_head_that_waits_behind_pipelined_requests_is_not_late(run, open_door) -> None:
    limits = ListenerLimits(tick_s=3_600)

    async def main() -> None:
        async with open_door(ROUTES, limits) as door:
            reader, writer = await door.connect()
            await until(lambda: door.listener.connections)
            (connection,) = door.listener.connections
            connection.data_received(get("/echo") * 200 + b"GET /ec")
            check_time(connection, limits, door.listener.shared.now + 100)
            writer.write(get("/echo")[len(b"GET /ec") :])
            writer.write_eof()
            assert [answer.status for answer in door.parse(await reader.read())] == [200] * 201
            writer.close()

    run(main())


@pytest.mark.parametrize("count", range(3, 10))
def test_a_streamed_body_may_follow_the_end_of_a_turn(run, open_door, count: int) -> None:
    """It also expects a 100, and the client has ended its direction before its turn comes."""

    async def main() -> None:
        async with open_door(ROUTES) as door:
            answers = await door.ask(get("/echo?text=x") * count + post("/count", b"abc", b"Expect: 100-continue\r\n"))
            assert [answer.body for answer in answers if answer.status != 100] == [b"x"] * count + [b"3"]

    run(main())


def test_a_long_answer_is_not_silence(run, open_door) -> None:
    """A request that takes longer than the idle limit is answered."""

    async def main() -> None:
        async with open_door(ROUTES, SHORT) as door:
            (answer,) = await door.ask(get("/slow?ms=500"))
            assert answer.body == b"slow"

    run(main())
