"""The gzip decoder and the stream on their own: pieces of every size, limits, failures."""

from __future__ import annotations

import asyncio
import gzip
import random
import zlib

import pytest

from pynori.errors import BadRequest, PayloadTooLarge
from pynori.http.core.body import BodyBroken, BodyStream, BufferedBody
from pynori.limits import STREAM_BUFFER_SIZE_BYTES_MAX

MIB = 1024 * 1024


@pytest.mark.parametrize("step", [1, 13, 1_000, 100_000])
def test_buffered_gzip_in_pieces(step: int) -> None:
    """The same body comes out wherever the compressed bytes were cut."""
    text = random.Random(7).randbytes(30_000) + b"a" * 300_000
    packed = gzip.compress(text)
    body = BufferedBody(MIB, gzip=True)
    for at in range(0, len(packed), step):
        body.push(packed[at : at + step])
    assert body.take() == text


def test_size_counts_what_was_made() -> None:
    """A body may grow by any factor up to the route's limit, which holds for the decompressed size."""
    for size in (MIB, MIB + 1):
        body = BufferedBody(MIB, gzip=True)
        body.push(gzip.compress(bytes(size)))
        if size == MIB:
            assert len(body.take()) == MIB
        else:
            with pytest.raises(PayloadTooLarge):
                body.take()


@pytest.mark.parametrize("step", [1, 7, MIB])
def test_gzip_of_several_members(step: int) -> None:
    """Their contents follow each other, as RFC 1952 has it."""
    parts = [b"one", b"", bytes(2 * MIB), b"two"]
    packed, body = b"".join(map(gzip.compress, parts)), BufferedBody(4 * MIB, gzip=True)
    for start in range(0, len(packed), step):
        body.push(packed[start : start + step])
    assert body.take() == b"".join(parts)


def test_stream_of_gzip_with_flushes() -> None:
    """What a client has flushed can be read before the stream ends."""

    async def main() -> None:
        packer = zlib.compressobj(wbits=31)
        stream = BodyStream(gzip=True, on_read=lambda: None)
        stream.push(packer.compress(b"first") + packer.flush(zlib.Z_SYNC_FLUSH))
        assert await stream.read() == b"first"
        stream.push(packer.compress(b"second") + packer.flush())
        stream.end()
        assert await stream.read() == b"second"
        assert await stream.read() == b""

    asyncio.run(main())


def test_stream_of_a_large_gzip_comes_in_steps() -> None:
    """One small compressed piece becomes many pieces of bounded size."""

    async def main() -> None:
        noise = random.Random(2).randbytes(200_000)
        stream = BodyStream(gzip=True, on_read=lambda: None)
        stream.push(gzip.compress(noise + bytes(5 * MIB)))
        stream.end()
        sizes = []
        while piece := await stream.read():
            sizes.append(len(piece))
        assert sum(sizes) == 200_000 + 5 * MIB
        assert max(sizes) <= MIB

    asyncio.run(main())


def test_stream_reports_room_once() -> None:
    """The connection hears of free room when the stream goes from full to not full."""

    async def main() -> None:
        heard = []
        stream = BodyStream(gzip=False, on_read=lambda: heard.append(stream.buffered))
        for _ in range(3):
            stream.push(bytes(STREAM_BUFFER_SIZE_BYTES_MAX // 2))
        assert stream.full
        await stream.read()
        assert not stream.full
        await stream.read()
        assert heard == [STREAM_BUFFER_SIZE_BYTES_MAX // 2 * 2]

    asyncio.run(main())


def test_stream_failures() -> None:
    """A failure is raised behind what has arrived; after the end there is none; a cut gzip stream is refused."""

    async def main() -> None:
        stream = BodyStream(gzip=False, on_read=lambda: None)
        stream.push(b"x")
        stream.fail(BodyBroken("gone"))
        assert await stream.read() == b"x"
        with pytest.raises(BodyBroken):
            await stream.read()
        whole = BodyStream(gzip=False, on_read=lambda: None)
        whole.end()
        whole.fail(BodyBroken("gone"))
        assert await whole.read() == b""
        cut = BodyStream(gzip=True, on_read=lambda: None)
        cut.push(gzip.compress(b"abc" * 100)[:-9])
        cut.end()
        with pytest.raises(BadRequest, match="ends before"):
            while await cut.read():
                pass

    asyncio.run(main())
