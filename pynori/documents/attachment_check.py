"""Verifies what holds across the rows of attachments and contents: A1 to A3 of EXTENSIONS.md. It reads every byte."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori.documents.attachments import Attachment, listed_attachments
from pynori.documents.contents import TOTAL, UNUSED, USED, Content, new_hasher, noted_count, read_chunk
from pynori.documents.kinds import Kind
from pynori.errors import Corrupt
from pynori.limits import CHECKED_ROWS_STEP


def check(snapshot: DocumentSnapshot) -> Iterator[str]:
    """A sentence for each broken invariant."""
    references = Counter[bytes]()
    for id, attachment in all_attachments(snapshot):
        references[attachment.content.digest] += 1
        if references[attachment.content.digest] == 1 and (problem := _problem(snapshot, attachment.content)):
            yield f"A1: attachment {attachment.name!r} of {id!r}: {problem}"
    for digest in sorted(references.keys() | {note.name for note in snapshot.extensions(Kind.NOTE, USED)}):
        if (counted := noted_count(snapshot, USED, digest)) != references[digest]:
            yield f"A2: the content {digest.hex()} has {references[digest]} references, and {counted} are counted"
    if (counted := noted_count(snapshot, TOTAL)) != len(references):
        yield f"A2: {len(references)} contents are used, and {counted} are counted"
    unused = {note.name.hex() for note in snapshot.extensions(Kind.NOTE, UNUSED)}
    used = {digest.hex() for digest in references}
    for id in sorted({chunk.id for chunk in _live_rows(snapshot, Kind.CONTENT, bodies=False)} - used - unused):
        yield f"A3: nothing names the content {id}, and it is not noted as unused"
    for id in sorted(used & unused):
        yield f"A3: the content {id} is used, and noted as unused"


def all_attachments(snapshot: DocumentSnapshot) -> Iterator[tuple[str, Attachment]]:
    """Those of all documents and revisions, each with the id of its document."""
    for row in _live_rows(snapshot, Kind.ATTACHMENT):
        yield row.id, Attachment.of(row.body, row.change_vector)
    for row in _live_rows(snapshot, Kind.REVISION):
        if b'"@attachments"' in row.json:
            yield from ((row.id, each) for each in listed_attachments(row.json, row.change_vector))


def _live_rows(snapshot: DocumentSnapshot, kind: Kind, bodies: bool = True) -> Iterator[StreamItem]:
    etag = 0
    while rows := snapshot.extensions_since(kind, etag, CHECKED_ROWS_STEP, bodies=bodies):
        yield from (row for row in rows if not row.deleted)
        etag = rows[-1].etag


def _problem(snapshot: DocumentSnapshot, content: Content) -> str:
    hasher = new_hasher()
    try:
        for number in range(content.chunk_count):
            hasher.update(read_chunk(snapshot, content, number))
    except Corrupt as error:
        return error.message
    return "" if hasher.digest() == content.digest else f"its content does not have the hash {content.hash}"
