"""Imports the contents of a dump's attachments.

A *content* is the bytes of an attachment, which are stored once under their hash. In a dump, a content comes before the
first document or revision that lists it. `ContentImport.store` stores it then, and `attachments` later tells which
attachments of a document have their contents.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from functools import partial

from msgspec.structs import replace

from pynori import limits
from pynori.documents.contents import CHUNK_NUMBER, CHUNK_SIZE_BYTES, Content, is_stored
from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.uploads import Uploads, check_size
from pynori.dumps.elements import ListedAttachment, Metadata
from pynori.dumps.writes import Write, Writes


class ContentImport:
    """Imports the contents of one dump.

    The caller must pause the sweeper that deletes unused contents, because each is unused until its document arrives.
    """

    def __init__(self, writes: Writes) -> None:
        self._writes = writes
        self._is_wanted = "Attachments" in writes.options.types
        self._recent: set[Content] = set()  # Contents that are stored, or are in a pending write.

    def store(self, kind: str, content: Content, pieces: Iterable[bytes]) -> None:
        """Store one content, unless the options exclude attachments.

        `pieces` yields its bytes, and must raise at its end if they do not match the hash. Nothing is stored under the
        hash before that.
        """
        if not self._is_wanted:
            return
        check_size(content.size_bytes)
        if content.size_bytes > CHUNK_SIZE_BYTES:
            self._upload(pieces)
        elif data := b"".join(pieces):
            command = ExtensionCommand(Kind.CONTENT, content.digest.hex(), content.digest + CHUNK_NUMBER.pack(0) + data)
            self._writes.add(Write(kind, f"the content {content.hash}", command.add, is_content=True))
        if len(self._recent) >= limits.DUMP_CONTENTS_KNOWN_MAX:
            self._writes.settle()
            self._recent.clear()
        self._recent.add(content)

    def _upload(self, pieces: Iterable[bytes]) -> None:
        on_loop = self._writes.on_loop
        uploads = Uploads(self._writes.database.contents, inline_bytes_max=0)

        async def store() -> None:
            with closing(uploads):  # From here on, `uploads` holds state of the event loop, so it is closed there.
                await uploads.finish()
                await uploads.store()

        try:
            for piece in pieces:
                on_loop(partial(uploads.write, piece))
        except BaseException:
            uploads.close()
            raise
        on_loop(store)

    def attachments(self, kind: str, metadata: Metadata) -> list[ListedAttachment]:
        """Return those attachments of a document or a revision whose contents are available. Report the rest as left
        out.
        """
        if not self._is_wanted:
            return []
        available = []
        for listed in metadata.attachments or ():
            self._writes.result.count_attachment(kind, listed.size)
            if listed.content in self._recent or self._is_stored(listed.content) or self._copy(listed.content):
                available.append(replace(listed, content_type=listed.content_type or ""))
            else:
                what = f"attachment '{listed.name}' of '{metadata.id}'"
                self._writes.result.leave_out(kind, what, "the dump does not contain its content")
        return available

    def _copy(self, content: Content) -> bool:
        """Copy a content from another shard, and return whether one had it."""
        if (neighbours := self._writes.database.neighbours) is None:
            return False
        self._writes.on_loop(partial(neighbours.imports.copy_contents, [content]))
        return self._is_stored(content)

    def _is_stored(self, content: Content) -> bool:
        """Return whether the database has a content, and whether its last chunk fits the size that the dump claims."""
        with closing(self._writes.database.snapshot()) as snapshot:
            last = snapshot.extensions(Kind.CONTENT, content.digest.hex(), descending=True, count=1, bodies=False)
            rest_bytes = content.size_bytes - (content.chunk_count - 1) * CHUNK_SIZE_BYTES
            return is_stored(snapshot, content) and all(chunk.body_size == rest_bytes for chunk in last)
