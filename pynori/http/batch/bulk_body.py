"""Splits the body of a bulk insert into JSON text and the contents of attachments.

The body is a JSON array of commands, except that the raw bytes of an attachment follow each AttachmentPUT command. The
JSON parser must not see those bytes. So once the *mark* `"AttachmentPUT"` has appeared, the text is handed out only up
to the next closing brace at a time, until that command is complete. The caller then reads the attachment with
`content`. A body without the mark is passed through as it arrives.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

from pynori.http.core.body import BodyBroken, BodyStream

MARK = b'"AttachmentPUT"'


class BulkBody:
    """Hands out one body as text and as contents."""

    def __init__(self, stream: BodyStream) -> None:
        self._stream = stream
        self._data = b""
        self._offset = 0  # up to here `_data` is handed out
        self._tail = b""  # the last text that was handed out, in which the mark may have begun
        self.is_marked = False  # the command that the last text belongs to holds the mark

    @property
    def is_idle(self) -> bool:
        """Whether everything that has arrived is handed out."""
        return self._offset == len(self._data) and not self._stream.buffered

    async def text(self, is_between: bool) -> bytes:
        """Return the next piece of JSON text, or b"" at the end. Raises: BadRequest.

        `is_between` says that the caller's parser is between two commands.
        """
        await self._fill()
        data, start = self._data, self._offset
        # `end` is the offset in `data` at which the piece ends, or 0 if it takes all the rest.
        if self.is_marked and not is_between:
            end = data.find(b"}", start) + 1
        elif (mark_offset := (self._tail + data[start : start + len(MARK)]).find(MARK)) >= 0:
            # The mark is at the start of this piece, or has begun in the one before.
            end = start + mark_offset + len(MARK) - len(self._tail)
            self.is_marked = True
        else:
            mark_offset = data.find(MARK, start)
            self.is_marked = mark_offset >= 0
            end = mark_offset + len(MARK) if self.is_marked else 0
        self._offset = end or len(data)
        piece = data[start : self._offset]
        self._tail = (self._tail + piece[-len(MARK) :])[1 - len(MARK) :]
        return piece

    async def content(self, size_bytes: int) -> AsyncIterator[bytes]:
        """Yield the next `size_bytes` bytes, which are the content of an attachment. Raises: BadRequest."""
        while size_bytes:
            await self._fill()
            piece = self._data[self._offset : self._offset + size_bytes]
            if not piece:
                raise BodyBroken(f"the body ends {size_bytes} bytes before the end of an attachment")
            self._offset += len(piece)
            size_bytes -= len(piece)
            yield piece

    async def _fill(self) -> None:
        if self._offset == len(self._data):
            self._data, self._offset = await self._stream.read(), 0
