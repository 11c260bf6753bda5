"""Receives and decompresses request bodies.

`BufferedBody` collects a whole body before the handler is called. `BodyStream` lets a handler read a body while it is
still arriving.

A body may grow by any factor when it is decompressed, so the decoders work in steps of bounded size. `BodyStream`
buffers what has arrived and has not been read yet. When that buffer is full, the connection stops reading from the
socket until the handler has caught up.
"""

from __future__ import annotations

import asyncio
import hashlib
import zlib
from collections import deque
from collections.abc import Callable, Iterator

from pynori.errors import BadRequest, LimitExceeded, PayloadTooLarge
from pynori.limits import (
    REQUEST_BODY_SIZE_BYTES_MAX,
    STREAM_BUFFER_SIZE_BYTES_MAX,
    UNREAD_BODY_SIZE_BYTES_MAX,
    ZSTD_FRAMES_MAX,
    ZSTD_WINDOW_BITS_MAX,
)
from pynori.runtime.files.zstd import zstd

GZIP = b"gzip"
ZSTD = b"zstd"
GZIP_WINDOW_BITS = 31  # zlib's way of saying: a gzip frame
DECODE_SIZE_BYTES = 1024 * 1024  # the most output of one step, so that no step takes long
ZSTD_FEED_SIZE_BYTES = 64 * 1024  # the most input of one step, as the library copies all that follows a frame
PART_SIZE_BYTES_MIN = 16 * 1024  # of a collected body, so that tiny chunks cost no object each


class BodyBroken(BadRequest):
    """The client went away, or broke the framing, before the body's end."""

    code = "body_broken"


class GzipDecoder:
    """Decompress a sequence of gzip members piece by piece."""

    __slots__ = ("_decoder", "_is_streamed", "_members")

    def __init__(self, is_streamed: bool = True) -> None:
        self._decoder = zlib.decompressobj(GZIP_WINDOW_BITS)
        self._is_streamed = is_streamed
        self._members = 1

    def steps(self, data: bytes) -> Iterator[bytes]:
        """Decompress `data` and yield pieces of bounded size, which may be empty. Raises: BadRequest."""
        for offset in range(0, len(data), ZSTD_FEED_SIZE_BYTES):
            rest, output = data[offset : offset + ZSTD_FEED_SIZE_BYTES], b""
            # After a full step, the decoder may have more output although it has taken all input.
            while rest or (len(output) == DECODE_SIZE_BYTES and not self._decoder.eof):
                if self._decoder.eof:
                    self._begin_member()
                try:
                    output = self._decoder.decompress(rest, DECODE_SIZE_BYTES)
                    yield output
                except zlib.error as error:
                    raise BadRequest(f"the request body is not a gzip stream: {error}") from None
                rest = self._decoder.unused_data if self._decoder.eof else self._decoder.unconsumed_tail

    def check_ended(self) -> None:
        """Raise BadRequest if the last gzip member is incomplete."""
        if not self._decoder.eof:
            raise BadRequest("the request body ends before its gzip stream does")

    def _begin_member(self) -> None:
        self._members += 1
        if self._members > ZSTD_FRAMES_MAX and not self._is_streamed:
            raise LimitExceeded(f"the request body has more gzip members than ZSTD_FRAMES_MAX ({ZSTD_FRAMES_MAX})")
        self._decoder = zlib.decompressobj(GZIP_WINDOW_BITS)


class ZstdDecoder:
    """Decompress a sequence of zstd frames piece by piece."""

    __slots__ = ("_decoder", "_frames", "_is_streamed")

    def __init__(self, is_streamed: bool) -> None:
        self._is_streamed = is_streamed
        self._frames = 0
        self._begin_frame()

    def steps(self, data: bytes) -> Iterator[bytes]:
        """Decompress `data` and yield pieces of bounded size, which may be empty. Raises: BadRequest."""
        for offset in range(0, len(data), ZSTD_FEED_SIZE_BYTES):
            rest = data[offset : offset + ZSTD_FEED_SIZE_BYTES]
            while rest or not (self._decoder.needs_input or self._decoder.eof):
                if self._decoder.eof:
                    self._begin_frame()
                try:
                    yield self._decoder.decompress(rest, DECODE_SIZE_BYTES)
                except zstd.ZstdError as error:
                    wanted = f"a zstd stream within ZSTD_WINDOW_BITS_MAX ({ZSTD_WINDOW_BITS_MAX})"
                    raise BadRequest(f"the request body is not {wanted}: {error}") from None
                rest = self._decoder.unused_data

    def check_ended(self) -> None:
        """Raise BadRequest if the last zstd frame is incomplete."""
        if not self._decoder.eof:
            raise BadRequest("the request body ends before its zstd stream does")

    def _begin_frame(self) -> None:
        self._frames += 1
        if self._frames > ZSTD_FRAMES_MAX and not self._is_streamed:
            raise LimitExceeded(f"the request body has more frames than ZSTD_FRAMES_MAX ({ZSTD_FRAMES_MAX})")
        options: dict[int, int] = {zstd.DecompressionParameter.window_log_max: ZSTD_WINDOW_BITS_MAX}
        self._decoder = zstd.ZstdDecompressor(options=options)


class BufferedBody:
    """Collects a whole body, up to a size limit. A compressed body stays compressed until it is complete."""

    __slots__ = ("_decoder", "_limit", "_parts", "_tail", "is_compressed", "size")

    def __init__(self, limit: int, gzip: bool = False, zstd: bool = False) -> None:
        self._parts: list[bytes] = []  # one growing buffer would be copied again and again on the event loop
        self._tail = bytearray()  # small pieces, until they make a part
        self.size = 0
        self.is_compressed = gzip or zstd
        self._limit = limit
        self._decoder = GzipDecoder(is_streamed=False) if gzip else ZstdDecoder(is_streamed=False) if zstd else None

    def push(self, data: bytes) -> None:
        """Take a piece. Raises: PayloadTooLarge; nothing may be pushed afterwards."""
        self.size += len(data)
        if self.size > self._limit:
            raise body_too_large(self._limit)
        if not self._tail and (not self._parts or len(data) >= PART_SIZE_BYTES_MIN):
            self._parts.append(data)
            return
        self._tail += data
        if len(self._tail) >= PART_SIZE_BYTES_MIN:
            self._end_part()

    def _end_part(self) -> None:
        if self._tail:
            self._parts.append(bytes(self._tail))
            self._tail.clear()

    def take(self) -> bytes:
        """The whole body, decompressed. Raises: PayloadTooLarge, BadRequest when it does not decompress."""
        if self.is_compressed:
            return b"".join(self.pieces())
        self._end_part()
        self._parts = [b"".join(self._parts)]  # Python joins large bytes without the GIL
        return self._parts[0]

    def pieces(self) -> Iterator[bytes]:
        """Decompress the collected body and yield pieces of bounded size. Raises the same errors as `take`."""
        assert self._decoder is not None
        self._end_part()
        size = 0
        for data in self._parts:
            for output in self._decoder.steps(data):
                size += len(output)
                if size > self._limit:
                    raise body_too_large(self._limit)
                yield output
        self._decoder.check_ended()


class BodyStream:
    """A body that is read while it arrives."""

    __slots__ = ("_chunks", "_decoder", "_ended", "_failure", "_on_read", "_steps", "_waiter", "buffered", "digest")

    def __init__(self, gzip: bool, on_read: Callable[[], None], zstd: bool = False) -> None:
        self._chunks: deque[bytes] = deque()
        self._decoder = GzipDecoder() if gzip else ZstdDecoder(is_streamed=True) if zstd else None
        self._steps: Iterator[bytes] = iter(())  # the decoder's remaining output for the last chunk
        self._ended = False
        self._failure: Exception | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._on_read = on_read
        self.buffered = 0  # bytes that wait to be read
        self.digest: hashlib._Hash | None = None  # If it is set before the first read, it takes in what is read.

    # ---- the connection's side

    def push(self, data: bytes) -> None:
        self._chunks.append(data)
        self.buffered += len(data)
        self._wake()

    def end(self) -> None:
        self._ended = True
        self._wake()

    def fail(self, failure: Exception) -> None:
        if not self._ended:
            self._failure = failure
            self._wake()

    @property
    def full(self) -> bool:
        return self.buffered > STREAM_BUFFER_SIZE_BYTES_MAX

    @property
    def ended(self) -> bool:
        """The whole body has arrived, read or not."""
        return self._ended

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    # ---- the handler's side

    async def read(self) -> bytes:
        """The next bytes, decompressed; b"" at the end. Raises: BodyBroken, BadRequest."""
        if self._decoder is None:
            return await self._next()
        while True:
            await asyncio.sleep(0)  # other connections have their turn between two steps
            output = next(self._steps, None)
            if output:
                return output
            if output is None:
                data = await self._next()
                if not data:
                    self._decoder.check_ended()
                    return b""
                self._steps = self._decoder.steps(data)

    async def _next(self) -> bytes:
        while not self._chunks:
            if self._failure is not None:
                raise self._failure
            if self._ended:
                return b""
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        data = self._chunks.popleft()
        if self.digest is not None:
            self.digest.update(data)
        was_full = self.full
        self.buffered -= len(data)
        if was_full and not self.full:
            self._on_read()
        return data


def body_too_large(limit: int) -> PayloadTooLarge:
    if limit == REQUEST_BODY_SIZE_BYTES_MAX:
        return PayloadTooLarge(f"the request body is larger than REQUEST_BODY_SIZE_BYTES_MAX ({limit})")
    if limit == UNREAD_BODY_SIZE_BYTES_MAX:
        return PayloadTooLarge(f"the request body is larger than UNREAD_BODY_SIZE_BYTES_MAX ({limit})")
    return PayloadTooLarge(f"the request body of this route must have at most {limit} bytes")
