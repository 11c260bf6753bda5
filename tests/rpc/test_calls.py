"""Calls of every kind over a real socket, by grpcio and by our own channel: limits, flow control, deadlines, a stop."""

import asyncio
import contextlib
import queue
import random
import time
from collections.abc import Iterator

import grpc
import pytest
import uvloop

from pynori import limits
from pynori.config import Settings
from pynori.http.connection.network import create_network
from pynori.rpc import health
from pynori.rpc.channel import LOST, NOT_SENT, Channel
from pynori.rpc.messages import KeyValue
from pynori.rpc.schema import Method, schema_of
from pynori.rpc.status import RpcError, Status
from pynori.runtime.net import sockets
from pynori.runtime.net.address import Address
from pynori.runtime.scheduling.loop_thread import LoopThread
from tests.rpc.echo import CHAT, COUNT, FLOOD, SAME, SERVICE, SLOW, Echo
from tests.waiting import WAIT_SECONDS, until, wait_until

ANY_PORT = Address("http", "127.0.0.1", 0)
MEGABYTE = random.Random(1).randbytes(1 << 20)


class Served:
    def __init__(self, thread: LoopThread) -> None:
        async def start() -> None:
            self.echo = Echo()
            self.network = create_network(Settings())
            self.address, self.sockets = await sockets.listen(ANY_PORT, self.echo.connection, network=self.network)

        self.thread = thread
        thread.run(start())
        self.server = self.echo.server
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        self.channel = grpc.insecure_channel(self.address.host_and_port, options)

    def __getitem__(self, method: Method):
        kind = "_".join("stream" if each else "unary" for each in (method.streams_requests, method.streams_responses))
        return getattr(self.channel, kind)(
            method.path.decode(), schema_of(method.request).encode, method.decode_response
        )

    def open_gate(self) -> None:
        self.thread.loop.call_soon_threadsafe(self.echo.gate.set)

    def open_calls(self) -> int:
        return sum(len(each.calls) + each.abandoned for each in list(self.server.connections))


@pytest.fixture
def served() -> Iterator[Served]:
    """At the end of each test, no call and no byte of one is left."""
    with contextlib.closing(LoopThread("echo", uvloop.new_event_loop())) as thread:
        running = Served(thread)
        with running.channel:
            yield running
            wait_until(lambda: not (running.open_calls() or running.server.memory.size_bytes or running.echo.running))
        wait_until(lambda: not running.server.connections)
        thread.loop.call_soon_threadsafe(running.sockets.close)
        thread.loop.call_soon_threadsafe(running.server.close)
        thread.loop.call_soon_threadsafe(running.network.close)


def failure(call, *arguments, **keywords) -> tuple[str, str]:
    with pytest.raises(grpc.RpcError) as caught:
        call(*arguments, **keywords)
    return caught.value.code().name, caught.value.details()


@pytest.mark.parametrize("compression", list(grpc.Compression))
def test_messages_of_every_size(served: Served, compression: grpc.Compression) -> None:
    for size in (0, 1, 16_370, 16_384, 40_000, 65_535, 131_072, 1 << 20, (4 << 20) - 10):
        request = KeyValue(value=(MEGABYTE[:1000] * 4_200)[:size])
        assert served[SAME](request, compression=compression) == request


def test_errors_carry_their_message(served: Served) -> None:
    text = "100 % grüße\r\nx-evil: 日本"
    assert failure(served[SAME], KeyValue(b"fail", text.encode())) == ("ABORTED", text)
    assert failure(served[SAME], KeyValue(b"fail", "😀".encode() * 9000)) == ("ABORTED", "😀" * 600)
    code, message = failure(served[SAME], KeyValue(b"raise"))
    assert code == "INTERNAL" and "secret" not in message
    assert failure(served.channel.unary_unary("/a.B/C"), b"") == ("UNIMPLEMENTED", "there is no method /a.B/C")
    assert "not a KeyValue" in failure(served.channel.unary_unary(SAME.path.decode()), b"\x0a\x05")[1]
    for count in (0, 2):
        several = served.channel.stream_unary(SAME.path.decode())
        assert "exactly one request" in failure(several, iter([b""] * count))[1]


@pytest.mark.parametrize("compression", [grpc.Compression.NoCompression, grpc.Compression.Gzip])
def test_a_message_above_the_limit_is_refused(served: Served, compression: grpc.Compression) -> None:
    code, message = failure(served[SAME], KeyValue(value=bytes(5 << 20)), compression=compression)
    assert code == "RESOURCE_EXHAUSTED" and "RPC_MESSAGE_SIZE_BYTES_MAX" in message
    assert served[SAME](KeyValue(b"a")).key == b"a"


def test_more_calls_than_the_limit_wait_in_the_client(served: Served) -> None:
    served[SAME](KeyValue())
    calls = [served[SLOW].future(KeyValue(b"%d" % number)) for number in range(limits.RPC_CALLS_MAX + 20)]
    wait_until(lambda: served.echo.running >= limits.RPC_CALLS_MAX)
    served.open_gate()
    assert [each.result().key for each in calls] == [b"%d" % number for number in range(len(calls))]


@pytest.mark.parametrize("compression", [grpc.Compression.NoCompression, grpc.Compression.Gzip])
def test_large_requests_wait_for_room(served: Served, monkeypatch: pytest.MonkeyPatch, compression) -> None:
    """Small calls pass them, and those that are cancelled meanwhile give their place up."""
    monkeypatch.setattr(limits, "RPC_CONNECTION_ROOM_BYTES", 3 << 20)
    calls = [served[SLOW].future(KeyValue(b"a", bytes(1 << 20)), compression=compression) for _ in range(20)]
    wait_until(lambda: served.open_calls() == 20 and served.echo.running == 3)
    assert served[SAME](KeyValue(b"small")).key == b"small"
    assert served.echo.running == 3 and served.server.memory.size_bytes < 3 << 20
    assert all(each.cancel() for each in calls[::2])
    served.open_gate()
    assert [each.result().key for each in calls[1::2]] == [b"a"] * 10


def test_streams_in_both_directions(served: Served) -> None:
    requests: queue.Queue = queue.Queue()
    responses = served[CHAT](iter(requests.get, None))
    for value in (b"a", MEGABYTE, b"", MEGABYTE * 3, *[b"x" * 5000] * 100):
        requests.put(KeyValue(value=value))
        assert next(responses).value == value
    requests.put(None)
    assert list(responses) == [] and responses.code() == grpc.StatusCode.OK


def test_a_handler_that_does_not_read_stops_its_sender(served: Served) -> None:
    call = served[COUNT].future(KeyValue(value=bytes(10_000)) for _ in range(500))
    wait_until(lambda: served.server.memory.size_bytes > 120_000)
    assert served[SAME](KeyValue(b"a")).key == b"a" and served.server.memory.size_bytes <= 128 << 10
    served.open_gate()
    assert call.result().ttl_ms == 5_000_000


def test_a_client_that_does_not_read_stops_its_handler(served: Served) -> None:
    responses = served[FLOOD](KeyValue(value=bytes(20_000)))
    next(responses)
    wait_until(lambda: (before := served.echo.sent) and served[SAME](KeyValue()) and served.echo.sent == before)
    assert served.server.memory.size_bytes < 100_000
    for _ in range(served.echo.sent + 50):
        next(responses)
    responses.cancel()


def test_a_deadline_and_a_cancellation_end_the_handler(served: Served) -> None:
    assert failure(served[SLOW], KeyValue(), timeout=0.05)[0] == "DEADLINE_EXCEEDED"
    wait_until(lambda: not served.open_calls() and not served.echo.running)
    call = served[SLOW].future(KeyValue())
    wait_until(lambda: served.echo.running)
    call.cancel()


def test_health(served: Served) -> None:
    statuses = served[health.WATCH](health.HealthCheckRequest(SERVICE))
    assert next(statuses).status == served[health.CHECK](health.HealthCheckRequest()).status == 2
    served.open_gate()
    assert next(statuses).status == served[health.CHECK](health.HealthCheckRequest(SERVICE)).status == 1
    statuses.cancel()
    assert failure(served[health.CHECK], health.HealthCheckRequest("other"))[0] == "NOT_FOUND"


def test_health_lists_the_server_and_each_service(served: Served) -> None:
    served.open_gate()
    listed = served[health.LIST](health.HealthListRequest())
    statuses = {entry.key: entry.value.status for entry in listed.statuses}
    assert statuses == {"": health.Serving.SERVING, SERVICE: health.Serving.SERVING}


def test_a_health_watch_gets_not_serving_before_a_stop(served: Served) -> None:
    served.open_gate()
    statuses = served[health.WATCH](health.HealthCheckRequest())
    assert next(statuses).status == health.Serving.SERVING
    draining = asyncio.run_coroutine_threadsafe(served.server.drain(WAIT_SECONDS), served.thread.loop)
    assert next(statuses).status == health.Serving.NOT_SERVING
    assert failure(next, statuses) == ("UNAVAILABLE", "the server is stopping")
    draining.result()


def test_too_much_metadata_gets_a_status_that_says_so(served: Served) -> None:
    metadata = [(f"field-{number}", "x" * 1_000) for number in range(40)]
    status, message = failure(served[SAME], KeyValue(b"key"), metadata=metadata)
    assert status == "RESOURCE_EXHAUSTED"
    assert message.startswith("the metadata of a call must have at most 32768 bytes, got 4")
    assert served[SAME](KeyValue(b"key"), metadata=metadata[:20]).key == b"key"


def test_a_stop_finishes_calls_and_ends_streams(served: Served) -> None:
    slow, stream = served[SLOW].future(KeyValue(b"a")), served[health.WATCH](health.HealthCheckRequest())
    wait_until(lambda: served.echo.running)
    next(stream)
    draining = asyncio.run_coroutine_threadsafe(served.server.drain(WAIT_SECONDS), served.thread.loop)
    assert failure(next, stream) == ("UNAVAILABLE", "the server is stopping")
    began = time.monotonic()
    served.open_gate()
    assert slow.result().key == b"a"
    draining.result()
    assert time.monotonic() - began < WAIT_SECONDS / 2
    assert failure(served[SAME], KeyValue())[0] == "UNAVAILABLE"


def test_our_channel(served: Served) -> None:
    """It has the same kinds of calls, and takes more calls than the server has streams."""

    async def main() -> None:
        with contextlib.closing(Channel(served.address)) as channel:
            requests = [KeyValue(b"%d" % number, MEGABYTE if number < 50 else b"") for number in range(1500)]
            assert await asyncio.gather(*(channel.call(SAME, each, WAIT_SECONDS) for each in requests)) == requests
            with await channel.open(CHAT) as chat:
                for value in (b"a", MEGABYTE, MEGABYTE):
                    chat.send(KeyValue(value=value))
                    await chat.drain()
                    assert (await chat.receive()).value == value
                chat.finish()
                assert await chat.receive() is None
            with pytest.raises(RpcError, match="50 % ß") as caught:
                await channel.call(SAME, KeyValue(b"fail", "50 % ß".encode()), WAIT_SECONDS)
            assert caught.value.status == Status.ABORTED
            with pytest.raises(RpcError, match="RPC_MESSAGE_SIZE_BYTES_MAX"):
                await channel.call(SAME, KeyValue(value=MEGABYTE * 5), WAIT_SECONDS)
            with pytest.raises(RpcError) as caught:
                await channel.call(SLOW, KeyValue(), 0.05)
            assert caught.value.status == Status.DEADLINE_EXCEEDED
            waiting = [asyncio.create_task(channel.call(SLOW, KeyValue(), WAIT_SECONDS)) for _ in range(1100)]
            await until(lambda: served.echo.running == limits.RPC_CALLS_MAX)
            for each in waiting:
                each.cancel()
            await until(lambda: not served.open_calls())
            assert (await channel.call(SAME, KeyValue(b"a"), WAIT_SECONDS)).key == b"a"
            await until(lambda: not channel._connection.calls)

    uvloop.run(main())


def test_our_channel_notices_a_server_that_is_frozen_or_gone(monkeypatch: pytest.MonkeyPatch, dead_url: str) -> None:
    monkeypatch.setattr(limits, "RPC_CLIENT_TICK_MS", 20)

    async def main() -> None:
        echo = Echo()
        address, listening = await sockets.listen(ANY_PORT, echo.connection)
        with contextlib.closing(Channel(address)) as channel, contextlib.closing(listening):
            call = asyncio.create_task(channel.call(SLOW, KeyValue(), WAIT_SECONDS))
            await until(lambda: echo.running)
            next(iter(echo.server.connections)).transport.pause_reading()
            with pytest.raises(RpcError, match="does not respond") as caught:
                await call
            assert caught.value.code == LOST
            assert await channel.call(SAME, KeyValue(b"a"), WAIT_SECONDS) == KeyValue(b"a")
        echo.server.close()
        with pytest.raises(RpcError, match="cannot be reached") as caught:
            await Channel(Address.parse(dead_url)).call(SAME, KeyValue(), WAIT_SECONDS)
        assert caught.value.code == NOT_SENT

    uvloop.run(main())
