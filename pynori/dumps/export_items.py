"""Produces the sections of a dump that are read from one snapshot of a database.

These are the documents with their attachments, the revisions, tombstones, conflicts, counters and time series.
`exporting.py` puts them into the file.

Each section is an iterator of *pieces* of JSON, in which every element has a comma before it. For an item that is
skipped, the iterator yields b"". The caller thus regains control regularly, even when nothing is written for a long
time.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

import msgspec
from msgspec.json import encode
from pynori_core.bulk import write_scan
from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori import limits
from pynori.documents.attachments import Attachment
from pynori.documents.contents import Content, read_chunk
from pynori.documents.counters import VALUE_MIN, Counter
from pynori.documents.database import Database
from pynori.documents.export.versions import TOMBSTONE, VERSION, heads_of, version_json, with_metadata
from pynori.documents.kinds import Kind, owners_of
from pynori.documents.operation_marks import require_whole
from pynori.documents.renamed_revisions import history_with_collections
from pynori.documents.series.commands import is_incremental
from pynori.documents.series.reads import Series, stored_series
from pynori.documents.series.times import time_text
from pynori.dumps.elements import (
    CONTENT_MARK,
    EXPORT_TYPE,
    RENAMED_TO,
    CounterGroup,
    CounterValues,
    Metadata,
    SegmentHead,
    SegmentPlace,
    metadata_of,
)
from pynori.dumps.hilo import range_documents
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.dumps.segments import WIDTH_MAX, segments_of, share_tags
from pynori.dumps.selection import Selection
from pynori.text.filters import lower

ITEM_SECTIONS = ("Docs", "RevisionDocuments", "Tombstones", "Conflicts", "CounterGroups", "TimeSeries")
_LISTS = {"Attachments": "@attachments", "CounterGroups": "@counters", "TimeSeries": "@timeseries"}
_GROUP_COUNTERS = 16  # RavenDB keeps its groups of counters small
_PAGE_REVISIONS = 4  # each may be a large document
_BITMAP_ETAGS = 1_024


def element(value: object) -> bytes:
    return b"," + encode(value)


class ItemExport:
    """The export of one snapshot's items.

    The constructor raises JavaScriptError if the transform script does not compile, and OperationFailed in the middle
    of a rename or a drop. The methods may also raise the engine's errors.
    """

    def __init__(
        self,
        database: Database,
        snapshot: DocumentSnapshot,
        options: DumpOptions,
        result: DumpResult,
        collections: Sequence[str] = (),
    ) -> None:
        """For a shard, `collections` has the names of the collections of all shards."""
        require_whole(snapshot, options.has_collection)
        self._database = database
        self._snapshot = snapshot
        self._options = options
        self._result = result
        self._selection = Selection(database, options, result.clock)
        self._written: set[Content] = set()
        # The etags of the skipped documents, as bitmaps. Their revisions, counters and time series are skipped too.
        self._skipped = defaultdict[int, int](int)
        self._ranges = range_documents(database, snapshot, options, collections)
        self._unlisted = [name for type_name, name in _LISTS.items() if type_name not in options.types]
        # The marks are words that a document's JSON contains if it may need special treatment. A document without any
        # of them is written as it is. With a script, the mark is b"", which every document contains.
        words = {"@attachments", EXPORT_TYPE, "Artificial, ", *self._unlisted}
        optional_words = {
            "@hilo": self._ranges,
            "@expires": not options.include_expired,
            "Archived": not options.include_archived,
        }
        words.update(word for word, matters in optional_words.items() if matters)
        self._marks = [b""] if options.script else [word.encode() for word in words]

    def sections(self) -> dict[str, Iterator[bytes]]:
        """Return the pieces of each section by its name. They have to be read in this order."""
        methods = (self.documents, self.revisions, self.tombstones, self.conflicts, self.counters, self.series)
        return {name: method() for name, method in zip(ITEM_SECTIONS, methods, strict=True)}

    def documents(self) -> Iterator[bytes]:
        """Yield the section `Docs`: the stored documents, and then the HiLo documents (`hilo.py`)."""
        snapshot, options = self._snapshot, self._options
        chosen = (snapshot.of_collection(name) for name, *_ in snapshot.collections() if options.has_collection(name))
        scans = chosen if options.collections else [snapshot.documents_since(0)]
        for scan in scans:
            while lines := write_scan(scan, limits.DUMP_PIECE_SIZE_BYTES, b"\n", b""):
                self._result.count("Documents", lines.count(b"\n"), len(lines))
                marks = [mark for mark in self._marks if mark in lines]
                yield from self._marked_documents(lines, marks) if marks else [lines.replace(b"\n", b",")]
        for json in self._ranges.values():
            self._result.count("Documents", 1, len(json))
            yield b"," + json

    def _marked_documents(self, lines: bytes, marks: list[bytes]) -> Iterator[bytes]:
        """Yield documents, given one per line, of which some contain a mark and may be skipped or changed."""
        plain, taken = [b""], []
        for line in lines[1:].split(b"\n"):
            if not any(map(line.__contains__, marks)):
                plain.append(line)
            elif lower((metadata := metadata_of(line)).id) in self._ranges:
                self._result.count("Documents", -1, -len(line))
            elif self._selection.takes(metadata):
                taken.append((metadata, line))
            else:
                self._skip(metadata.id)
        yield b",".join(plain)
        for metadata, json in self._selection.transformed(taken):
            if json is None:
                self._skip(metadata.id)
            else:
                yield from self._with_contents("Documents", metadata, json)

    def _skip(self, id: str) -> None:
        """Count a document as skipped, and set the bit of its etag, so that its extensions are skipped too."""
        self._result.skip("Documents")
        if (head := self._snapshot.head(id)) is not None:
            self._skipped[head.etag // _BITMAP_ETAGS] |= 1 << head.etag % _BITMAP_ETAGS

    def _is_skipped(self, owner: StreamItem) -> bool:
        return bool(self._skipped.get(owner.etag // _BITMAP_ETAGS, 0) >> owner.etag % _BITMAP_ETAGS & 1)

    def _with_contents(self, kind: str, metadata: Metadata, json: bytes) -> Iterator[bytes]:
        """Yield the contents of a document's attachments that have not been written yet, and then the document."""
        attachments = metadata.attachments if "Attachments" in self._options.types else None
        for listed in attachments or ():
            self._result.count_attachment(kind, listed.size)
            content = listed.content
            if content in self._written:
                continue
            if len(self._written) >= limits.DUMP_CONTENTS_KNOWN_MAX:
                self._written.clear()  # Bound the memory. It does no harm if a content is written twice.
            self._written.add(content)
            tag = f"{lower(metadata.id)}|d|{lower(listed.name)}|{content.hash}|{lower(listed.content_type or '')}"
            header = {"@metadata": {EXPORT_TYPE: "Attachment"}, "Hash": listed.hash, "Size": listed.size, "Tag": tag}
            yield element(header)
            yield from map(partial(read_chunk, self._snapshot, content), range(content.chunk_count))
        if metadata.export_type is not None:
            self._result.leave_out(kind, f"'{EXPORT_TYPE}' of '{metadata.id}'", "this name is reserved in dumps")
        dropped = [name for name in (*self._unlisted, EXPORT_TYPE) if name.encode() in json]
        yield b"," + (with_metadata(json, dict.fromkeys(dropped)) if dropped else json)

    def revisions(self) -> Iterator[bytes]:
        """Yield the revisions of each document, oldest first, because RavenDB orders them by their arrival."""
        for id in owners_of(self._snapshot, Kind.REVISION):
            owner = self._snapshot.newest(id)
            if self._skipped and owner is not None and self._is_skipped(owner):
                yield b""
                continue
            new_names: dict[bytes, str] | None = None  # Most histories have one collection, and need no second pass.
            for rows in self._pages(Kind.REVISION, id, _PAGE_REVISIONS):
                for row in rows:
                    if new_names is None and (owner is None or owner.collection != row.collection):
                        heads = history_with_collections(self._snapshot, id)
                        new_names = {head.name: name for head, name in heads if name != head.collection}
                    yield from self._revision(row, new_names.get(row.name) if new_names else None)

    def _revision(self, row: StreamItem, renamed_to: str | None) -> Iterable[bytes]:
        if not self._options.has_collection(renamed_to or row.collection):
            return [b""]
        self._result.count("RevisionDocuments", 1, len(row.json))
        json = self._selection.transform_version(row.id, row.json)
        if json is None:
            self._result.skip("RevisionDocuments")
            return [b""]
        if renamed_to:
            json = with_metadata(json, {RENAMED_TO: renamed_to})
        if "HasAttachments" in row.flags or CONTENT_MARK in json:
            return self._with_contents("RevisionDocuments", metadata_of(json), json)
        return [b"," + json]

    def _pages(self, kind: Kind, id: str, count: int) -> Iterator[list[StreamItem]]:
        """Yield a document's extension rows of one kind, `count` at a time."""
        read = self._snapshot.extensions
        rows = read(kind, id, count=count)
        while rows:
            yield rows
            rows = read(kind, id, first=rows[-1].name, start=1, count=count) if len(rows) == count else []

    def tombstones(self) -> Iterator[bytes]:
        for head in heads_of(self._snapshot, TOMBSTONE):
            yield self._version("Tombstones", head, Key=lower(head.id), Type="Document", DeletedEtag=head.etag)

    def conflicts(self) -> Iterator[bytes]:
        for head in heads_of(self._snapshot, VERSION):
            json = version_json(self._snapshot, head)
            if json is not None and self._options.has_collection(head.collection):
                json = self._selection.transform_version(head.id, json)
                if json is None:
                    self._result.skip("Conflicts")
                    yield b""
                    continue
            piece = self._version("Conflicts", head, Id=head.id, Doc=msgspec.Raw(json or b"null"))
            yield piece
            newest = self._snapshot.newest(head.id)
            if piece and "Attachments" in self._options.types and newest and newest.etag == head.etag:
                for row in self._snapshot.extensions(Kind.ATTACHMENT, head.id):
                    what = f"attachment '{Attachment.of(row.body, '').name}' of '{head.id}'"
                    self._result.leave_out("Conflicts", what, "its document is in conflict; resolve that first")

    def _version(self, kind: str, head: StreamItem, **more: object) -> bytes:
        """Return the element of a tombstone or of a version in conflict, or b"" if it is not exported."""
        if not self._options.has_collection(head.collection) or "Artificial" in head.flags:
            return b""
        self._result.count(kind)
        flags = "Archived" if kind == "Conflicts" and "Archived" in head.flags else "None"
        shared = {"Collection": head.collection, "Flags": flags, "ChangeVector": head.change_vector, "Etag": head.etag}
        return element(more | shared | {"LastModified": head.last_modified})

    def _of_owners(self, kind: Kind, pieces: Callable[[StreamItem], Iterable[bytes]]) -> Iterator[bytes]:
        """Yield `pieces(document)` for each exported document that has extensions of this kind."""
        for owner in filter(None, map(self._snapshot.newest, owners_of(self._snapshot, kind))):
            is_taken = owner.kind != "TOMBSTONE" and self._options.has_collection(owner.collection)
            yield from pieces(owner) if is_taken and not self._is_skipped(owner) else [b""]

    def _own_vector(self, etag: int) -> str:
        return f"{self._database.node_tag}:{etag}-{self._database.id}"

    def counters(self) -> Iterator[bytes]:
        return self._of_owners(Kind.COUNTER, self._counters_of)

    def _counters_of(self, owner: StreamItem) -> Iterator[bytes]:
        for rows in self._pages(Kind.COUNTER, owner.id, _GROUP_COUNTERS):
            group = CounterValues({}, {}, [self._database.id])
            for row in rows:
                counter = Counter.of(row)
                group.names[lower(counter.name)] = counter.name
                group.values[lower(counter.name)] = [counter.value, row.etag]
                if counter.value == VALUE_MIN:  # RavenDB cannot read this number, so write it as two halves.
                    group.values[lower(counter.name)] = [VALUE_MIN // 2, row.etag] * 2
                    group.database_ids = [self._database.id, "A" * len(self._database.id)]
            self._result.count("Counters")
            yield element(CounterGroup(owner.id, group, self._own_vector(max(row.etag for row in rows))))

    def series(self) -> Iterator[bytes]:
        return self._of_owners(Kind.SEGMENT, self._series_of)

    def _series_of(self, owner: StreamItem) -> Iterator[bytes]:
        all_series = stored_series(self._snapshot, owner.id)
        expired = {stored.name: time_text(until - 1) for stored in all_series if (until := stored.expired_until())}
        vector = self._own_vector(self._snapshot.counts()[2])
        for series in all_series:
            for baseline, segment in self._segments(series):
                place = SegmentPlace(owner.id, series.name, time_text(baseline), vector, owner.collection, expired)
                expired = {}
                yield element(SegmentHead(place, len(segment))) + segment

    def _segments(self, series: Series) -> Iterator[tuple[int, bytes]]:
        what = f"time series '{series.name}' of '{series.id}'"

        def lose(tag: str) -> None:
            why = "it is too long for a dump, or has a control character"
            self._result.leave_out("TimeSeries", f"the tag '{tag}' in {what}", why)

        for chunk in series.chunks():
            self._result.count("TimeSeries", len(chunk.tags))
            if len(chunk.columns) > WIDTH_MAX:
                self._result.leave_out("TimeSeries", f"entries in {what}", f"they have more than {WIDTH_MAX} values")
                continue
            if is_incremental(series.name):
                chunk.tags = share_tags(chunk, self._database.id)
            yield from segments_of(chunk, lose)
