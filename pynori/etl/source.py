"""Reads the changes that an ETL script has not processed yet, and measures how many there are.

A script's progress is a `Position`. It consists of an etag, which is valid only on the instance that stored it, and a
change vector that covers all versions that have been sent.

When another instance takes the task over, it cannot use the etag. It reads its own item stream from the beginning, and
skips the versions that the change vector covers. It first reduces the vector to the versions that it has itself. The
reason is that it may be behind, and overwrite the target with an older version. It must then send the newer version
again when that arrives by replication.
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
from pynori.documents.shared_entry import etag_covered_by, with_progress
from pynori.documents.stream.readers import Departure, with_departures
from pynori.documents.wire import counts_of, covers

_ITEMS, _COUNTS = 1, 2  # Values of ScanForm in `bulk/subscriptions.pyx`: return the items, or only count.
_WITH_ARCHIVED: Final = 1  # The ArchivedRule that includes archived documents.
_HILO: Final = "@hilo"


class Extension(NamedTuple):
    """A change of an attachment, a counter or a time series, with its document as it is now."""

    etag: int
    id: str
    collection: str
    json: bytes
    document: StoredDocument
    row: StreamItem
    is_alone: bool  # True if it must be sent by itself, because no later change of the document will carry it.


Change = StoredDocument | Departure | Extension  # a Departure stands for any deletion


class Position(NamedTuple):
    """How far a script has come: an etag of this instance, and the change vector `seen` of the versions sent."""

    etag: int
    seen: str

    @classmethod
    def of(cls, stored: Mapping[str, Any], database: Database) -> Position:
        """Convert a stored position, which another instance may have written, to one for this instance."""
        if stored.get("Instance") == database.id and stored["Etag"] <= database.last_etag:
            return cls(stored["Etag"], stored["Seen"])
        return cls(0, received_part(stored.get("Seen", ""), database))

    def moved(self, etag: int, vector: str, database: Database) -> Position:
        """Return the position after the stream has been sent up to `etag`.

        `vector` covers any further versions that count as sent at that point.
        """
        return Position(etag, with_progress(database, merge_vectors(self.seen, vector), etag))

    def has_passed(self, etag: int, change_vector: str) -> bool:
        """Return whether a version of a document comes before this position."""
        return etag <= self.etag or _is_covered(change_vector, self.seen)

    def stored(self, database: Database) -> dict[str, Any]:
        return {"Instance": database.id, "Etag": self.etag, "Seen": self.seen}


class Backlog(NamedTuple):
    """Statistics of the changes after a position. `is_complete` is false if counting stopped at its limit."""

    changes: int = 0
    first_ticks: int = 0  # when the oldest of them was written
    tombstones: int = 0  # of any collection
    is_complete: bool = True


class Source:
    """Reads the changes of some collections, or of all if `collections` is empty.

    extensions: the kinds of extensions (attachments, counters, time series) whose changes are read too.
    """

    def __init__(self, database: Database, collections: Sequence[str], extensions: Sequence[Kind] = ()) -> None:
        self._database = database
        self._collections = list({key_of(name): name for name in collections}.values())
        self._keys = {key_of(name) for name in collections}
        self._extensions = extensions

    def has(self, collection: str) -> bool:
        """Return whether the script reads a collection. "All collections" does not include that of the HiLo ids."""
        return key_of(collection) in self._keys if self._keys else collection != _HILO

    def read(
        self, snapshot: DocumentSnapshot, position: Position, count_max: int, size_bytes: int
    ) -> tuple[list[Change], int]:
        """Return the next changes after a position in etag order, and the etag up to which none is missing."""
        start, seen = position
        end = snapshot.counts()[2]  # The last etag. Each reader below lowers it if it stops at a limit.
        changes: list[Any] = []
        for scan in self._scans(snapshot, seen, _ITEMS, count_max, size_bytes // (len(self._collections) or 1)):
            scan.read(start, end, True)
            end = scan.reached
            changes += scan.take_items()
        if StreamItem in set(map(type, changes)):
            changes = [_deletion(change) if isinstance(change, StreamItem) else change for change in changes]
        names = self._collections or [name for name, *_ in snapshot.collections() if name != _HILO]
        departures, end = with_departures(snapshot, start, ([], end), names, count_max)
        unsent_departures = [departure for departure in departures if not _is_covered(departure.change_vector, seen)]
        extensions, end = self._read_extensions(snapshot, position, end, size_bytes)
        if unsent_departures or extensions or len(self._collections) > 1 or (changes and changes[-1].etag > end):
            changes = sorted(
                (change for change in (*unsent_departures, *changes, *extensions) if change.etag <= end),
                key=attrgetter("etag"),
            )
        return changes, end

    def again(self, snapshot: DocumentSnapshot, id: str, collection: str) -> list[Change]:
        """Return the changes that bring the target up to date with one id, in order to retry it.

        `collection` is the collection that the document was in when it failed.
        """
        document = snapshot.get(id)
        if document is None and (newest := snapshot.newest(id)) is not None and newest.kind == "CONFLICT":
            return []  # The item stream will deliver the document when the conflict is resolved.
        has_left = document is None or key_of(document.collection) != key_of(collection)
        deletions: list[Change] = [Departure(0, id, collection, "")] if has_left else []
        return deletions + ([document] if document is not None and self.has(document.collection) else [])

    def backlog(self, snapshot: DocumentSnapshot, position: Position) -> Backlog:
        """Count the changes after a position, without reading their documents."""
        last_etag = snapshot.counts()[2]
        scans = list(self._scans(snapshot, position.seen, _COUNTS))
        for scan in scans:
            scan.read(position.etag, last_etag, True)
        return Backlog(
            changes=sum(limits.ETL_READ_ITEMS_MAX - scan.count_left for scan in scans),
            first_ticks=min((scan.first_ticks for scan in scans if scan.first_etag), default=0),
            tombstones=scans[0].tombstones,
            is_complete=all(scan.reached >= last_etag for scan in scans),
        )

    def done_until(self, snapshot: DocumentSnapshot, position: Position, now_ticks: int) -> int:
        """Return an etag of this instance up to which the instance that runs the task has sent everything.

        This is called on an instance that does not run the task. Documents that indexes output need a rule of their
        own: each instance creates them for itself, so no change vector covers them. They count as sent once they are
        older than ETL_OUTPUT_KEPT_MS, unless the members of a strong database share them.
        """
        changes, end = self.read(snapshot, position, limits.ETL_STANDBY_ITEMS, limits.ETL_BATCH_SIZE_BYTES)
        for change in changes:
            item = snapshot.newest(change.id)
            if item is None or "FromIndex" not in item.flags:
                return change.etag - 1
            if self._database.read_barrier is not None:
                is_sent = covers(counts_of(position.seen), counts_of(item.change_vector))
            else:
                age_ms = (now_ticks - wire_ticks_of(item.last_modified.encode())) / 10_000
                is_sent = age_ms >= limits.ETL_OUTPUT_KEPT_MS
            if not is_sent:
                return change.etag - 1
        return end

    def _scans(
        self,
        snapshot: DocumentSnapshot,
        seen: str,
        form: int,
        count_max: int = limits.ETL_READ_ITEMS_MAX,
        size_bytes: int = 1,
    ) -> Iterator[SubscriptionScan]:
        """Yield a scan for each collection, or one for all. A scan skips the versions that `seen` covers."""
        seen_etag = etag_covered_by(self._database, seen)
        for name in self._collections or [""]:
            scan = SubscriptionScan(snapshot, name, seen, seen_etag, form, _WITH_ARCHIVED, True, None, None)
            scan.count_left = count_max
            scan.size_left = size_bytes
            scan.steps_left = limits.ETL_READ_ITEMS_MAX
            yield scan

    def _read_extensions(
        self, snapshot: DocumentSnapshot, position: Position, end: int, size_bytes: int
    ) -> tuple[list[Change], int]:
        """Return the changes of extensions up to the etag `end`, and that etag, lowered if a limit was reached."""
        start = max(position.etag, etag_covered_by(self._database, position.seen))
        rows = []
        for kind in self._extensions:
            page = snapshot.extensions_since(kind, start, limits.ETL_EXTENSION_ITEMS)
            rows += page
            if len(page) == limits.ETL_EXTENSION_ITEMS:
                end = min(end, page[-1].etag)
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


def received_part(vector: str, database: Database) -> str:
    """Return a change vector with each entry lowered to what this instance has received itself."""
    local_counts = counts_of(database.change_vector)
    entries = []
    for entry in filter(None, vector.split(",")):
        ((id, count),) = counts_of(entry).items()
        if local_counts.get(id):
            entries.append(f"{entry.partition(':')[0].strip()}:{min(count, local_counts[id])}-{id}")
    return ", ".join(entries)


def without_old_deletions(changes: list[Change], since: str) -> list[Change]:
    """Return the changes without the deletions that a change vector covers."""
    if not since:
        return changes
    return [
        change
        for change in changes
        if not isinstance(change, Departure) or not _is_covered(change.change_vector, since)
    ]


def etag_of(snapshot: DocumentSnapshot, id: str) -> int:
    """Return the etag of an id's document, tombstone or conflict; 0: there is none."""
    item = snapshot.newest(id) if is_possible_id(id) else None
    return 0 if item is None else item.etag


def is_possible_id(id: str) -> bool:
    return 0 < len(id.encode(errors="replace")) <= limits.ID_SIZE_BYTES_MAX


def _deletion(tombstone: StreamItem) -> Departure:
    return Departure(tombstone.etag, tombstone.id, tombstone.collection, tombstone.change_vector)


def _is_covered(vector: str, seen: str) -> bool:
    """Return whether the change vector `seen` includes the version with the change vector `vector`."""
    return bool(vector) and compare_vectors(vector, seen) in ("equal", "older")
