"""Feeds an index whose maps run over counters, or over the segments of time series.

Both are *extensions* of a document, stored as rows of their own. Each row is converted to an object, which the maps
receive in place of a document. The row's entries are stored under a *key*, the hash of its document id and its name.
The index's metadata maps that key back to the id and the name, so that the row can be found and reindexed when a
document that its map loaded changes.

Each instance of a database writes the segments of a time series into its own *lane*. An entry in one lane can hide the
entry with the same timestamp in another, so a changed segment also reindexes those that it overlaps.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec

from pynori.documents.counters import Counter
from pynori.documents.kinds import Kind
from pynori.documents.series.aggregation import folds_of
from pynori.documents.series.reads import Series, shown_number
from pynori.documents.series.rows import Header, RowName
from pynori.indexes.feeding import Feeder, FeedResult, MapItem
from pynori.limits import INDEX_SCRIPT_DOCUMENTS_MAX, INDEX_SEGMENTS_STEP
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StreamItem
    from pynori_core.index import IndexSnapshot, IndexWriter

    from pynori.indexes.maps import Maps
    from pynori.indexes.reduce_feeder import StaticReduceFeeder
    from pynori.indexes.references import References
    from pynori.indexes.static_feeder import StaticMapFeeder

Place = tuple[str, bytes]  # the id and the name of a row

KINDS: Final = {"Counters": Kind.COUNTER, "TimeSeries": Kind.SEGMENT}


class KnownRow(msgspec.Struct, array_like=True):
    """What the index's metadata keeps about a row. `last` is the latest timestamp that a segment has ever had."""

    id: str
    name: bytes
    last: int


_decode_known = msgspec.msgpack.Decoder(KnownRow).decode


class ExtensionFeeder:
    """Reads the changed rows, and passes them to an ordinary feeder that runs the maps and writes the entries."""

    references: References | None = None

    def __init__(self, maps: Maps, inner: StaticMapFeeder | StaticReduceFeeder) -> None:
        self.kind = KINDS[maps.source]
        self._maps = maps
        self.inner = inner
        self._step = INDEX_SEGMENTS_STEP if self.kind is Kind.SEGMENT else INDEX_SCRIPT_DOCUMENTS_MAX
        self.collections = inner.collections
        self.loaded_collections = inner.loaded_collections
        self.reads_values = inner.reads_values
        self.declared_fields = inner.declared_fields

    def last_etag(self, documents: DocumentSnapshot) -> int:
        """Return the etag of the latest counter or segment. The index must read each collection up to it."""
        return documents.extension_counts(self.kind)[2]

    def start(self, writer: IndexWriter) -> None:
        self.inner.references = self.references
        self.inner.start(writer)

    def feed(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int,
        etags: memoryview | None = None,
    ) -> FeedResult:  # fmt: skip
        assert etags is None, "only documents are chosen by their etags"
        rows = documents.extensions_since(self.kind, since_etag, INDEX_SCRIPT_DOCUMENTS_MAX, bodies=False)
        result = FeedResult(since_etag, more=len(rows) == INDEX_SCRIPT_DOCUMENTS_MAX)
        places: dict[Place, None] = {}
        for row in rows:
            if len(places) >= min(self._step, documents_max):
                result.more = True
                break
            result.last_etag = row.etag
            name = RowName.of(row.name).series if self.kind is Kind.SEGMENT else row.name.decode()
            if not self._maps.reads(row.collection, name):
                self._remove_row(writer, (row.id, row.name), result)  # its document may have been in another collection
            elif lower(row.collection) == lower(collection):
                places.update(dict.fromkeys(_overlapped(writer, documents, row) if self.kind is Kind.SEGMENT else ()))
                places[row.id, row.name] = None
                if row.deleted:
                    self._remove_row(writer, (row.id, row.name), result)
        return self._put(writer, documents, collection, list(places), result)

    def feed_ids(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, ids: Sequence[str]
    ) -> FeedResult:
        known_rows = map(_decode_known, filter(None, map(writer.meta, ids)))
        return self._put(writer, documents, collection, [(row.id, row.name) for row in known_rows], FeedResult(0))

    def forget(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, documents_max: int
    ) -> FeedResult:
        return FeedResult(since_etag)  # Deleted rows are handled by `feed`.

    def remove(self, writer: IndexWriter, id: str) -> None:
        """Do nothing, because this index stores no entries under the ids of documents."""

    def finish(self, writer: IndexWriter, documents: DocumentSnapshot) -> FeedResult:
        return self.inner.finish(writer, documents)

    def _put(
        self, writer: IndexWriter, documents: DocumentSnapshot, collection: str, places: list[Place], result: FeedResult
    ) -> FeedResult:
        """Run the maps over the rows at some places, if they still exist in this collection."""
        document_id_by_key: dict[str, str] = {}
        for first in range(0, len(places), self._step):
            items = []
            for id, name in places[first : first + self._step]:
                row = documents.extension(self.kind, id, name)
                if row is None or row.deleted or lower(row.collection) != lower(collection):
                    continue
                key = _key_of((id, name))
                document_id_by_key[key] = id
                last = _last_time(writer, (id, name), row) if self.kind is Kind.SEGMENT else 0
                writer.set_meta(key, msgspec.msgpack.encode(KnownRow(id, name, last)))
                result.documents += 1
                if (map_object := map_input(documents, self.kind, row)) is None:
                    self.inner.remove(writer, key)
                else:
                    items.append(MapItem(key, msgspec.json.encode(map_object), map_object["Name"]))
            self.inner.put(writer, documents, collection, items, result)
        result.errors = [(document_id_by_key.get(key, key), action, message) for key, action, message in result.errors]
        return result

    def _remove_row(self, writer: IndexWriter, place: Place, result: FeedResult) -> None:
        key = _key_of(place)
        if writer.meta(key) is not None:
            writer.set_meta(key, None)
            self.inner.remove(writer, key)
            if self.references is not None:
                self.references.note(key, ())
            result.documents += 1


def map_input(documents: DocumentSnapshot, kind: Kind, row: StreamItem) -> dict[str, Any] | None:
    """Return the object that the maps receive for a counter or a segment, or None for a segment without entries."""
    head = documents.head(row.id)
    id = row.id if head is None else head.id
    if kind is Kind.SEGMENT:
        return _segment(documents, id, row)
    counter = Counter.of(row)
    return {"DocumentId": id, "Name": counter.name, "Value": counter.value}


def for_source(maps: Maps, feeder: StaticMapFeeder | StaticReduceFeeder) -> Feeder:
    """Return the feeder, wrapped in an ExtensionFeeder if the maps run over counters or time series."""
    return ExtensionFeeder(maps, feeder) if maps.source in KINDS else feeder


def owner_of(snapshot: IndexSnapshot, key: str) -> str | None:
    """Return the id of the document whose counter or segment an index keeps under a key, if it still does."""
    stored = snapshot.meta(key)
    return None if stored is None else _decode_known(stored).id


def _key_of(place: Place) -> str:
    id, name = place
    return hashlib.blake2b(lower(id).encode() + b"\0" + name, digest_size=16).hexdigest()


def _segment(documents: DocumentSnapshot, id: str, row: StreamItem) -> dict[str, Any] | None:
    """Return the map's input for a segment, with the entries that no other lane hides. None if there are none."""
    header, name = Header.of(row.body), RowName.of(row.name)
    series = Series(documents, id, header.series)
    chunk = next(series.chunks(header.first, min(header.last, series.reach(name)), lane=name.lane), None)
    if chunk is None:
        return None
    chunk.is_rollup = False  # a map sees the values as they are stored
    entries = chunk.shown()
    folds = folds_of(chunk)
    return {
        "DocumentId": id,
        "Name": header.series,
        "Start": entries[0].timestamp,
        "End": entries[-1].timestamp,
        "Count": len(entries),
        "Min": [shown_number(item.least) for item in folds],
        "Max": [shown_number(item.greatest) for item in folds],
        "Sum": [shown_number(item.total) for item in folds],
        "Entries": [
            {"Timestamp": item.timestamp, "Tag": item.tag, "Value": item.values[0], "Values": item.values}
            for item in entries
        ],
    }


def _last_time(writer: IndexWriter, place: Place, row: StreamItem | None) -> int:
    """Return the later of a segment's last timestamp now and its last timestamp when it was indexed."""
    stored = writer.meta(_key_of(place))
    indexed_last = 0 if stored is None else _decode_known(stored).last
    return indexed_last if row is None or row.deleted else max(indexed_last, Header.of(row.body).last)


def _overlapped(writer: IndexWriter, documents: DocumentSnapshot, row: StreamItem) -> Iterator[Place]:
    """Yield the segments of other lanes whose entries the changed segment may hide, or may have hidden before."""
    changed = RowName.of(row.name)
    series = Series(documents, row.id, changed.series)
    for tail in series.tails():
        other = changed._replace(lane=RowName.of(tail.name).lane)
        if other == changed or Header.of(tail.body).last < changed.start:
            continue
        last = _last_time(writer, (row.id, row.name), documents.extension(Kind.SEGMENT, row.id, row.name))
        low, high = other.encode(), other._replace(start=last).encode()
        # In the other lane: the last segment that starts no later than the changed one, and all that start within it.
        segments: Iterable[StreamItem] = (
            *documents.extensions(Kind.SEGMENT, row.id, low[:-8], first=low, descending=True, count=1, bodies=False),
            *documents.extensions(Kind.SEGMENT, row.id, low[:-8], first=low, last=high, bodies=False),
        )
        yield from ((row.id, segment.name) for segment in segments)
