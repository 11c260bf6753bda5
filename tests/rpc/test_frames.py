"""Frames that no good client sends: damaged ones, floods and silence cost the server nothing but that connection."""

import asyncio
import functools
import gzip
import random

import pytest

from pynori import limits
from pynori.rpc import connection
from pynori.rpc.messages import KeyValue
from pynori.rpc.schema import Method
from tests.rpc import echo, fuzzing
from tests.rpc.echo import CHAT, DATA, END_STREAM, PREFACE, SAME, SLOW, Echo, Pipe, body, frame, head, prefixed
from tests.waiting import until

ONE = SAME.frame_request(KeyValue(b"key", b"value"))
CANCEL = (8).to_bytes(4)
# grpc-accept-encoding: identity,deflate,gzip, with the Huffman code of RFC 7541
ENCODINGS_IN_HPACK = bytes.fromhex("8e 9acac8b0c842d6958b510f21aa9b 90 3485a9264fafa90b2d03497ea6f66aff")


def on_a_loop(test):
    return functools.wraps(test)(lambda *arguments, **keywords: asyncio.run(test(*arguments, **keywords)))


@pytest.fixture
def errors(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The status and the message of each call that fails."""
    found, trailers_of = [], connection.trailers_of
    monkeypatch.setattr(connection, "trailers_of", lambda e: found.append(f"{e.status.name} {e}") or trailers_of(e))
    return found


@on_a_loop
async def test_a_request_may_arrive_byte_by_byte() -> None:
    pipe = Pipe(Echo().connection())
    data = (
        PREFACE + head(1, SAME.path) + b"".join(body(1, ONE[at : at + 1], 0) for at in range(len(ONE))) + body(1, b"")
    )
    await pipe.feed(*(data[at : at + 1] for at in range(len(data))))
    assert [each.payload for each in pipe.frames(DATA)] == [ONE]


@on_a_loop
async def test_the_responses_of_one_turn_are_one_write() -> None:
    service = Echo()
    pipe, writes = Pipe(service.connection()), []
    await pipe.feed(PREFACE, *(head(id, SLOW.path) + body(id, ONE) for id in range(1, 100, 2)))
    pipe.written = type("Counted", (), {"__iadd__": lambda self, data: writes.append(data) or self})()
    service.gate.set()
    await pipe.feed()
    assert len(writes) == 1 and sum(each.kind == DATA for each in echo.parse(writes[0])) == 50


@pytest.mark.parametrize(
    ("fields", "data", "expected"),
    [
        ({}, ONE[:-1], "INTERNAL the request ends within a message"),
        ({}, ONE + b"\0", "INTERNAL Same takes exactly one"),
        ({}, b"\x02" + ONE[1:], "INTERNAL the prefix of a message is invalid"),
        ({}, b"\0\xff\xff\xff\xff", "RESOURCE_EXHAUSTED a message must have at most"),
        ({}, prefixed(b"x", 1), "INTERNAL a message is compressed, but"),
        ({"grpc_encoding": "gzip"}, prefixed(b"xyz", 1), "INTERNAL a compressed message is damaged"),
        ({"grpc_encoding": "gzip"}, prefixed(gzip.compress(ONE[5:])[:-3], 1), "INTERNAL a compressed message must"),
        ({"grpc_encoding": "snappy"}, ONE, "UNIMPLEMENTED grpc-encoding must be"),
        ({"grpc_timeout": "5"}, ONE, "INTERNAL grpc-timeout must be"),
        ({"grpc_timeout": "-5S"}, ONE, "INTERNAL grpc-timeout must be"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
@on_a_loop
async def test_a_bad_call_fails_alone(errors: list[str], fields: dict, data: bytes, expected: str) -> None:
    pipe = Pipe(Echo().connection())
    await pipe.feed(PREFACE, head(1, SAME.path, **fields), body(1, data), head(3, SAME.path), body(3, ONE))
    assert len(errors) == 1 and errors[0].startswith(expected)
    assert [each.stream for each in pipe.frames(DATA)] == [3] and not pipe.connection.calls


@on_a_loop
async def test_another_content_type_gets_415_and_its_body_is_refused() -> None:
    pipe = Pipe(Echo().connection())
    await pipe.feed(PREFACE, head(1, SAME.path, content_type="application/grpc-web"))
    assert pipe.frames(echo.HEADERS)[0].flags & END_STREAM and pipe.frames(echo.RESET, 1)[0].payload == bytes(4)


@on_a_loop
async def test_the_server_keeps_deadlines_by_itself(errors: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Those of a handler, and of requests that never end."""
    monkeypatch.setattr(limits, "RPC_TICK_MS", 5)
    monkeypatch.setattr(limits, "RPC_REQUEST_TIMEOUT_MS", 50)
    pipe = Pipe(Echo().connection())
    await pipe.feed(PREFACE, head(1, SLOW.path, grpc_timeout="9m"), body(1, ONE), head(3, SAME.path), body(3, ONE, 0))
    await until(lambda: not pipe.connection.calls)
    assert {each.split()[0] for each in errors[:1] + errors[-1:]} == {"DEADLINE_EXCEEDED"}
    assert not pipe.connection.memory.size_bytes


@pytest.mark.parametrize("method", [echo.FLOOD, SAME], ids=["stream", "unary"])
@on_a_loop
async def test_a_call_whose_client_does_not_read_is_reset_at_its_deadline(
    method: Method, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RPC_TICK_MS", 5)
    monkeypatch.setattr(limits, "RPC_CLIENT_LATE_MS", 0)
    service = Echo()
    pipe = Pipe(service.connection())
    no_window = frame(echo.SETTINGS, 0, 0, (4).to_bytes(2) + bytes(4))
    await pipe.feed(PREFACE + no_window + head(1, method.path, grpc_timeout="20m") + body(1, ONE))
    await until(lambda: not pipe.connection.calls and not service.running)
    assert [reset.payload for reset in pipe.frames(echo.RESET, 1)] == [CANCEL]
    assert not pipe.connection.memory.size_bytes and not pipe.connection.abandoned


@pytest.mark.parametrize("key", [b"key", b"fail"])
@pytest.mark.parametrize(("encoding", "accepted"), [("gzip", True), ("snappy", True), ("identity", False)])
@on_a_loop
async def test_the_response_to_a_compressed_request_lists_the_encodings(
    key: bytes, encoding: str, accepted: bool
) -> None:
    request = SAME.frame_request(KeyValue(key))
    if encoding == "gzip":
        request = prefixed(gzip.compress(request[5:]), 1)
    pipe = Pipe(Echo().connection())
    await pipe.feed(PREFACE, head(1, SAME.path, grpc_encoding=encoding), body(1, request))
    assert (ENCODINGS_IN_HPACK in pipe.frames(echo.HEADERS, 1)[0].payload) == accepted


@on_a_loop
async def test_a_silent_client_is_pinged_and_then_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RPC_TICK_MS", 1)
    monkeypatch.setattr(limits, "RPC_PING_AFTER_MS", 5)
    pipe = Pipe(Echo().connection())
    await pipe.feed(PREFACE)
    await until(pipe.is_closing)
    assert len(pipe.frames(echo.PING)) == 1


@on_a_loop
async def test_a_client_may_ping_without_a_call() -> None:
    pipe = Pipe(Echo().connection())
    await pipe.feed(PREFACE)
    for _ in range(200):
        await pipe.feed(frame(echo.PING, 0, 0, bytes(8)) * 10)
    assert len(pipe.frames(echo.PING)) == 2000 and not pipe.is_closed


@pytest.mark.parametrize("flood", ["pings", "settings", "continuations", "streams", "beyond the window"])
@on_a_loop
async def test_a_flood_holds_no_memory(flood: str) -> None:
    """The client reads nothing."""
    service = Echo()
    pipe = Pipe(service.connection())
    await pipe.feed(PREFACE)
    pipe.connection.pause_writing()
    field = b"\0\x01a\x7e" + b"b" * 126
    frames = {
        "pings": [frame(echo.PING, 0, 0, bytes(8))] * 5000,
        "settings": [frame(echo.SETTINGS, 0, 0)] * 5000,
        "continuations": [frame(echo.HEADERS, 0, 1, field), *[frame(echo.CONTINUATION, 0, 1, field * 100)] * 500],
        "streams": [head(id, SLOW.path) + body(id, ONE) for id in range(1, 6000, 2)],
        "beyond the window": [head(1, echo.COUNT.path), body(1, prefixed(b"") * 200_000, 0)],
    }
    await pipe.feed(*frames[flood])
    assert service.running <= limits.RPC_CALLS_MAX and service.server.memory.size_bytes <= 128 << 10
    pipe.connection.resume_writing()
    await pipe.feed()
    assert pipe.is_closed or pipe.frames(echo.RESET) or pipe.frames(echo.GOAWAY)


@on_a_loop
async def test_calls_that_are_reset_at_once_start_no_work() -> None:
    service = Echo()
    pipe = Pipe(service.connection())
    calls = (head(id, SLOW.path) + body(id, ONE) + frame(echo.RESET, 0, id, CANCEL) for id in range(1, 4000, 2))
    pipe.connection.data_received(PREFACE + b"".join(calls))
    assert len(asyncio.all_tasks()) == 1 and not pipe.connection.abandoned


@on_a_loop
async def test_a_turn_of_the_loop_begins_a_bounded_number_of_calls() -> None:
    """The others follow in their order, except those that are cancelled meanwhile."""
    pipe, ids = Pipe(Echo().connection()), range(1, 1000, 2)
    await pipe.feed(PREFACE)
    pipe.connection.data_received(b"".join(head(id, SAME.path) + body(id, ONE) for id in ids))
    assert len(pipe.frames(DATA)) == limits.RPC_CALLS_PER_TURN
    await pipe.feed(frame(echo.RESET, 0, ids[-1], CANCEL))
    await until(lambda: not pipe.connection.calls)
    assert sorted(each.stream for each in pipe.frames(DATA)) == list(ids[:-1]) and not pipe.connection.abandoned


@on_a_loop
async def test_a_large_response_that_is_never_read_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RPC_TICK_MS", 5)
    monkeypatch.setattr(limits, "RPC_REQUEST_TIMEOUT_MS", 50)
    pipe, request = Pipe(Echo().connection()), gzip.compress(SAME.frame_request(KeyValue(value=bytes(1 << 20)))[5:])
    pipe.connection.data_received(PREFACE + head(1, SAME.path, grpc_encoding="gzip") + body(1, prefixed(request, 1)))
    assert pipe.connection.memory.size_bytes > 900_000
    await until(lambda: not pipe.connection.memory.size_bytes)
    assert pipe.frames(echo.RESET, 1)[0].payload == CANCEL


@on_a_loop
async def test_incomplete_messages_stay_within_the_budget(errors: list[str]) -> None:
    """Small calls are still served."""
    service = Echo(budget_bytes=300_000)
    pipes = [Pipe(service.connection()) for _ in range(8)]
    for pipe in pipes:
        await pipe.feed(PREFACE, head(1, CHAT.path) + body(1, prefixed(bytes(1 << 20))[:60_000], 0))
    assert service.server.memory.size_bytes == 300_000 and len(errors) == 3 and "no memory left" in errors[0]
    await pipes[0].feed(head(3, SAME.path) + body(3, ONE))
    assert pipes[0].frames(DATA, 3)


@pytest.mark.parametrize("seed", range(3))
def test_damaged_frames_and_messages(seed: int) -> None:
    """The targets of `ci/fuzz` hold for random changes of their first inputs."""
    dice = random.Random(seed)
    for target, inputs, rounds in (
        (fuzzing.grpc, list(fuzzing.grpc_seeds()), 200),
        (fuzzing.protobuf, list(fuzzing.protobuf_seeds()), 2000),
    ):
        for _ in range(rounds):
            data = bytearray(dice.choice(inputs))
            for _ in range(dice.randint(1, 3)):
                data[-1 - min(int(dice.expovariate(0.03)), len(data) - 1)] = dice.choice(
                    (0, 1, 255, dice.randrange(256))
                )
            target(bytes(data))
