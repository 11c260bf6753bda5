"""Reads a body in parts (RFC 2046) while it arrives. Only the order of parts counts, not their header fields."""

from __future__ import annotations

from collections.abc import AsyncIterator
from email.message import Message

from pynori.errors import BadRequest, LimitExceeded
from pynori.http.body import BodyBroken, BodyStream
from pynori.limits import REQUEST_HEAD_SIZE_BYTES_MAX

LINE_END = b"\r\n"


class Parts:
    """The parts of one body: `next`, then all `pieces`, in turn. Both raise BadRequest."""

    def __init__(self, stream: BodyStream, content_type: bytes) -> None:
        header = Message()
        header["Content-Type"] = content_type.decode("latin-1")
        boundary = header.get_boundary()
        if not boundary:
            raise BadRequest("the header field 'Content-Type' of a multipart body names no boundary")
        self._stream = stream
        self._delimiter = LINE_END + b"--" + boundary.encode("latin-1", "replace")
        self._unread = LINE_END  # the first delimiter may stand at the very beginning
        self._has_begun = False

    async def next(self) -> bool:
        """Go to the content of the next part; False: the body has ended."""
        if not self._has_begun:
            self._has_begun = True
            await self._skip(self._delimiter)
        while len(self._unread) < 2:
            await self._read_on()
        if self._unread.startswith(b"--"):
            while await self._stream.read():
                pass
            return False
        await self._skip(LINE_END * 2)
        return True

    def pieces(self) -> AsyncIterator[bytes]:
        """The content of the present part."""
        return self._until(self._delimiter)

    async def _skip(self, end: bytes) -> None:
        size_bytes = 0
        async for piece in self._until(end):
            size_bytes += len(piece)
            if size_bytes > REQUEST_HEAD_SIZE_BYTES_MAX:
                limit = f"REQUEST_HEAD_SIZE_BYTES_MAX ({REQUEST_HEAD_SIZE_BYTES_MAX})"
                raise LimitExceeded(f"the head of a part of the body exceeds {limit}")

    async def _until(self, end: bytes) -> AsyncIterator[bytes]:
        """The bytes in front of `end`, which is read too."""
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
