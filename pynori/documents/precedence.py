"""Makes writes wait for the transactions whose reads they would outdate, so that a long one gets its turn.

A transaction has *precedence* while its commit confirms its queries, and for a whole attempt after it has lost several.
It then has an `Entry` in the queue of its database, and so has each write that must wait. An entry waits for the
earlier ones that read what it writes, or write what it reads. It also waits for the last one that writes the same
document, so that a write which its client has given up cannot replace the client's next one. It never waits for a later
entry, so there are no deadlocks. Each entry has a request or a thread, or expires, which bounds their number.

**Precedence decides only who goes first.** The writer checks every commit all the same. So entries may expire, waits
may be cut short, and some writes bypass the queue: the worst outcome is that a transaction runs again.

A client takes a long wait for a failure of its node. If there is another instance, it then writes there, and causes a
conflict. So in a replicated database a write waits only briefly, unless its client has said how long it may.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Set
from concurrent.futures import FIRST_COMPLETED, Future, InvalidStateError, wait
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pynori_core.documents import Batch, DocumentSnapshot, StoredDocument, key_of
from pynori_core.writer import changed_keys

from pynori import limits
from pynori.errors import PynoriError
from pynori.runtime.threadsafe.locking import Locked
from pynori.runtime.time.clock import Clock

WHOLE_DATABASE: Final = b""  # in place of the key of a collection: any collection
HILO: Final = b"@hilo"  # A transaction that generates ids writes this collection, and must not wait for itself.
_NO_COLLECTION: Final = b"@empty"
LOOKUPS_MAX: Final = 1_024  # With more deletions and patches, a batch counts as a write of any collection.


class Footprint(NamedTuple):
    """The keys of the collections and of the documents that something reads, or that it writes."""

    collections: Set[bytes] = frozenset()
    documents: Set[bytes] = frozenset()
    has_any_document: bool = False

    def is_outdated_by(self, writes: Footprint) -> bool:
        if not writes.collections:
            return False
        if self.collections and (WHOLE_DATABASE in self.collections or WHOLE_DATABASE in writes.collections):
            return True
        if self.documents and writes.has_any_document:
            return True
        return not (self.collections.isdisjoint(writes.collections) and self.documents.isdisjoint(writes.documents))


NOTHING: Final = Footprint()
EVERYTHING: Final = Footprint(frozenset([WHOLE_DATABASE]), has_any_document=True)


@dataclass(slots=True, eq=False)
class Entry:
    """One transaction or write in the queue. The queue's lock guards `expires_ms` and `blockers`."""

    id: str  # "" unless a later request has to find it
    reads: Footprint
    writes: Footprint
    duration_ms: float  # from the end of its wait
    expires_ms: float
    blockers: list[Entry]  # the earlier entries that are in its way, until it begins to wait for them
    is_transaction: bool = True
    is_read: bool = False  # of several shards, which no write follows
    is_hurried: Future[None] = field(default_factory=Future)  # a later entry cannot wait any longer
    has_waited: Future[None] = field(default_factory=Future)  # `expires_ms` is final from then on
    has_left: Future[None] = field(default_factory=Future)

    def may_overtake(self, earlier: Entry) -> bool:
        """Return whether this may go first when its wait is over.

        Writes of one document keep their order, unless the earlier one is an attempt or its entry has expired.
        A read has no order to keep. If it hurried a write, that would outdate the reads that came before it.
        """
        if self.is_read:
            return True
        is_attempt = bool(earlier.id)
        return is_attempt or (earlier.is_transaction and self.writes.documents.isdisjoint(earlier.writes.documents))


class PrecedenceQueue(Locked):
    """The entries of one database. Any thread may use it."""

    def __init__(self, clock: Clock, read_head: Callable[[str], StoredDocument | None]) -> None:
        super().__init__()
        self._clock = clock
        self._read_head = read_head
        self.is_replicated = False  # set by the server, from the database's record
        # In the order of their arrival. A write may see without the lock that there are none.
        self.entries: dict[Entry, None] = {}
        self._readers: dict[Entry, None] = {}  # those of transactions, which are usually few
        self._last_writers: dict[bytes, Entry] = {}  # by the key of a document

    def writes_of_batch(self, batch: Batch) -> Footprint:
        keys = changed_keys(batch)
        return EVERYTHING if keys is None else self.writes_of(keys)

    def writes_of(self, keys: Mapping[bytes, Set[bytes]]) -> Footprint:
        """Return the footprint of some writes, which are given as `changed_keys` gives them."""
        collections = keys.keys() - {HILO}
        documents = set[bytes]().union(*(keys[collection] for collection in collections))
        without_collection = keys.get(WHOLE_DATABASE, ())
        if 0 < len(without_collection) <= LOOKUPS_MAX:
            collections.remove(WHOLE_DATABASE)
            collections.update(map(self._collection_of, without_collection))
        return Footprint(collections, documents)

    def _collection_of(self, document_key: bytes) -> bytes:
        try:
            head = self._read_head(document_key.decode())
        except PynoriError:
            return WHOLE_DATABASE
        return _NO_COLLECTION if head is None else key_of(head.collection)

    def enter(self, reads: Footprint, writes: Footprint, duration_ms: float | None = None, id: str = "") -> Entry:
        """Add an entry at the end. The caller then waits with it, and finally lets it `leave`."""
        duration_ms = _within_limit(duration_ms)
        expires_ms = self._clock.monotonic_ms() + limits.PRECEDENCE_MS_MAX + duration_ms
        with self._lock:
            entry = Entry(id, reads, writes, duration_ms, expires_ms, self._blockers_of(reads, writes))
            self.entries[entry] = None
            if reads is not NOTHING:
                self._readers[entry] = None
            if not id:  # An attempt may be overtaken, so it must not hide an earlier write.
                self._last_writers.update(dict.fromkeys(writes.documents, entry))
        return entry

    def enter_if_blocked(self, batch: Batch, only_by_reads: bool = False) -> Entry | None:
        """Add an entry for an ordinary write and return it, or return None if the write need not wait.

        With `only_by_reads`, it waits for the reads of several shards, and for no transaction.
        """
        writes = self.writes_of_batch(batch)
        reads = EVERYTHING if writes.has_any_document else NOTHING  # No later write may overtake a deletion by prefix.
        with self._lock:
            blockers = [entry for entry in self._blockers_of(NOTHING, writes) if entry.is_read or not only_by_reads]
            if not blockers:
                return None
            entry = self.enter(reads, writes)
            if only_by_reads:
                entry.blockers = blockers
            entry.is_transaction = False
            return entry

    def _blockers_of(self, reads: Footprint, writes: Footprint) -> list[Entry]:
        """Return the entries that a new one has to wait for, and remove those that it finds expired."""
        now_ms = self._clock.monotonic_ms()
        blockers = []
        for entry in list(self._readers if reads is NOTHING else self.entries):
            if entry.expires_ms <= now_ms:
                self.leave(entry)
            elif entry.reads.is_outdated_by(writes) or reads.is_outdated_by(entry.writes):
                blockers.append(entry)
        shared_keys = sorted(self._last_writers.keys() & writes.documents)  # so that a seeded run can be repeated
        return [*dict.fromkeys(self._last_writers[key] for key in shared_keys), *blockers]

    def find(self, id: str) -> Entry | None:
        """Return the entry with an id, unless it has left or expired."""
        if not id:
            return None
        with self._lock:
            return next((entry for entry in self._readers if entry.id == id and self.has(entry)), None)

    def has(self, entry: Entry) -> bool:
        return entry in self.entries and self._clock.monotonic_ms() < entry.expires_ms

    def leave(self, entry: Entry) -> None:
        """Remove an entry and wake those that wait for it. A second call does nothing."""
        with self._lock:
            if entry not in self.entries:
                return
            del self.entries[entry]
            self._readers.pop(entry, None)
            for key in entry.writes.documents:
                if self._last_writers.get(key) is entry:
                    del self._last_writers[key]
        _complete(entry.has_left)
        _complete(entry.has_waited)

    def end(self, id: str) -> None:
        if (entry := self.find(id)) is not None:
            self.leave(entry)

    def end_transactions(self) -> None:
        """End all precedence. The writes that wait then go on in their order."""
        with self._lock:
            for entry in list(self._readers):
                if entry.is_transaction:
                    self.leave(entry)

    def has_attempts(self) -> bool:
        """Return whether some transaction has precedence for a whole attempt."""
        with self._lock:
            return any(entry.id and self.has(entry) for entry in self._readers)

    # ---- waiting

    async def wait(self, entry: Entry, wait_ms: float | None = None) -> None:
        """Return when no earlier entry is in the way. Transactions count for `wait_ms` at most."""
        for events, timeout_s in self._waits(entry, wait_ms):
            await asyncio.wait(list(map(asyncio.wrap_future, events)), timeout=timeout_s, return_when=FIRST_COMPLETED)

    def block(self, entry: Entry, wait_ms: float | None = None) -> None:
        """As `wait`, for a thread."""
        for events, timeout_s in self._waits(entry, wait_ms):
            wait(events, timeout_s, FIRST_COMPLETED)

    def _waits(self, entry: Entry, wait_ms: float | None) -> Iterator[tuple[list[Future[None]], float]]:
        """Yield the events of which an entry awaits the first, with a timeout in seconds. Then its duration begins."""
        if wait_ms is None and self.is_replicated:
            wait_ms = limits.PRECEDENCE_REPLICATED_MS_MAX
        end_ms = self._clock.monotonic_ms() + _within_limit(wait_ms)
        with self._lock:
            blockers = entry.blockers
            entry.blockers = []
        for blocker in reversed(blockers):  # If all waited for the first, each end would wake them all.
            while blocker in self.entries and (now_ms := self._clock.monotonic_ms()) < blocker.expires_ms:
                event = blocker.has_left if blocker.has_waited.done() else blocker.has_waited
                if now_ms < end_ms and not entry.is_hurried.done():
                    yield [event, entry.is_hurried], (min(end_ms, blocker.expires_ms) - now_ms) / 1_000
                elif entry.may_overtake(blocker):
                    break
                else:  # An earlier write must not be overtaken, so it goes ahead too.
                    _complete(blocker.is_hurried)
                    yield [event], (blocker.expires_ms - now_ms) / 1_000
        with self._lock:
            entry.expires_ms = self._clock.monotonic_ms() + entry.duration_ms
        _complete(entry.has_waited)


def last_change(snapshot: DocumentSnapshot, collection_key: bytes) -> int:
    """Return the etag of the last change of a collection, or of any for WHOLE_DATABASE."""
    if collection_key == WHOLE_DATABASE:
        return max((etag for name, _, _, etag in snapshot.collections() if name.encode() != HILO), default=0)
    counts = snapshot.collection_counts(collection_key)
    return 0 if counts is None else counts[2]


def _within_limit(time_ms: float | None) -> float:
    return limits.PRECEDENCE_MS_MAX if time_ms is None else min(time_ms, limits.PRECEDENCE_MS_MAX)


def _complete(event: Future[None]) -> None:
    with suppress(InvalidStateError):  # another thread has come first
        event.set_result(None)
