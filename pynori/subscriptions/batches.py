"""Reads one batch for a subscription from the item stream, and counts what a subscription has yet to deliver.

The input is a list of *ranges*. A range `(start, end)` has the etags after `start` up to `end`, and names no documents.
A document that changes leaves its range and reappears at the end of the stream, so reading a range again gives only
versions that are still current.

The engine's `SubscriptionScan` selects the documents. For a *plain* subscription it also writes the messages, and
otherwise `messages.py` does. With concurrent workers, each batch *claims* its ids, and a document that another worker's
batch has claimed is *busy*, and is left for later.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from pynori_core.bulk import SubscriptionScan, wire_ticks_of
from pynori_core.documents import DocumentSnapshot, StoredDocument, StreamItem, compare_vectors, key_of

from pynori import limits
from pynori.documents import revisions
from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.documents.shared_entry import etag_covered_by
from pynori.documents.stream.readers import Departure
from pynori.errors import LimitExceeded, with_our_errors
from pynori.runtime.scheduling import jobs
from pynori.runtime.time.clock import Clock
from pynori.subscriptions.criteria import criteria_of
from pynori.subscriptions.definitions import ARCHIVED, Entry, Position
from pynori.subscriptions.messages import (
    FAILURES,
    Renderer,
    RevisionPair,
    Selected,
    deletion_message,
    failure_message,
    failure_text,
    in_ascii,
    pair_of,
)

STREAM_END = 2**63 - 1


class Form(IntEnum):
    """What a scan produces. The numbers are those of ScanForm in `bulk/subscriptions.pyx`."""

    MESSAGES = 0
    ITEMS = 1
    COUNTS = 2


class Stop(IntEnum):
    """Why a scan has stopped. The numbers are those of ScanStop in `bulk/subscriptions.pyx`."""

    END = 0
    FULL = 1
    BUSY = 2
    FAILED = 3


class Range(NamedTuple):
    start: int
    end: int
    seen: str  # The change vector that counts as delivered once everything up to `start` is.


@dataclass(slots=True, eq=False)
class Batch:
    """The result of one read: its messages, and which parts of the ranges it has covered."""

    text: bytes = b""  # the messages
    count: int = 0  # of documents
    taken: list[Range] = field(default_factory=list)  # done when the batch is acknowledged
    left: list[Range] = field(default_factory=list)  # still to be read; the last one is the rest of the stream
    claims: bytes = b""
    is_complete: bool = True  # no limit has ended it
    has_examined: bool = False  # It has looked at one or more items, even if it selected none.
    failures: list[str] = field(default_factory=list)


class Backlog(NamedTuple):
    """What follows a position, as far as it was counted. The subscription's condition is not applied."""

    documents: int
    first_etag: int  # The etag of the oldest of those documents, or 0 if there is none.
    first_ticks: int  # when that was written
    tombstones: int  # of any collection
    reached: int
    is_complete: bool


class Selection:
    """Selects the versions that one subscription has yet to deliver, from one snapshot.

    The engine's scan finds documents and tombstones. This class adds revisions and departures.
    """

    def __init__(
        self, entry: Entry, database: Database, snapshot: DocumentSnapshot, seen: str, form: Form,
        busy: bytes | None = None,
    ) -> None:  # fmt: skip
        criteria = criteria_of(entry["Query"])
        self._snapshot = snapshot
        self._seen = seen
        self._form = form
        self._collection = criteria.collection
        self._of_revisions = criteria.query.source.revisions
        self._has_departures = entry["IncludeDeletions"] and bool(self._collection)
        self._seen_etag = etag_covered_by(database, seen)
        self.scan = SubscriptionScan(
            snapshot, criteria.collection, seen, self._seen_etag, form,
            ARCHIVED.index(entry["ArchivedDataProcessingBehavior"]), entry["IncludeDeletions"],
            None if form is Form.COUNTS else criteria.condition, busy,
        )  # fmt: skip
        # The etag and time of the first revision or departure that was selected.
        self.first: tuple[int, int] | None = None

    def step(self, start: int, end: int, is_long: bool) -> tuple[Stop, int, list[Selected]]:
        """Select the next items after `start`. Return why it stopped, the etag reached, and the selected items.

        Stop.END only means that this step met no limit, so the etag may still be below `end`.
        """
        if self._of_revisions:
            return self._revisions(max(start, self._seen_etag), end)
        scan = self.scan
        departed = self._snapshot.departed_since(self._collection, start, count=1) if self._has_departures else []
        if departed:  # The scan knows nothing of departures, so it must stop before the next one.
            departure_etag, departed_id, _ = departed[0]
            if departure_etag == start + 1:
                return self._departure(start, departed_id)
            end = min(end, departure_etag - 1)
        stop = Stop(scan.read(start, end, is_long))
        return stop, scan.reached, [*scan.take_items()]

    def _departure(self, start: int, id: str) -> tuple[Stop, int, list[Selected]]:
        """Select a *departure*: a deletion that has no tombstone, because its id was reused in another collection."""
        newest = self._snapshot.newest(id)
        self.scan.steps_left -= 1
        if newest is None or self._is_in_collection(newest) or newest.kind == "CONFLICT" or not self._is_due(newest):
            return Stop.END, start + 1, []
        if (stop := self._take(id)) is not Stop.END:
            return stop, start, []
        self.first = self.first or (start + 1, wire_ticks_of(newest.last_modified.encode()))
        return stop, start + 1, [Departure(start + 1, id, self._collection, newest.change_vector)]

    def _revisions(self, start: int, end: int) -> tuple[Stop, int, list[Selected]]:
        """Select the next revisions, each paired with the one before it. The result is like that of `step`."""
        scan = self.scan
        pairs: list[Selected] = []
        heads = self._snapshot.extensions_since(Kind.REVISION, start, limits.SUBSCRIPTION_STEP_ITEMS, False)
        for head in heads:
            if head.etag > end:
                return Stop.END, end, pairs
            scan.steps_left -= 1
            if head.deleted or not self._is_in_collection(head) or not self._is_due(head):
                continue
            if (stop := self._take(head.id)) is not Stop.END:
                return stop, head.etag - 1, pairs
            self.first = self.first or (head.etag, revisions.ticks_of(head))
            if self._form is not Form.COUNTS:
                pair = self._pair(head)
                pairs.append(pair)
                scan.size_left -= pair.size_bytes
        return Stop.END, heads[-1].etag if heads else end, pairs

    def _pair(self, head: StreamItem) -> RevisionPair:
        snapshot = self._snapshot
        last_two = snapshot.extensions(Kind.REVISION, head.id, first=head.name, descending=True, count=2)
        current, *previous = (None if revisions.is_deletion(revision) else revision.json for revision in last_two)
        return pair_of(previous[0] if previous else None, current, head)

    def _is_in_collection(self, item: StreamItem) -> bool:
        return key_of(item.collection) == key_of(self._collection) if self._collection else item.collection != "@hilo"

    def _is_due(self, item: StreamItem) -> bool:
        """Return whether an item has yet to be delivered, by the same rule as the engine's scan."""
        is_covered = compare_vectors(item.change_vector, self._seen) in ("equal", "older")
        return item.etag > self._seen_etag and (not is_covered or "Resolved" in item.flags)

    def _take(self, id: str) -> Stop:
        """Count and claim one more document. Return Stop.END if that succeeded, and otherwise the reason."""
        if self.scan.count_left <= 0 or self.scan.size_left <= 0:
            return Stop.FULL
        if not self.scan.claim(id):
            return Stop.BUSY
        self.scan.count_left -= 1
        return Stop.END


def backlog_of(
    entry: Entry, database: Database, snapshot: DocumentSnapshot, position: Position, count_max: int, steps_max: int
) -> Backlog:
    """Count up to `count_max` versions, within `steps_max` items."""
    selection = Selection(entry, database, snapshot, position.seen, Form.COUNTS)
    scan = selection.scan
    last_etag = snapshot.counts()[2]
    scan.count_left = count_max
    scan.size_left = 1  # Counting produces no bytes, so any positive size will do.
    scan.steps_left = steps_max
    stop, reached = Stop.END, position.etag
    while stop is Stop.END and reached < last_etag and scan.steps_left > 0:
        stop, reached, _ = selection.step(reached, last_etag, steps_max > limits.SUBSCRIPTION_STEP_ITEMS)
    first_scanned = (scan.first_etag, scan.first_ticks) if scan.first_etag else None
    first_etag, first_ticks = min(filter(None, (selection.first, first_scanned)), default=(0, 0))
    return Backlog(count_max - scan.count_left, first_etag, first_ticks, scan.tombstones, reached, reached >= last_etag)


@with_our_errors
def read_batch(
    entry: Entry, database: Database, clock: Clock, ranges: list[Range], count_max: int, busy: bytes | None,
    is_long: bool,
) -> Batch:  # fmt: skip
    """Read the next batch of up to `count_max` documents. Raises: PynoriError.

    ranges: what remains to be delivered, in order. The last one ends at STREAM_END.
    busy: the claims of other workers' batches, or None if the subscription has no concurrent workers.
    is_long: the call runs in a thread. Otherwise it examines only a few items, as the event loop requires.
    """
    vector = database.change_vector  # Read before the snapshot, which thus contains all of it.
    with closing(database.wide_snapshot()) as snapshot:
        while True:
            try:
                return _Reading(entry, database, snapshot, clock, count_max, busy, is_long).read(ranges, vector)
            except LimitExceeded:  # The includes are too large, so try a smaller batch.
                if count_max == 1:
                    raise
                count_max //= 2


class _Reading:
    """The state of one call of `read_batch`."""

    def __init__(
        self, entry: Entry, database: Database, snapshot: DocumentSnapshot, clock: Clock, count_max: int,
        busy: bytes | None, is_long: bool,
    ) -> None:  # fmt: skip
        criteria = criteria_of(entry["Query"])
        self._is_plain = is_plain(entry)
        form = Form.MESSAGES if self._is_plain else Form.ITEMS
        self._selection = Selection(entry, database, snapshot, entry["Seen"], form, busy)
        self._renderer = None if self._is_plain else Renderer(criteria.query, database, snapshot, clock.now())
        self._last_etag = snapshot.counts()[2]
        self._clock, self._count_max, self._is_long = clock, count_max, is_long
        self._deadline_ms = clock.monotonic_ms() + limits.SUBSCRIPTION_READ_MS
        self._steps_max = limits.SUBSCRIPTION_READ_ITEMS_MAX if is_long else limits.SUBSCRIPTION_STEP_ITEMS
        self._selection.scan.steps_left = self._steps_max
        self._size_left = limits.SUBSCRIPTION_BATCH_SIZE_BYTES if is_long else limits.LOOP_BODY_SIZE_BYTES_MAX
        self._texts: list[bytes] = []
        self._batch = Batch()

    def read(self, ranges: list[Range], vector: str) -> Batch:
        """Fill the batch from the ranges. `vector` is the database's change vector from just before the snapshot."""
        batch, scan = self._batch, self._selection.scan
        for pending in ranges:
            reached = self._read_range(pending) if batch.is_complete else pending.start
            if reached < pending.end:
                is_at_end = pending.end == STREAM_END and batch.is_complete
                batch.left.append(Range(reached, pending.end, vector if is_at_end else pending.seen))
        if batch.count and self._renderer is not None:
            self._texts.append(self._renderer.included())
        batch.text, batch.claims = in_ascii(b"".join(self._texts)), scan.claims
        batch.has_examined = scan.steps_left < self._steps_max
        return batch

    def _read_range(self, whole: Range) -> int:
        """Add the documents of one range to the batch, and return the etag reached."""
        batch = self._batch
        start = whole.start
        end = min(whole.end, self._last_etag)
        reached = start
        while reached < end and not self._is_full():
            stop, reached = self._step(reached, end)
            if stop is Stop.BUSY:  # Leave the busy document for later, as a range of its own, and go on after it.
                self._note_taken(Range(start, reached, whole.seen))
                batch.left.append(Range(reached, reached + 1, whole.seen))
                start = reached = reached + 1
        self._note_taken(Range(start, reached, whole.seen))
        batch.is_complete = reached >= end
        return reached

    def _note_taken(self, taken: Range) -> None:
        if taken.start < taken.end:
            self._batch.taken.append(taken)

    def _is_full(self) -> bool:
        if self._batch.count >= self._count_max or self._size_left <= 0 or self._selection.scan.steps_left <= 0:
            return True
        return bool(self._batch.taken or self._texts) and self._is_late()

    def _is_late(self) -> bool:
        return self._clock.monotonic_ms() > self._deadline_ms

    def _step(self, start: int, end: int) -> tuple[Stop, int]:
        """Add the next items after `start` to the batch. Return why the step stopped, and the etag reached."""
        jobs.check()
        scan = self._selection.scan
        room = self._count_max - self._batch.count
        if not self._is_plain:
            room = min(room, limits.SUBSCRIPTION_STEP_ITEMS)
        scan.count_left = room
        scan.size_left = self._size_left
        stop, reached, selected = self._selection.step(start, end, self._is_long)
        failed_item = selected.pop() if stop is Stop.FAILED else None
        if self._is_plain:
            self._add(scan.take_text(), room - scan.count_left)
        elif (last_rendered_etag := self._render(selected)) is not None:
            return Stop.FULL, last_rendered_etag
        if failed_item is None:
            return stop, reached
        self._add(self._failure(failed_item, scan.failure), 1)
        return stop, failed_item.etag

    def _render(self, selected: list[Selected]) -> int | None:
        """Add the messages for some items. If a limit ends that early, return the last etag that was handled."""
        assert self._renderer is not None
        versions = [item for item in selected if isinstance(item, StoredDocument | RevisionPair)]
        texts: Iterable[bytes]
        try:
            texts = self._renderer.messages(versions)
            if len(versions) < len(selected):
                version_texts = iter(texts)
                texts = [
                    deletion_message(item) if isinstance(item, StreamItem | Departure) else next(version_texts)
                    for item in selected
                ]
            elif (size_bytes := sum(map(len, texts))) <= self._size_left or not size_bytes:
                self._add(b"".join(texts), len(texts) - texts.count(b""))
                return None
        except FAILURES:
            texts = map(self._render_alone, selected)
        for item, text in zip(selected, texts, strict=True):
            self._add(text, bool(text))
            if self._size_left <= 0 or self._is_late():
                return item.etag
        return None

    def _render_alone(self, selected: Selected) -> bytes:
        """Return the message for one item. If rendering fails, the message reports that for this item only."""
        assert self._renderer is not None
        if isinstance(selected, StreamItem | Departure):
            return deletion_message(selected)
        try:
            return self._renderer.messages([selected])[0]
        except FAILURES as error:
            jobs.check()
            return self._failure(selected, error)

    def _failure(self, selected: Selected, reason: object) -> bytes:
        """Record that an item has failed, and return the message that tells the worker."""
        self._batch.failures.append(failure_text(selected, reason))
        return failure_message(selected, reason)

    def _add(self, text: bytes, count: int) -> None:
        self._texts.append(text)
        self._size_left -= len(text)
        self._batch.count += count


def is_plain(entry: Entry) -> bool:
    """Whether the engine alone writes the batches."""
    return criteria_of(entry["Query"]).is_plain and not entry["IncludeDeletions"]
