"""Receives the contents of attachments as streams, in bounded memory.

A content is stored under its hash, which is known only once all of it has arrived. Until then its bytes are kept in an
unnamed temporary file beside the database. A stream that breaks off thus leaves nothing behind, and a content that is
already stored is not written again. A small content stays in memory, and travels *inline* in its attachment's command.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import IO, NamedTuple

from pynori_core.documents import Batch

from pynori import limits
from pynori.documents.contents import CHUNK_NUMBER, CHUNK_SIZE_BYTES, Content, Contents, new_hasher
from pynori.documents.kinds import Kind
from pynori.errors import DiskFull, PayloadTooLarge, StorageFailed, with_our_errors


class Upload(NamedTuple):
    """A content that has arrived."""

    content: Content
    inline: bytes  # The whole content, or b"" if `Uploads.store` writes it separately.

    @classmethod
    def of(cls, data: bytes) -> Upload:
        """Return an inline upload. The data must fit into one chunk."""
        hasher = new_hasher()
        hasher.update(data)
        return cls(Content(hasher.digest(), len(data)), data)


def check_size(size_bytes: int) -> None:
    """Raise PayloadTooLarge if an attachment of this size is not allowed."""
    if size_bytes > limits.ATTACHMENT_SIZE_BYTES_MAX:
        limit = f"ATTACHMENT_SIZE_BYTES_MAX ({limits.ATTACHMENT_SIZE_BYTES_MAX})"
        raise PayloadTooLarge(f"the attachment is larger than {limit}")


class Uploads:
    """Receives the contents for one transaction, one after the other. Close it after the transaction is written."""

    def __init__(
        self, contents: Contents, inline_bytes_max: int = limits.UPLOAD_STEP_SIZE_BYTES, *, are_accepted: bool = False
    ) -> None:
        """`inline_bytes_max` limits the total size of the inline contents.

        `are_accepted` says that another instance has already stored them, so the database's size limit does not apply.
        """
        self._are_accepted = are_accepted
        self._contents = contents
        self._inline_bytes_left = inline_bytes_max
        self._holds = ExitStack()
        self._file: IO[bytes] | None = None
        self._file_size_bytes = 0
        self._offsets: dict[Content, int] = {}  # in the file
        # Of the content that is arriving:
        self._hasher = new_hasher()
        self._waiting = bytearray()  # The bytes that are not yet hashed or written to the file.
        self.size_bytes = 0

    def close(self) -> None:
        self._holds.close()
        if self._file is not None:
            with suppress(OSError):  # a full disk refuses the last bytes, which nobody needs any more
                self._file.close()

    async def take(self, pieces: AsyncIterable[bytes]) -> Upload:
        """Take in one whole content. Raises: as `write`, and what the pieces raise."""
        async for piece in pieces:
            await self.write(piece)
        return await self.finish()

    async def write(self, piece: bytes) -> None:
        """Take in the next bytes of a content. Raises: PayloadTooLarge, StorageFailed."""
        self.size_bytes += len(piece)
        check_size(self.size_bytes)
        self._waiting += piece
        if len(self._waiting) > CHUNK_SIZE_BYTES:
            await self._spool()

    async def finish(self) -> Upload:
        """End a content; the next bytes begin another. Raises: StorageFailed."""
        if self.size_bytes <= min(CHUNK_SIZE_BYTES, self._inline_bytes_left):
            upload = Upload.of(bytes(self._waiting))
            self._inline_bytes_left -= self.size_bytes
        else:
            await self._spool()
            upload = Upload(Content(self._hasher.digest(), self.size_bytes), b"")
            self._offsets[upload.content] = self._file_size_bytes - self.size_bytes
        self._hasher = new_hasher()
        self._waiting = bytearray()
        self.size_bytes = 0
        return upload

    async def store(self) -> None:
        """Write the contents from the temporary file that the database lacks. Raises: PynoriError.

        Until `close`, all of the file's contents are protected from being deleted as unused.
        """
        if not self._offsets:
            return
        self._holds.enter_context(self._contents.held(self._offsets))
        missing = await self._contents.missing(self._offsets)
        chunks = ((content, number) for content in missing for number in range(content.chunk_count))
        database, steps = self._contents.database, 0
        while len(batch := await asyncio.to_thread(self._next_batch, chunks)):
            await (database.submit_accepted if self._are_accepted else database.submit)(batch)
            steps += 1
            if steps % limits.UPLOAD_CHECKPOINT_STEPS == 0:
                await asyncio.to_thread(database.checkpoint)  # Changed pages stay in memory until a checkpoint.

    async def _spool(self) -> None:
        """Hash the waiting bytes and append them to the temporary file, unless the database may not grow."""
        if reason := self._contents.database.admission.growth_refused:
            raise DiskFull(reason)
        if not self._are_accepted:
            self._contents.database.admission.check_size()
        if self._file is None:
            self._file = self._contents.database.temporary_file(limits.UPLOAD_STEP_SIZE_BYTES)
        data, self._waiting = self._waiting, bytearray()
        self._file_size_bytes += len(data)
        if len(data) <= limits.STREAM_CHUNK_SIZE_BYTES:
            self._append(self._file, data)
        else:
            await asyncio.to_thread(self._append, self._file, data)

    def _append(self, file: IO[bytes], data: bytearray) -> None:
        self._hasher.update(data)
        with _disk_errors():
            file.write(data)

    @with_our_errors
    def _next_batch(self, chunks: Iterator[tuple[Content, int]]) -> Batch:
        """Return a batch that stores the next chunks, each given as (content, number). It is empty at the end."""
        assert self._file is not None
        batch, size_bytes = Batch(), 0
        for content, number in chunks:
            start = number * CHUNK_SIZE_BYTES
            with _disk_errors():
                self._file.seek(self._offsets[content] + start)
                chunk = self._file.read(min(CHUNK_SIZE_BYTES, content.size_bytes - start))
            batch.extend(Kind.CONTENT, content.digest.hex(), content.digest + CHUNK_NUMBER.pack(number) + chunk)
            size_bytes += len(chunk)
            if size_bytes >= limits.UPLOAD_STEP_SIZE_BYTES or len(batch) >= limits.BULK_INSERT_COMMIT_COMMANDS:
                break
        return batch


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        failure = DiskFull if error.errno in (errno.ENOSPC, errno.EDQUOT) else StorageFailed
        raise failure(f"cannot use the temporary file of an attachment: {error.strerror}") from error
