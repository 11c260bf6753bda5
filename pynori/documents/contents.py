"""Stores the contents of attachments: each once under its hash, in chunks, until nothing refers to it any more.

The writer counts the attachments and revisions that refer to each content (`writer/contents.pyx`). A content without
references is *unused*, and a background *sweeper* deletes it, also after a crash.

A large content is stored in transactions of its own, before the one that refers to it, so it is unused for a while.
Code that stores or reads a content across several commits therefore *holds* it, which keeps the sweeper from deleting
it.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import struct
from collections import Counter, deque
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from typing import IO, NamedTuple, Protocol

from pynori_core.bulk import read_content_chunk
from pynori_core.documents import Batch, CommandResult, DocumentSnapshot

from pynori import limits
from pynori.documents.kinds import Kind
from pynori.errors import Corrupt, OutcomeNotKnown, Unavailable, with_our_errors
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks

CHUNK_SIZE_BYTES = 511 * 1024  # part of the format: with its row, a chunk fills 512 KB of pages
HASH_SIZE_BYTES = 32
# The ids of the writer's internal rows (notes): reference counts by hash, the hashes without references, and the number
# of contents in use.
USED, UNUSED, TOTAL = "contents/used", "contents/unused", "contents/total"
CONTENT_NAME = struct.Struct("<32sQ")  # digest and size, as `Outgoing.contents` lists them
CHUNK_NUMBER = struct.Struct(">I")
_IDLE_INTERVALS_MAX = 16  # between two sweeps of an idle strong database, of which a node may have thousands


class Content(NamedTuple):
    """Identifies a content by its hash and size."""

    digest: bytes  # BLAKE2b-256
    size_bytes: int

    @property
    def hash(self) -> str:
        """The digest as clients know it."""
        return base64.b64encode(self.digest).decode("ascii")

    @property
    def chunk_count(self) -> int:
        return -(-self.size_bytes // CHUNK_SIZE_BYTES)


def new_hasher() -> hashlib.blake2b:
    return hashlib.blake2b(digest_size=HASH_SIZE_BYTES)


def is_stored(snapshot: DocumentSnapshot, content: Content) -> bool:
    """Whether all chunks are there."""
    return snapshot.extension_count(Kind.CONTENT, content.digest.hex()) == content.chunk_count


def read_chunk(snapshot: DocumentSnapshot, content: Content, number: int) -> bytes:
    """Return one chunk of a content. Raises Corrupt if it is missing or has the wrong size."""
    chunk = read_content_chunk(snapshot, content.digest.hex(), CHUNK_NUMBER.pack(number))
    if chunk is None or len(chunk) != min(CHUNK_SIZE_BYTES, content.size_bytes - number * CHUNK_SIZE_BYTES):
        raise Corrupt(f"chunk {number} of the content with the hash {content.hash} is missing; store the file again")
    return chunk


def read_content(snapshot: DocumentSnapshot, content: Content) -> bytes:
    """A whole content in memory. Raises: Corrupt."""
    if 0 < content.size_bytes <= CHUNK_SIZE_BYTES:
        return read_chunk(snapshot, content, 0)
    return b"".join([read_chunk(snapshot, content, number) for number in range(content.chunk_count)])


class Room(Protocol):
    """The part of `WriteAdmission` that tells whether a database may grow."""

    @property
    def growth_refused(self) -> str | None: ...
    def check_size(self) -> None: ...


class ContentDatabase(Protocol):
    """The part of a database that its contents use."""

    name: str

    @property
    def admission(self) -> Room: ...
    @property
    def last_etag(self) -> int: ...
    def temporary_file(self, memory_bytes_max: int) -> IO[bytes]: ...
    def snapshot(self) -> DocumentSnapshot: ...
    def checkpoint(self) -> None: ...
    def submit(self, batch: Batch) -> asyncio.Future[list[CommandResult]]: ...
    def submit_accepted(self, batch: Batch) -> asyncio.Future[list[CommandResult]]: ...


class Contents:
    """The contents of one database. Belongs to its event loop, on which it sweeps until `stop`."""

    def __init__(self, database: ContentDatabase) -> None:
        self.database = database
        self._held = Counter[bytes]()
        self._pauses = 0
        self._is_swept_here = True
        self._swept_etags: deque[int] | None = None  # the last etags at recent sweeps, if other instances share them
        self._dropping = asyncio.Lock()  # Held while a deletion is being planned and written.
        self._tasks = Tasks()
        self._tasks.start(f"contents of {database.name}", self._run())

    async def stop(self) -> None:
        await self._tasks.cancel()

    def share(self, is_swept_here: bool) -> None:
        """Note that other instances share these contents. Their holds are not known, so sweeps leave them time."""
        self._is_swept_here = is_swept_here
        if self._swept_etags is None:
            self._swept_etags = deque([0], maxlen=limits.STRONG_CONTENT_KEPT_MS // limits.CONTENT_SWEEP_INTERVAL_MS)

    def unshare(self) -> None:
        self._is_swept_here = True
        self._swept_etags = None

    def held_digests(self) -> set[bytes]:
        return set(self._held)

    @property
    def is_unswept(self) -> bool:
        return self._pauses > 0

    def _is_droppable(self, digest: bytes, unused_since_etag: int) -> bool:
        return digest not in self._held and (self._swept_etags is None or unused_since_etag <= self._swept_etags[0])

    @contextmanager
    def held(self, contents: Iterable[Content]) -> Iterator[None]:
        """Keep the sweeper away from these contents."""
        digests = Counter(content.digest for content in contents)
        self._held.update(digests)
        try:
            yield
        finally:
            self._held -= digests

    @asynccontextmanager
    async def unswept(self) -> AsyncIterator[None]:
        """Keep the sweeper away from all contents."""
        async with self._dropping:
            self._pauses += 1
        try:
            yield
        finally:
            self._pauses -= 1

    async def missing(self, contents: Iterable[Content]) -> list[Content]:
        """Return those contents that are not completely stored. The caller must hold them, so that the others stay."""
        async with self._dropping:
            with closing(self.database.snapshot()) as snapshot:
                return [
                    content for content in dict.fromkeys(contents) if not with_our_errors(is_stored)(snapshot, content)
                ]

    async def read(self, content: Content, start: int, end: int) -> AsyncGenerator[bytes]:
        """Yield the bytes of a held content from `start` up to `end`.

        Each chunk is read from a new snapshot, so that a slow reader keeps none open.
        """
        while start < end:
            number, offset = divmod(start, CHUNK_SIZE_BYTES)
            if content.size_bytes <= limits.STREAM_CHUNK_SIZE_BYTES:
                chunk = self._chunk(content, number)
            else:
                chunk = await asyncio.to_thread(self._chunk, content, number)
            piece = chunk[offset : offset + end - start]
            start += len(piece)
            yield piece

    @with_our_errors
    def _chunk(self, content: Content, number: int) -> bytes:
        with closing(self.database.snapshot()) as snapshot:
            return read_chunk(snapshot, content, number)

    async def sweep(self) -> None:
        """Drop all contents that are neither used nor held, in steps between which other writes pass."""
        if self._swept_etags is not None:
            self._swept_etags.append(self.database.last_etag)
        while self._is_swept_here:
            async with self._dropping:
                with closing(self.database.snapshot()) as snapshot:
                    notes = snapshot.extensions(Kind.NOTE, UNUSED, count=len(self._held) + limits.CONTENT_DROPS_STEP)
                batch = Batch()
                droppable = [note for note in notes if self._is_droppable(note.name, note.etag)]
                for note in droppable[: limits.CONTENT_DROPS_STEP]:
                    batch.extend(Kind.CONTENT, note.name.hex(), note.name, grows=False)
                if self._pauses or not len(batch):
                    return
                await self.database.submit(batch)

    def _is_idle(self) -> bool:
        """Return whether sweeps may be rarer. Shared contents are kept much longer than that delays them."""
        etags = self._swept_etags
        if etags is None or len(etags) < 2 or etags[-1] != etags[-2]:
            return False
        with closing(self.database.snapshot()) as snapshot:
            return not snapshot.extensions(Kind.NOTE, UNUSED, count=1)

    async def _run(self) -> None:
        interval_count = 1
        while True:
            await asyncio.sleep(interval_count * limits.CONTENT_SWEEP_INTERVAL_MS / 1_000)
            try:
                await self.sweep()
                interval_count = min(2 * interval_count, _IDLE_INTERVALS_MAX) if self._is_idle() else 1
            except (Unavailable, OutcomeNotKnown) as error:  # The writer is busy or hangs, and a sweep can be repeated.
                log.info("attachments", f"unused contents stay until the next sweep: {error}", db=self.database.name)
            except Exception as error:  # such as a full disk; the next round tries again
                log.error("attachments", f"dropping unused contents failed: {error}", db=self.database.name)
