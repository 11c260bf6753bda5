"""Parses a multipart request body (RFC 2046) while it arrives."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from email.message import Message
from email.parser import HeaderParser
from email.utils import collapse_rfc2231_value

from pynori.errors import BadRequest, LimitExceeded, UnsupportedEncoding
from pynori.http.core.body import GZIP, ZSTD, BodyBroken, BodyStream, GzipDecoder, ZstdDecoder
from pynori.letters import to_lower
from pynori.limits import REQUEST_HEAD_SIZE_BYTES_MAX

LINE_END = b"\r\n"
CODING = re.compile(rb"\r\ncontent-encoding:[ \t]*(\S*)")


class Parts:
    """Reads one multipart body. Call `next`, consume all of `pieces`, and repeat. Both raise BadRequest."""

    def __init__(self, stream: BodyStream, content_type: bytes) -> None:
        header = Message()
        header["Content-Type"] = content_type.decode("latin-1")
        boundary = header.get_boundary()
        if not boundary:
            raise BadRequest("the header field 'Content-Type' of a multipart body must have a boundary")
        self._stream = stream
        self._delimiter = LINE_END + b"--" + boundary.encode("latin-1", "replace")
        self._unread = LINE_END  # the first delimiter may stand at the very beginning
        self._has_begun = False
        self._fields = self._coding = b""  # of the present part

    async def next(self) -> bool:
        """Advance to the content of the next part. Return False at the end of the body."""
        if not self._has_begun:
            self._has_begun = True
            await self._head(self._delimiter)
        while len(self._unread) < 2:
            await self._read_on()
        if self._unread.startswith(b"--"):
            while await self._stream.read():
                pass
            return False
        self._fields = await self._head(LINE_END * 2)
        coding_match = CODING.search(to_lower(self._fields))
        self._coding = b"" if coding_match is None or coding_match[1] == b"identity" else coding_match[1]
        return True

    def disposition(self, key: str) -> str:
        """The `name` or the `filename` of the present part of a form; "": it has none."""
        fields = HeaderParser().parsestr(self._fields.lstrip().decode(errors="replace"))
        return collapse_rfc2231_value(fields.get_param(key, "", "content-disposition"))

    def pieces(self) -> AsyncIterator[bytes]:
        """The content of the present part. The .NET client compresses the one with the commands."""
        return self._decoded() if self._coding else self._until(self._delimiter)

    async def _decoded(self) -> AsyncIterator[bytes]:
        if self._coding not in (GZIP, ZSTD):
            raise UnsupportedEncoding(
                f"a part of the body has the unknown encoding '{self._coding[:40].decode('latin-1')}'"
            )
        decoder = GzipDecoder() if self._coding == GZIP else ZstdDecoder(is_streamed=True)
        async for piece in self._until(self._delimiter):
            for decoded in decoder.steps(piece):
                yield decoded
                await asyncio.sleep(0)  # other connections have their turn between two steps
        decoder.check_ended()

    async def _head(self, end: bytes) -> bytes:
        """Read and return the bytes before `end`, which may be at most as many as a request's head has."""
        head = b""
        async for piece in self._until(end):
            head += piece
            if len(head) > REQUEST_HEAD_SIZE_BYTES_MAX:
                limit = f"REQUEST_HEAD_SIZE_BYTES_MAX ({REQUEST_HEAD_SIZE_BYTES_MAX})"
                raise LimitExceeded(f"the headers of a part of the body exceed {limit}")
        return head

    async def _until(self, end: bytes) -> AsyncIterator[bytes]:
        """Yield the bytes before the next occurrence of `end`, and consume `end` too."""
        while (offset := self._unread.find(end)) < 0:
            yield self._unread[: -len(end)]
            self._unread = self._unread[-len(end) :]
            await self._read_on()
        piece, self._unread = self._unread[:offset], self._unread[offset + len(end) :]
        yield piece

    async def _read_on(self) -> None:
        data = await self._stream.read()
        if not data:
            raise BodyBroken("the multipart body ends before its last boundary")
        self._unread += data
