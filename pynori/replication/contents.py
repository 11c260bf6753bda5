"""Transfers the contents (the bytes) of attachments to the receiver of a link, ahead of the batch that refers to them.

The sender offers their hashes, the receiver responds with those that it lacks, and only these are sent. Meanwhile both
ends *hold* the contents, which keeps them from being deleted as unused. So an attachment never arrives without its
bytes, and bytes that the receiver already has are not sent again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, aclosing, closing

from pynori import limits
from pynori.documents.contents import CONTENT_NAME, USED, Content, Contents
from pynori.documents.kinds import noted_count
from pynori.documents.uploads import Uploads
from pynori.errors import InvalidArgument, OperationFailed
from pynori.replication import messages
from pynori.runtime.reporting import log

Ask = Callable[[int, bytes], Awaitable[bytes]]  # sends a message of a kind, and returns the receiver's response


def _encode(contents: Iterable[Content]) -> bytes:
    return b"".join(CONTENT_NAME.pack(*content) for content in contents)


def _decode(payload: bytes) -> list[Content]:
    if len(payload) % CONTENT_NAME.size:
        raise InvalidArgument(f"a list of contents cannot have {len(payload)} bytes")
    return [Content(*fields) for fields in dict.fromkeys(CONTENT_NAME.iter_unpack(payload))]


async def send_contents(contents: Contents, names: bytes, ask: Ask) -> None:
    """Send the contents listed in `names` that the receiver lacks, and return once it has stored them.

    `names` is the `Outgoing.contents` of a batch. Raises: PynoriError.
    """
    named = _decode(names)
    with contents.held(named):
        lost = set(await contents.missing(named))
        for listed in lost:
            _report_lost(contents, listed)
        unsent = bytearray()
        for content in _decode(await ask(messages.OFFER, _encode(listed for listed in named if listed not in lost))):
            async with aclosing(contents.read(content, 0, content.size_bytes)) as chunks:
                async for chunk in chunks:
                    unsent += chunk
                    if len(unsent) >= limits.REPLICATION_BATCH_SIZE_BYTES_MAX:
                        await ask(messages.BYTES, bytes(unsent))
                        unsent.clear()
        if unsent:
            await ask(messages.BYTES, bytes(unsent))


def _report_lost(contents: Contents, content: Content) -> None:
    """Handle a content that this instance should send but does not have.

    If no attachment uses it any more, it was just deleted, and OperationFailed is raised so that the batch is read
    again. Otherwise it was lost to damage, which is only logged, because it must not stop all replication.
    """
    with closing(contents.database.snapshot()) as snapshot:
        if not noted_count(snapshot, USED, content.digest):
            raise OperationFailed("an attachment was deleted while it was being sent")
    log.error("replication", f"the content {content.hash} is missing, and cannot be sent", db=contents.database.name)


class ContentReceiver:
    """The receiving end, for one batch at a time."""

    def __init__(self, contents: Contents) -> None:
        self._contents = contents
        self._open = ExitStack()
        self._uploads: Uploads | None = None
        self._wanted: deque[Content] = deque()  # the first one is arriving

    async def answer(self, kind: int, payload: bytes) -> bytes:
        """Handle an Offer or a Bytes message, and return the payload of the response. Raises: PynoriError."""
        if kind == messages.BYTES:
            await self._take(payload)
            return b""
        self.release()
        offered = _decode(payload)
        self._open.enter_context(self._contents.held(offered))
        uploads = Uploads(self._contents, inline_bytes_max=0, are_accepted=True)
        self._uploads = self._open.enter_context(closing(uploads))
        self._wanted = deque(await self._contents.missing(offered))
        return _encode(self._wanted)

    def check_complete(self) -> None:
        """Raise InvalidArgument if a requested content has not fully arrived, so that a batch may not come yet."""
        if self._wanted:
            raise InvalidArgument(f"a batch arrived before the content {self._wanted[0].hash}")

    def release(self) -> None:
        """Stop holding the offered contents, because their batch has been written or the link has ended."""
        self._open.close()

    async def _take(self, data: bytes) -> None:
        """Append bytes to the requested contents in order. Verify each when it is complete, and finally store all."""
        uploads = self._uploads
        offset = 0
        while offset < len(data):
            if uploads is None or not self._wanted:
                raise InvalidArgument("the sender sent bytes of a content that was not requested")
            content = self._wanted[0]
            piece = data[offset : offset + content.size_bytes - uploads.size_bytes]
            offset += len(piece)
            await uploads.write(piece)
            if uploads.size_bytes == content.size_bytes:
                if (await uploads.finish()).content != self._wanted.popleft():
                    raise InvalidArgument(f"the bytes of the content {content.hash} do not match its hash")
                if not self._wanted:
                    await uploads.store()
