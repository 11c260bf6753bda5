"""Reads the changes that an ETL script has yet to see, and measures how many there are.

A position is an etag of the instance that wrote it, and a change vector of the versions that are done. Another instance
reads its stream from the beginning and passes over those versions. It first cuts the vector down to what it has itself:
it may be about to send an older version than the target has, and then has to send the newer one when that arrives.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, NamedTuple

from pynori_core.bulk import SubscriptionScan, wire_ticks_of
from pynori_core.documents import DocumentSnapshot, StoredDocument, StreamItem, compare_vectors, key_of, merge_vectors

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.kinds import Flag, Kind
from pynori.documents.stream.readers import Departure, with_departures
from pynori.documents.wire import counts_of

_ITEMS, _COUNTS = 1, 2  # ScanForm of `bulk/subscriptions.pyx`
_WITH_ARCHIVED: Final = 1  # an ArchivedRule
_HILO: Final = "@hilo"


class Extension(NamedTuple):
    """A change of an attachment, a counter or a time series, with its document as it is now."""

    etag: int
    id: str
    collection: str
    json: bytes
    document: StoredDocument
    row: StreamItem
    is_alone: bool  # no later change of the document brings it along


Change = StoredDocument | Departure | Extension  # a Departure stands for any deletion


class Position(NamedTuple):
    """How far a script has come, on one instance."""

    etag: int
    seen: str

    @classmethod
    def of(cls, stored: Mapping[str, Any], database: Database) -> Position:
        if stored.get("Instance") == database.id and stored["Etag"] <= database.last_etag:
            return cls(stored["Etag"], stored["Seen"])
        here, entries = counts_of(database.change_vector), []
        for entry in filter(None, stored.get("Seen", "").split(",")):
            ((id, count),) = counts_of(entry).items()
            if here.get(id):
                entries.append(f"{entry.partition(':')[0].strip()}:{min(count, here[id])}-{id}")
        return cls(0, ", ".join(entries))

    def moved(self, etag: int, vector: str, database: Database) -> Position:
        """vector: what else is done once the stream is done up to the etag."""
        own = f"{database.node_tag}:{etag}-{database.id}" if etag else ""
        return Position(etag, merge_vectors(merge_vectors(self.seen, vector), own))

    def has_passed(self, etag: int, change_vector: str) -> bool:
        """Return whether a version of a document comes before this position."""
        return etag <= self.etag or _is_covered(change_vector, self.seen)

    def stored(self, database: Database) -> dict[str, Any]:
        return {"Instance": database.id, "Etag": self.etag, "Seen": self.seen}


class Backlog(NamedTuple):
    """What follows a position, as far as it was counted."""

    changes: int = 0
    first_ticks: int = 0  # when the oldest of them was written
    tombstones: int = 0  # of any collection
    is_complete: bool = True


class Source:
    """The changes of some collections; (): of all. extensions: the kinds of those that are followed too."""

    def __init__(self, database: Database, collections: Sequence[str], extensions: Sequence[Kind] = ()) -> None:
        self._database = database
        self._collections = list({key_of(each): each for each in collections}.values())
        self._keys = {key_of(each) for each in collections}
        self._extensions = extensions

    def has(self, collection: str) -> bool:
        return key_of(collection) in self._keys if self._keys else collection != _HILO

    def read(
        self, snapshot: DocumentSnapshot, position: Position, count_max: int, size_bytes: int
    ) -> tuple[list[Change], int]:
        """The changes after a position in the order of their etags, and the etag up to which they are complete."""
        end, start, seen = snapshot.counts()[2], position.etag, position.seen
        found: list[Any] = []
        for scan in self._scans(snapshot, seen, _ITEMS, count_max, size_bytes // (len(self._collections) or 1)):
            scan.read(start, end, True)
            end = scan.reached
            found += scan.take_items()
        if StreamItem in set(map(type, found)):
            found = [_deletion(each) if isinstance(each, StreamItem) else each for each in found]
        names = self._collections or [name for name, *_ in snapshot.collections() if name != _HILO]
        departures, end = with_departures(snapshot, start, ([], end), names, count_max)
        first = [each for each in departures if not _is_covered(each.change_vector, seen)]
        extensions, end = self._read_extensions(snapshot, position, end, size_bytes)
        if first or extensions or len(self._collections) > 1 or (found and found[-1].etag > end):
            found = sorted((each for each in (*first, *found, *extensions) if each.etag <= end), key=attrgetter("etag"))
        return found, end

    def again(self, snapshot: DocumentSnapshot, id: str, collection: str) -> list[Change]:
        """What brings the target up to date with one id, which was in the collection when it failed."""
        document = snapshot.get(id)
        if document is None and (newest := snapshot.newest(id)) is not None and newest.kind == "CONFLICT":
            return []  # its resolution is still to come
        has_left = document is None or key_of(document.collection) != key_of(collection)
        found: list[Change] = [Departure(0, id, collection, "")] if has_left else []
        return found + ([document] if document is not None and self.has(document.collection) else [])

    def backlog(self, snapshot: DocumentSnapshot, position: Position) -> Backlog:
        last_etag, scans = snapshot.counts()[2], list(self._scans(snapshot, position.seen, _COUNTS))
        for scan in scans:
            scan.read(position.etag, last_etag, True)
        return Backlog(
            sum(limits.ETL_READ_ITEMS_MAX - scan.count_left for scan in scans),
            min((scan.first_ticks for scan in scans if scan.first_etag), default=0),
            scans[0].tombstones,
            all(scan.reached >= last_etag for scan in scans),
        )

    def done_until(self, snapshot: DocumentSnapshot, position: Position, now_ticks: int) -> int:
        """For an instance that stands by: an etag up to which the responsible one has sent everything.

        Each instance makes the output of its indexes for itself, so no vector covers that. It counts as sent when it is
        older than ETL_OUTPUT_KEPT_MS.
        """
        changes, end = self.read(snapshot, position, limits.ETL_STANDBY_ITEMS, limits.ETL_BATCH_SIZE_BYTES)
        for change in changes:
            item = snapshot.newest(change.id)
            is_output = item is not None and "FromIndex" in item.flags
            age_ms = (now_ticks - wire_ticks_of(item.last_modified.encode())) / 10_000 if item else 0
            if not is_output or age_ms < limits.ETL_OUTPUT_KEPT_MS:
                return change.etag - 1
        return end

    def _scans(
        self, snapshot: DocumentSnapshot, seen: str, form: int, count_max: int = limits.ETL_READ_ITEMS_MAX,
        size_bytes: int = 1,
    ) -> Iterator[SubscriptionScan]:  # fmt: skip
        seen_etag = counts_of(seen).get(self._database.id, 0)
        for name in self._collections or [""]:
            scan = SubscriptionScan(snapshot, name, seen, seen_etag, form, _WITH_ARCHIVED, True, None, None)
            scan.count_left, scan.size_left, scan.steps_left = count_max, size_bytes, limits.ETL_READ_ITEMS_MAX
            yield scan

    def _read_extensions(
        self, snapshot: DocumentSnapshot, position: Position, end: int, size_bytes: int
    ) -> tuple[list[Change], int]:
        start, rows = max(position.etag, counts_of(position.seen).get(self._database.id, 0)), []
        for kind in self._extensions:
            rows += (found := snapshot.extensions_since(kind, start, limits.ETL_EXTENSION_ITEMS))
            end = min(end, found[-1].etag) if len(found) == limits.ETL_EXTENSION_ITEMS else end
        changes: list[Change] = []
        for row in sorted(rows, key=attrgetter("etag")):
            if row.etag > end or size_bytes < 0:
                return changes, min(end, row.etag - 1)
            if _is_covered(row.change_vector, position.seen) and not row.item_flags & Flag.RESOLVED:
                continue
            if self.has(row.collection) and (document := snapshot.get(row.id)) and self.has(document.collection):
                is_alone = row.etag > document.etag or _is_covered(document.change_vector, position.seen)
                changes.append(
                    Extension(row.etag, document.id, document.collection, document.json, document, row, is_alone)
                )
                size_bytes -= len(document.json)
        return changes, end


def etag_of(snapshot: DocumentSnapshot, id: str) -> int:
    """Return the etag of an id's document, tombstone or conflict; 0: there is none."""
    item = snapshot.newest(id) if is_possible_id(id) else None
    return 0 if item is None else item.etag


def is_possible_id(id: str) -> bool:
    return 0 < len(id.encode(errors="replace")) <= limits.ID_SIZE_BYTES_MAX


def _deletion(tombstone: StreamItem) -> Departure:
    return Departure(tombstone.etag, tombstone.id, tombstone.collection, tombstone.change_vector)


def _is_covered(vector: str, seen: str) -> bool:
    return bool(vector) and compare_vectors(vector, seen) in ("equal", "older")
