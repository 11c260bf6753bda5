"""Produces the lines of an export (`lines.py`), from a snapshot of a database or from a salvage.

A *salvage* (here `wreck`) is what could be recovered from the files of a damaged database.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from functools import partial
from itertools import groupby

import msgspec
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore, StoredDocument, key_of
from pynori_core.tools import Salvage
from pynori_core.writer import DocumentWriter

from pynori.documents.attachments import Attachment, listed_attachments
from pynori.documents.contents import CHUNK_NUMBER, Content, read_chunk
from pynori.documents.counters import Counter
from pynori.documents.export.frames import add_items, frame_item
from pynori.documents.export.lines import (
    AttachmentLine,
    ConflictLine,
    ContentLine,
    CounterLine,
    ExpiryLine,
    Line,
    RevisionLine,
    SeriesLine,
)
from pynori.documents.export.versions import VERSION, heads_of, version_json
from pynori.documents.kinds import Flag, Kind, owners_of
from pynori.documents.operation_marks import require_whole
from pynori.documents.renamed_revisions import history_with_collections
from pynori.documents.revisions import history, json_of
from pynori.documents.series.reads import Series, stored_series
from pynori.documents.series.rows import Header
from pynori.documents.series.times import time_text
from pynori.text.filters import lower

# The flags of revisions that are kept even where revisions are not configured.
_UNASKED = Flag.CONFLICTED | Flag.RESOLVED | Flag.DELETE_REVISION
_ANY_VECTOR = "A:1-" + "Q" * 22  # a well-formed change vector, for rows whose own one does not matter


class _RowLines:
    """The lines of attachments, counters and revisions. Each content is written once."""

    def __init__(self, chunk_of: Callable[[Content, int], bytes]) -> None:
        self._chunk_of = chunk_of
        self._written: set[Content] = set()

    def of(self, kind: Kind, id: str, body: bytes) -> Iterator[Line]:
        """Yield the lines for one counter, attachment or other extension of a document.

        A revision's `body` is its JSON.
        """
        if kind is Kind.COUNTER:
            counter = Counter(body)
            yield CounterLine(id, counter.name, counter.value)
        elif kind is Kind.ATTACHMENT:
            attachment = Attachment.of(body, "")
            yield from self._contents([attachment])
            yield AttachmentLine(id, attachment.name, attachment.content_type, *attachment.content)
        else:
            yield from self._contents(listed_attachments(body, ""))
            yield RevisionLine(msgspec.Raw(body))

    def _contents(self, attachments: Iterable[Attachment]) -> Iterator[Line]:
        for content in (attachment.content for attachment in attachments if attachment.content not in self._written):
            self._written.add(content)
            for number in range(content.chunk_count):
                yield ContentLine(self._chunk_of(content, number), number == content.chunk_count - 1)


def _series_lines(series: Series) -> Iterator[Line]:
    for chunk in series.chunks():
        entries = [(entry.timestamp, tuple(entry.values), entry.tag) for entry in chunk.shown()]
        yield SeriesLine(series.id, series.name, entries)
    if until := series.expired_until():
        yield ExpiryLine(series.id, series.name, time_text(until - 1))


def _conflict_lines(snapshot: DocumentSnapshot, is_wanted: Callable[[str], bool], rivals: bool) -> Iterator[Line]:
    """Yield the lines of the versions in conflict: the rivals, or those that are not.

    The first version of an id that is not a deletion creates the document on import. All others are its rivals.
    """
    begun: set[bytes] = set()
    for head in heads_of(snapshot, VERSION):
        if not is_wanted(head.collection):
            continue
        is_rival = head.deleted or key_of(head.id) in begun
        if not is_rival:
            begun.add(key_of(head.id))
        if is_rival == rivals:
            document = msgspec.Raw(version_json(snapshot, head) or b"null")
            identity = head.id, head.collection, head.change_vector, head.last_modified
            yield ConflictLine(*identity, is_rival, document, bool(head.item_flags & Flag.ARCHIVED))


def exported_documents(snapshot: DocumentSnapshot, collection: str) -> Iterator[StoredDocument]:
    """Yield the documents of a collection, or all for "". Raises OperationFailed amid a rename or a drop."""

    def is_wanted(name: str) -> bool:
        return not collection or lower(name) == lower(collection)

    require_whole(snapshot, is_wanted)
    for document in snapshot.by_prefix(""):
        if is_wanted(document.collection):
            yield document


def exported_text(
    snapshot: DocumentSnapshot, collection: str, all_revisions: bool, carried: bool = True
) -> Iterator[bytes]:
    """Yield the JSON of the documents and then, if `carried` is true, that of `exported_lines`."""
    for document in exported_documents(snapshot, collection):
        yield document.json
    if carried:
        yield from map(msgspec.json.encode, exported_lines(snapshot, collection, all_revisions))


def exported_lines(snapshot: DocumentSnapshot, collection: str, all_revisions: bool) -> Iterator[Line]:
    """Yield the lines of one collection, or of all collections for an empty name.

    With `all_revisions`, a history that only conflicts have created is included too.
    """
    rows = _RowLines(partial(read_chunk, snapshot))

    def is_wanted(name: str) -> bool:
        return not collection or key_of(name) == key_of(collection)

    yield from _conflict_lines(snapshot, is_wanted, rivals=False)
    for kind in (Kind.ATTACHMENT, Kind.COUNTER, Kind.SERIES):
        for head in map(snapshot.newest, owners_of(snapshot, kind)):
            if head is None or head.kind == "TOMBSTONE" or not is_wanted(head.collection):
                continue
            if kind is Kind.SERIES:
                for series in stored_series(snapshot, head.id):
                    yield from _series_lines(series)
            else:
                for row in snapshot.extensions(kind, head.id):
                    yield from rows.of(kind, head.id, row.body)
    yield from _conflict_lines(snapshot, is_wanted, rivals=True)
    for id in owners_of(snapshot, Kind.REVISION):
        if all_revisions or not all(kept.item_flags & _UNASKED for kept in history(snapshot, id)):
            for revision, present_collection in history_with_collections(snapshot, id):
                if is_wanted(present_collection):
                    yield from rows.of(Kind.REVISION, id, json_of(snapshot, revision))


def salvaged_lines(wreck: Salvage) -> Iterator[Line]:
    """Yield the lines of the extensions that a salvage has recovered.

    A content that has lost a chunk gets another hash, so an import rejects the lines that name it.
    """
    rows = _RowLines(
        lambda content, number: wreck.extension(Kind.CONTENT, content.digest.hex(), CHUNK_NUMBER.pack(number))
    )
    for kind in (Kind.ATTACHMENT, Kind.COUNTER, Kind.REVISION):
        for id, _, body in wreck.extensions(kind):
            yield from rows.of(kind, id, body)
    for _, segments in groupby(wreck.extensions(Kind.SEGMENT), lambda row: key_of(row[0])):
        yield from _salvaged_series(segments)


def salvage_doubts(wreck: Salvage) -> Iterator[str]:
    """Yield a warning for each salvaged attachment, counter and time series that may not be the latest version."""
    names: dict[Kind, Callable[[bytes], str]] = {
        Kind.ATTACHMENT: lambda body: f"attachment {Attachment.of(body, '').name}",
        Kind.COUNTER: lambda body: f"counter {Counter(body).name}",
        Kind.SEGMENT: lambda body: f"time series {Header.of(body).series}",
    }
    for kind, name_of in names.items():
        for id, name in dict.fromkeys((id, name_of(body)) for id, _, body in wreck.extensions(kind, doubtful=True)):
            yield f"{name} of document {id} may have been changed or deleted later"


def _salvaged_series(segments: Iterable[tuple[str, bytes, bytes]]) -> Iterator[Line]:
    """Yield the lines of one document's time series, by reading its segments in a temporary database in memory."""
    series_by_key: dict[bytes, tuple[str, str]] = {}
    with closing(DocumentStore.create(None, bytes(16), "A", in_memory=True)) as store:
        with closing(DocumentWriter(store)) as writer:
            for id, name, body in segments:
                batch, series = Batch(), Header.of(body).series
                add_items(batch, [frame_item(Kind.SEGMENT, id, name, body, _ANY_VECTOR)])
                writer.execute(batch)
                series_by_key[key_of(series)] = id, series
        with closing(DocumentSnapshot(store)) as snapshot:
            for id, series in series_by_key.values():
                yield from _series_lines(Series(snapshot, id, series))
