"""Imports the lines of an export that are not documents, such as attachments and revisions (`lines.py`).

Each line is its own transaction, so an invalid line is refused alone. Lines are read in steps: the attachment contents
of a step are stored first, and its transactions are then written concurrently. Importing a line twice does no harm.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import AsyncIterable, AsyncIterator
from contextlib import closing
from functools import partial
from typing import NamedTuple

import msgspec
from pynori_core.documents import Batch

from pynori import limits
from pynori.documents.attachments import listed_attachments, put_attachment
from pynori.documents.contents import Content
from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.database import Database
from pynori.documents.export.differences import overwritten_owner, value_line
from pynori.documents.export.frames import add_items
from pynori.documents.export.lines import (
    AnyLine,
    ArchivedLine,
    AttachmentLine,
    ConflictLine,
    ContentLine,
    CounterLine,
    ExpiryLine,
    RevisionLine,
    RowLine,
    SeriesLine,
)
from pynori.documents.export.lookups import snapshot_with
from pynori.documents.export.versions import conflict_item, revision_item
from pynori.documents.foreign_rows import OVERWRITTEN_OWNER
from pynori.documents.kinds import Flag
from pynori.documents.revisions import members_of, moment_ticks, was_deleted
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.series.times import time_of
from pynori.documents.uploads import Upload, Uploads
from pynori.errors import BadRequest, Conflict, InvalidArgument, LimitExceeded, OperationFailed, with_our_errors
from pynori.runtime.scheduling import gil

_REFUSING = (BadRequest, Conflict, OperationFailed, msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_decode = msgspec.json.Decoder(AnyLine).decode


class _Metadata(msgspec.Struct):
    id: str = msgspec.field(name="@id")
    change_vector: str = msgspec.field(name="@change-vector")
    last_modified: str = msgspec.field(name="@last-modified")
    flags: str = msgspec.field(name="@flags")
    collection: object = msgspec.field(name="@collection", default=None)


class _Transaction(NamedTuple):
    """What one line writes."""

    batch: Batch
    contents: list[Content]  # The attachment contents that it refers to, which must be stored already.
    # The encoded revision or version in conflict. The batch has it too, but cannot carry it to another shard.
    items: list[bytes]


async def store_lines(database: Database, pieces: AsyncIterable[bytes]) -> dict[int, str]:
    """Import lines, each as a transaction. Return the reason for each refused line by position. Raises: PynoriError."""
    refused: dict[int, str] = {}
    lines = _numbered_lines(pieces)

    def refuse(position: int, error: Exception) -> None:
        if len(refused) >= limits.IMPORT_SEGMENT_ROWS:
            raise LimitExceeded(f"more than IMPORT_SEGMENT_ROWS lines were rejected, the last one because: {error}")
        refused[position] = str(error)

    async def write(position: int, transaction: _Transaction) -> None:
        batch, contents, items = transaction
        try:
            with database.contents.held(contents):
                if contents and (missing := await _missing(database, contents)):
                    raise InvalidArgument(
                        f"the content {missing[0].hash} is missing from the preceding lines, or incomplete"
                    )
                if items and database.neighbours is not None:
                    await database.neighbours.imports.store_items(items, contents)
                else:
                    await database.submit(batch)
        except _REFUSING as error:
            refuse(position, error)

    has_more = True
    while has_more:
        has_more = False
        size_bytes = 0
        # For each line of this step, whether it is a rival and the arguments of `write`. A rival is a further version
        # of a document in conflict, and is written after the other lines.
        waiting: list[tuple[bool, tuple[int, _Transaction]]] = []
        with closing(Uploads(database.contents, inline_bytes_max=0)) as uploads:
            async for position, text in lines:
                size_bytes += len(text)
                try:
                    line = _decode(text)
                    if isinstance(line, ContentLine):
                        await uploads.write(line.data)
                        if line.last:
                            await uploads.finish()
                        continue
                    is_rival = isinstance(line, ConflictLine) and line.is_rival
                    waiting.append((is_rival, (position, await _prepare(database, line))))
                except _REFUSING as error:
                    refuse(position, error)
                if uploads.size_bytes:  # a content lacks its last line, and must not run into the next one
                    await uploads.finish()
                if len(waiting) >= limits.IMPORT_STEP_LINES or size_bytes >= limits.UPLOAD_STEP_SIZE_BYTES:
                    has_more = True  # This step is full.
                    break
            await uploads.store()
            for rivals in (False, True):
                await asyncio.gather(*(write(*arguments) for is_rival, arguments in waiting if is_rival == rivals))
    return refused


async def differing_lines(database: Database, pieces: AsyncIterable[bytes]) -> list[int]:
    """Return the positions of the lines whose import would overwrite another value. Nothing is written."""
    positions: list[int] = []
    step: list[tuple[int, bytes]] = []
    size_bytes = 0
    async for position, text in _numbered_lines(pieces):
        if position >= limits.IMPORT_SEGMENT_ROWS:
            raise LimitExceeded(f"at most {limits.IMPORT_SEGMENT_ROWS} lines can be compared (IMPORT_SEGMENT_ROWS)")
        step.append((position, text))
        size_bytes += len(text)
        if len(step) >= limits.IMPORT_STEP_LINES or size_bytes >= limits.UPLOAD_STEP_SIZE_BYTES:
            positions += await asyncio.to_thread(_differing, database, step)
            step, size_bytes = [], 0
    return positions + await asyncio.to_thread(_differing, database, step)


@with_our_errors
def _differing(database: Database, lines: list[tuple[int, bytes]]) -> list[int]:
    reads = database.blocking_reads()

    def differs(text: bytes) -> bool:
        line = value_line(text)
        if line is None or not 0 < len(line.id.encode()) <= limits.ID_SIZE_BYTES_MAX or "\0" in line.id:
            return False
        if reads is None or reads.holds(line.id):
            return overwritten_owner(snapshot, text) is not None
        return bool(reads.read_rows(line.id, OVERWRITTEN_OWNER, (text,), {}))

    with closing(database.snapshot()) as snapshot:
        return [position for position, text in lines if differs(text)]


async def _missing(database: Database, contents: list[Content]) -> list[Content]:
    """Return those of some held contents that are not stored. An earlier line may have put one into another shard."""
    missing = await database.contents.missing(contents)
    if not missing or database.neighbours is None:
        return missing
    await database.neighbours.imports.copy_contents(missing)
    return await database.contents.missing(missing)


async def _numbered_lines(pieces: AsyncIterable[bytes]) -> AsyncIterator[tuple[int, bytes]]:
    partial_line, position = bytearray(), 0
    async for piece in pieces:
        *ended, rest = piece.split(b"\n")
        for end in ended:
            yield position, bytes(partial_line + end)
            partial_line.clear()
            position += 1
        partial_line += rest
        if len(partial_line) > limits.IMPORT_ROW_SIZE_BYTES_MAX:
            raise LimitExceeded(f"line {position + 1} is longer than IMPORT_ROW_SIZE_BYTES_MAX")
    if partial_line:
        yield position, bytes(partial_line)


async def _prepare(database: Database, line: RowLine) -> _Transaction:
    """Return the transaction of a line. A thread makes it if that may have to wait for another shard."""
    may_wait = database.neighbours is not None and isinstance(line, ConflictLine | ArchivedLine | RevisionLine)
    return await gil.run(may_wait, partial(_transaction_of, database, line))


@with_our_errors
def _transaction_of(database: Database, line: RowLine) -> _Transaction:
    batch = Batch()
    contents: list[Content] = []
    items: list[bytes] = []
    batch.flags = Flag.INTERIM  # Create no revisions, which would push the imported ones out of the history.
    try:
        if isinstance(line, AttachmentLine):
            contents = [Content(line.hash, line.size)]
            put_attachment(line.id, line.name, line.content_type, Upload(contents[0], b"")).add(batch)
        elif isinstance(line, CounterLine):
            counter_command(line.id, [(CounterAction.PUT, line.name, line.value)]).add(batch)
        elif isinstance(line, SeriesLine):
            entries = [Entry(*values) for values in line.entries]
            SeriesChange(line.id, line.name, by_policy=True).put(entries).command().add(batch)
        elif isinstance(line, ExpiryLine):
            SeriesChange(line.id, line.name, by_policy=True).note_expiry(time_of(line.last)).command().add(batch)
        elif isinstance(line, ConflictLine):
            items = [_conflict_item(database, line)]
        elif isinstance(line, ArchivedLine):
            _add_archived(database, batch, line.id)
        else:
            item, contents = _revision_item(database, bytes(line.document))
            items = [item]
        if items:
            add_items(batch, items)
    except struct.error:
        raise InvalidArgument("a number or a string in the line is out of range") from None
    return _Transaction(batch, contents, items)


def _add_archived(database: Database, batch: Batch, id: str) -> None:
    """Add a put that archives a stored document, whose metadata must already have `@archived`."""
    with snapshot_with(database, id) as snapshot:
        stored = snapshot.get(id)
    if stored is None or bytes(members_of(members_of(stored.json)["@metadata"]).get("@archived", b"")) != b"true":
        raise InvalidArgument("the document does not exist, or its metadata lacks '@archived'")
    batch.flags |= Flag.ARCHIVED
    batch.put(stored.id, stored.json, stored.change_vector)


def _conflict_item(database: Database, line: ConflictLine) -> bytes:
    json, ticks = bytes(line.document), moment_ticks(line.last_modified, "'LastModified'")
    version = None if json == b"null" else json
    with snapshot_with(database, line.id) as snapshot:
        return conflict_item(snapshot, version, line.id, line.change_vector, ticks, line.collection, line.is_archived)


def _revision_item(database: Database, json: bytes) -> tuple[bytes, list[Content]]:
    """Return the item of a revision, with its original time and change vector, and the contents that it names."""
    members = members_of(json)
    metadata = msgspec.json.decode(members.get("@metadata", b"{}"), type=_Metadata)
    ticks = moment_ticks(metadata.last_modified, "'@last-modified'")
    with snapshot_with(database, metadata.id) as snapshot:
        if was_deleted(snapshot, metadata.id, ticks, metadata.change_vector):
            raise InvalidArgument("this revision was deleted in this database. Import it into another one.")
    contents = [attachment.content for attachment in listed_attachments(json, "")]
    collection = metadata.collection if metadata.collection and isinstance(metadata.collection, str) else "@empty"
    item = revision_item(json, metadata.id, metadata.change_vector, ticks, collection, metadata.flags, bool(contents))
    return item, contents
