"""The part of `pynori check` that verifies attachments, counters and time series against each other.

Each problem is reported with the name of the broken invariant, from TABLES.md or EXTENSIONS.md:

- D11: a document's metadata lists exactly the attachments, counters and time series that it has.
- A1: every attachment's content is complete and has the right hash.
- A2, A3, C1: the counts that the writer keeps in internal rows (*notes*) agree with the actual rows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import closing

from pynori_core.documents import DocumentSnapshot, DocumentStore, StreamItem, key_of

from pynori.documents.attachments import Attachment, listed_attachments
from pynori.documents.contents import TOTAL, UNUSED, USED, Content, new_hasher, read_chunk
from pynori.documents.counters import COUNTED_DOCUMENTS, counters_of
from pynori.documents.kinds import Flag, Kind, noted_count, owners_of
from pynori.documents.series.reads import Series, metadata_of
from pynori.documents.series.rows import RowName
from pynori.errors import Corrupt
from pynori.limits import CHECKED_ROWS_STEP

INVARIANTS = {USED: "A2", TOTAL: "A2", UNUSED: "A3", COUNTED_DOCUMENTS: "C1"}  # by the id of a note
_LISTS = Flag.HAS_ATTACHMENTS | Flag.HAS_COUNTERS | Flag.HAS_SERIES


def check_extensions(store: DocumentStore) -> Iterator[str]:
    """Yield a message for each broken invariant. The database's tables must already have been found intact."""
    with closing(DocumentSnapshot(store)) as snapshot:
        yield from check_attachments(snapshot)
        ids = {id for kind in (Kind.ATTACHMENT, Kind.COUNTER, Kind.SEGMENT) for id in owners_of(snapshot, kind)}
        ids.update(head.id for head in iter(snapshot.items_since(0).next_head, None) if head.item_flags & _LISTS.value)
        for id in sorted(ids):
            yield from (f"D11: {name} of {id!r} does not list its rows" for name in _wrong_lists(snapshot, id))


def _wrong_lists(snapshot: DocumentSnapshot, id: str) -> Iterator[str]:
    """Yield the name of each list in a document's metadata that differs from its rows."""
    json = snapshot.json(id, True)
    if not isinstance(json, bytes):
        return  # it is in conflict, or still on its way here
    metadata = metadata_of(snapshot, id)
    rows = snapshot.extensions(Kind.ATTACHMENT, id)
    if listed_attachments(json, "") != [Attachment.of(row.body, "") for row in rows]:
        yield "@attachments"
    if metadata.get("@counters", []) != [counter.name for counter in counters_of(snapshot, id)]:
        yield "@counters"
    stored = {RowName.of(row.name).series for row in snapshot.extensions(Kind.SEGMENT, id, bodies=False)}
    filled = {name.encode() for name in stored if Series(snapshot, id, name).first() is not None}
    if set(map(key_of, metadata.get("@timeseries", ()))) != filled:
        yield "@timeseries"


def check_attachments(snapshot: DocumentSnapshot) -> Iterator[str]:
    """Yield a message for each broken invariant of contents and notes. This reads every byte of every content."""
    seen = set[Content]()
    for id, attachment in all_attachments(snapshot):
        if attachment.content not in seen and (problem := _problem(snapshot, attachment.content)):
            yield f"A1: attachment {attachment.name!r} of {id!r}: {problem}"
        seen.add(attachment.content)
    for id, name, count in _wrong_notes(snapshot):
        note = f"{id} {name.hex()}".strip()
        yield f"{INVARIANTS[id]}: the note '{note}' counts {noted_count(snapshot, id, name)}, not {count}"


def _wrong_notes(snapshot: DocumentSnapshot) -> Iterator[tuple[str, bytes, int]]:
    """Yield (id, name, correct count) for each note whose stored count is wrong."""
    used = Counter(attachment.content.digest for _, attachment in all_attachments(snapshot))
    stored = {bytes.fromhex(id) for id in owners_of(snapshot, Kind.CONTENT)}
    noted_as_unused = {note.name for note in snapshot.extensions(Kind.NOTE, UNUSED)}  # an empty content has no chunk
    correct_counts: dict[str, dict[bytes, int]] = {
        USED: {note.name: 0 for note in snapshot.extensions(Kind.NOTE, USED)} | dict(used),
        TOTAL: {b"": len(used)},
        UNUSED: {digest: int(digest not in used) for digest in sorted(stored | noted_as_unused)},
        COUNTED_DOCUMENTS: {b"": sum(1 for _ in owners_of(snapshot, Kind.COUNTER))},
    }
    for id, counts in correct_counts.items():
        yield from ((id, name, count) for name, count in counts.items() if noted_count(snapshot, id, name) != count)


def all_attachments(snapshot: DocumentSnapshot) -> Iterator[tuple[str, Attachment]]:
    """Yield the attachments of all documents and revisions, each with the id of its document."""
    for row in _live_rows(snapshot, Kind.ATTACHMENT):
        yield row.id, Attachment.of(row.body, row.change_vector)
    for row in _live_rows(snapshot, Kind.REVISION):
        if b'"@attachments"' in row.json:
            yield from ((row.id, attachment) for attachment in listed_attachments(row.json, row.change_vector))


def _live_rows(snapshot: DocumentSnapshot, kind: Kind) -> Iterator[StreamItem]:
    etag = 0
    while rows := snapshot.extensions_since(kind, etag, CHECKED_ROWS_STEP):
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
