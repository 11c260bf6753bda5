"""The fuzz targets for protobuf and for gRPC, and their first inputs."""

import asyncio
import gzip
from collections.abc import Iterator
from unittest.mock import patch

from pynori.rpc import messages, reflection
from pynori.rpc.schema import schema_of
from pynori.runtime.reporting import log
from tests.rpc import echo
from tests.rpc.echo import PREFACE, Echo, Pipe, body, frame, head, prefixed

KINDS = (
    messages.PutRequest, messages.BatchPutRequest, messages.BatchGetRequest, messages.ClusterView,
    messages.WatchResponse, messages.GetResponse, reflection.ServerReflectionResponse,
)  # fmt: skip


def protobuf(data: bytes) -> None:
    """Bytes are refused with a cause, or give a message that survives being written and read."""
    for kind in KINDS:
        try:
            message = schema_of(kind).decode(data)
        except ValueError as error:
            assert str(error)
            continue
        assert schema_of(kind).decode(schema_of(kind).encode(message)) == message


def grpc(data: bytes) -> None:
    """Frames, cut as the first byte says, meet no defect. With their connection, all that they have held is freed."""

    problems = []

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: problems.append(context))
        service = Echo()
        service.gate.set()
        pipe = Pipe(service.connection())
        step = data[0] + 1 if data and data[0] < 200 else len(data) + 1
        await pipe.feed(PREFACE, *(data[at : at + step] for at in range(1, len(data), step)))
        pipe.close()
        await pipe.feed()
        assert not problems, problems
        assert not (service.server.memory.size_bytes or pipe.connection.abandoned or pipe.connection.arriving)
        assert len(asyncio.all_tasks()) == 1

    with patch.object(log, "error", lambda *line, **_: problems.append(line)):
        asyncio.run(main())


def protobuf_seeds() -> Iterator[bytes]:
    version = messages.Version(3, 2**63)
    put = messages.PutRequest(b"key", b"v" * 130, 1000, "ß", version)
    shard = messages.ShardInfo(7, [messages.ShardReplica("a", True)], "b", version)
    numbers = reflection.ExtensionNumberResponse("a", [1, -1, 300])
    for message in (
        put, messages.BatchPutRequest([put, put]), messages.BatchGetRequest([b"a", b""], "lease"),
        messages.ClusterView(5, [messages.ClusterNode("a", "b:1", "leader")], [shard]),
        messages.WatchResponse([messages.WatchEvent(b"k", b"v", version, True)], b"token"),
        reflection.ServerReflectionResponse(all_extension_numbers_response=numbers),
    ):  # fmt: skip
        yield schema_of(type(message)).encode(message)
    yield b"\x7b\x08\x01\x13\x14\x7c\x79" + bytes(8) + b"\x7d" + bytes(4)


def grpc_seeds() -> Iterator[bytes]:
    one = echo.SAME.frame_request(messages.KeyValue(b"key", b"value", messages.Version(1, 2)))
    listing = reflection.V1.frame_request(reflection.ServerReflectionRequest(file_containing_symbol=echo.SERVICE))
    for cut, frames in enumerate((
        head(1, echo.SAME.path, grpc_timeout="5S") + body(1, one) + head(3, echo.SLOW.path) + body(3, one),
        head(1, echo.SAME.path, grpc_encoding="gzip") + body(1, prefixed(gzip.compress(one[5:], mtime=0), 1)),
        head(1, echo.CHAT.path) + body(1, one + one[:3], 0) + body(1, one[3:] + one),
        head(1, echo.COUNT.path) + body(1, one * 3, 0) + frame(echo.RESET, 0, 1, bytes(4)),
        head(1, echo.SAME.path) + body(1, b"\0\0\x10\0\0abc", 0) + frame(echo.PING, 0, 0, bytes(8)),
        head(1, reflection.V1.path) + body(1, listing) + frame(echo.GOAWAY, 0, 0, bytes(8)),
        head(1, echo.SAME.path) + frame(echo.DATA, 8, 1, b"\x02" + one + b"\0\0") + frame(echo.HEADERS, 5, 1),
        head(1, b"/a", echo.END_STREAM) + frame(echo.SETTINGS, 0, 0, b"\0\x04\0\0\0\x01") + head(3, echo.CHAT.path)
        + body(3, one) + frame(echo.WINDOW, 0, 3, b"\0\0\0\x09"),
    )):  # fmt: skip
        yield bytes((255 if cut % 2 else cut,)) + frames
