"""`Snapshot`, a consistent view of an embedded database, and `Scan`, an iterator over the documents of one snapshot.

Both are thin wrappers that convert the engine's documents and errors. The snapshot behind them may be in this process,
or in the one that has the folder open (`SnapshotSource`). With `ends_snapshot`, a scan owns its snapshot, and releases
it when it ends.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Protocol, Self, TypeVar

from pynori import limits
from pynori.api.closing import Closing
from pynori.api.document import Document
from pynori.api.iteration import incomplete_error
from pynori.api.keys import is_same_id
from pynori.api.records import Item, Stored
from pynori.documents.conflict_check import require_no_conflicts
from pynori.errors import InvalidArgument, PositionTooOld, engine_errors, from_engine, with_our_errors
from pynori.runtime.threadsafe.cache import LruCache

Other = TypeVar("Other")
SCAN_COUNT_MAX = 2**61  # No database has more documents, and the sum of two such counts fits 64 bits.
_UNFINISHED_READS_KEPT = 1_024
_SHORT_PAGE_END_MAX = 100  # documents that a scan may hold at once, to spare a server a stream without an end


class ScanSource(Protocol):
    def __next__(self) -> Any: ...
    def close(self) -> object: ...


class SnapshotSource(Protocol):
    """A DocumentSnapshot of the engine, in this process or in another."""

    def close(self) -> None: ...
    def get(self, id: str, *, conflict_raises: bool) -> Stored | None: ...
    def head(self, id: str, *, conflict_raises: bool) -> Stored | None: ...
    def counts(self) -> tuple[int, int, int]: ...
    def collections(self) -> list[tuple[str, int, int, int]]: ...
    def conflicted_collections(self) -> dict[str, str]: ...
    def by_prefix(self, prefix: str, *, start_after: str, ends_snapshot: bool) -> ScanSource: ...
    def recent(self, *, ends_snapshot: bool) -> ScanSource: ...
    def of_collection(self, collection: str, *, descending: bool, ends_snapshot: bool) -> ScanSource: ...
    def items_since(self, etag: int, *, ends_snapshot: bool) -> ScanSource: ...


def _size_of_json(stored: Stored) -> int:
    return len(stored.json)


class Scan[Found](Closing, Iterator[Found]):
    """A streaming iterator over a snapshot. It is not thread-safe."""

    __slots__ = ("_database", "_failure", "_made_of", "_scan", "_size_of", "_step_size_bytes")

    def __init__(
        self, scan: ScanSource, made_of: Callable[[Any], Found], size_of: Callable[[Any], int] = _size_of_json
    ) -> None:
        self._scan = scan
        self._size_of = size_of  # gives the bytes of what the source yields
        self._step_size_bytes: int | None = None  # None until the first `_take_step`
        self._made_of = made_of  # turns what the engine yields into what the caller gets
        self._database: object = None
        self._failure: type[BaseException] | None = None

    def __next__(self) -> Found:
        if self._failure is not None:
            raise incomplete_error(self._failure)
        item = None
        try:
            try:
                item = next(self._scan)
                if self._step_size_bytes is not None:
                    self._step_size_bytes += self._size_of(item)
                return self._made_of(item)
            except engine_errors() as error:
                raise from_engine(error) from error
        except StopIteration:
            raise
        except BaseException as error:
            concerns_one_document = item is not None and isinstance(error, Exception)
            if not concerns_one_document:
                self._failure = type(error)
            raise

    def _take_step(self) -> tuple[list[Found], bool]:
        """Return the next step of documents, and whether more may follow."""
        self._step_size_bytes = 0
        step: list[Found] = []
        for document in self:
            step.append(document)
            if len(step) == limits.SCAN_DOCUMENTS_STEP or self._step_size_bytes >= limits.STEP_SIZE_BYTES:
                return step, True
        return step, False

    def keeping(self, database: object) -> Self:
        """Make the scan hold a reference to its database, which then stays open even if the program drops it. Return
        self.
        """
        self._database = database
        return self

    def of(self, made_of: Callable[[Stored], Other]) -> Scan[Other]:
        """Return a scan over the same source that converts each document with another function."""
        return Scan(self._scan, made_of, self._size_of)

    def close(self) -> None:
        """Stop the iteration early and release its snapshot."""
        self._scan.close()
        self._database = None


class _Matches:
    """The source of a scan that has only some documents of another."""

    def __init__(self, matches: Iterator[Stored], close: Callable[[], object]) -> None:
        self._matches = matches
        self._close = close

    def __next__(self) -> Stored:
        if (stored := next(self._matches, None)) is None:
            self.close()
            raise StopIteration
        return stored

    def close(self) -> None:
        self._close()


def scan_exactly(
    begin: Callable[[int, int | None], Scan[Document]], prefix: str | None, skip: int, limit: int | None
) -> Scan[Document]:
    """Return a scan whose prefix is case-sensitive where it reaches into a key. The store ignores case.

    `begin` takes the number of documents to skip, and the limit.
    """
    head, _, key = prefix.partition("/") if isinstance(prefix, str) else ("", "", "")
    if key == key.swapcase() or skip < 0 or (limit or 0) < 0:  # `begin` refuses negative numbers.
        return begin(skip, limit)

    def has_prefix(stored: Stored) -> bool:
        start = len(head) + 1
        return is_same_id(stored.id[:start] + key + stored.id[start + len(key) :], stored)

    end = None if limit is None else min(skip + limit, SCAN_COUNT_MAX)
    if end is not None and end <= _SHORT_PAGE_END_MAX:  # Mostly there is no other spelling, and this is the result.
        first = list(begin(0, end).of(_as_stored))
        if all(map(has_prefix, first)):
            return Scan(_Matches(islice(first, skip, None), first.clear), Document.of)
    scan = begin(0, None).of(_as_stored)
    matches = islice(filter(has_prefix, scan), min(skip, SCAN_COUNT_MAX), end)
    return Scan(_Matches(matches, scan.close), Document.of)


def _as_stored(stored: Stored) -> Stored:
    return stored


def begin_scan(
    snapshot: SnapshotSource, *, prefix: str | None, collection: str | None, start_after: str, skip: int,
    limit: int | None, newest_first: bool, ends_snapshot: bool,
) -> Scan[Document]:  # fmt: skip
    """Start the scan that the arguments of `Database.scan` ask for."""
    bounds: dict[str, Any] = {"start": min(skip, SCAN_COUNT_MAX), "ends_snapshot": ends_snapshot}
    if limit is not None:
        bounds["count"] = min(limit, SCAN_COUNT_MAX)
    check_scan(prefix, collection, start_after, skip, limit, newest_first)
    if collection is not None:
        return Scan(snapshot.of_collection(collection, descending=newest_first, **bounds), Document.of)
    if newest_first:
        return Scan(snapshot.recent(**bounds), Document.of)
    return Scan(snapshot.by_prefix(prefix or "", start_after=start_after, **bounds), Document.of)


def check_scan(
    prefix: str | None, collection: str | None, start_after: str, skip: int, limit: int | None, newest_first: bool
) -> None:
    """Raise InvalidArgument if the arguments of a scan are out of range, or cannot be combined."""
    if skip < 0 or (limit is not None and limit < 0):
        raise InvalidArgument(f"skip and limit must not be negative, got {skip} and {limit}")
    if prefix is not None or start_after:
        if collection is not None:
            raise InvalidArgument("a scan takes either a prefix (with start_after) or a collection, got both")
        if newest_first:
            raise InvalidArgument("a scan takes either a prefix or newest_first, got both")


def begin_changes(snapshot: SnapshotSource, since: int, *, limit: int | None, ends_snapshot: bool) -> Scan[Item]:
    """Start the scan that the arguments of `Database.changes` ask for."""
    if since < 0 or (limit is not None and limit < 0):
        raise InvalidArgument(f"since and limit must not be negative, got {since} and {limit}")
    count: dict[str, Any] = {} if limit is None else {"count": limit}
    return Scan(snapshot.items_since(since, ends_snapshot=ends_snapshot, **count), same)


def same(item: Item) -> Item:
    """Return the item unchanged. This is the conversion for a scan whose caller gets the engine's own items."""
    return item


def sizes(collections: Iterable[tuple[str, int, int, int]]) -> dict[str, int]:
    """Return the number of documents in each collection that is not empty, by its name."""
    return {name: documents for name, documents, _, _ in collections if documents}


class _Database(Protocol):
    """The members of `Connected` that a scan of changes uses."""

    backend: Any
    options: Any
    change_scans: ChangeScans


class ChangeScans:
    """Begins the scans of `Database.changes`, and refuses one that would miss a purged deletion.

    A reader that pages from etag 0 needs no deletion from before its first page. An etag cannot say so, as the position
    of a watch does, so this remembers where such readers have stopped.
    """

    def __init__(self) -> None:
        # The database's last etag at the first page, by the etag of the last item that the reader has got.
        self._began: LruCache[int, int] = LruCache(_UNFINISHED_READS_KEPT)

    def begin(
        self, database: _Database, snapshot: SnapshotSource, since: int, limit: int | None, *, ends_snapshot: bool
    ) -> Scan[Item]:
        began_etag = (self._began.get(since) or 0) if since else snapshot.counts()[2]
        scan = begin_changes(snapshot, since, limit=limit, ends_snapshot=ends_snapshot)
        if since and max(since, began_etag) < database.backend.last_purged_etag():
            scan.close()
            raise PositionTooOld(f"deletions after etag {since} have been purged. Read everything again, with since=0.")
        # A reader's own deletions of expired documents have later etags, which the folder will give to other changes.
        last_etag = database.backend.last_etag() if database.options.read_only else math.inf
        left_count = math.inf if limit is None or began_etag <= since else limit
        if left_count == last_etag == math.inf:
            return scan.keeping(database)

        def note_end(item: Any) -> Any:
            nonlocal left_count
            if item.etag > last_etag:
                scan.close()
                raise StopIteration
            left_count -= 1
            if not left_count:
                self._began.put(item.etag, began_etag)
            return item

        return scan.of(note_end).keeping(database)


class Snapshot(Closing):
    """A consistent read-only view, as returned by `Database.snapshot`. It is thread-safe and a context manager."""

    __slots__ = ("__weakref__", "_allows_partial", "_database", "_snapshot")

    def __init__(
        self, snapshot: SnapshotSource, database: _Database | None = None, allows_partial: bool = False
    ) -> None:
        self._allows_partial = allows_partial
        self._database = database  # This reference keeps the database open, even if the program drops it.
        self._snapshot = snapshot

    def close(self) -> None:
        """Release the snapshot and the old pages that it keeps in memory. Its scans raise an error afterwards."""
        self._snapshot.close()
        self._database = None

    def get(self, id: str) -> Document | None:
        """Return the document with this id, or `None`."""
        try:
            stored = self._snapshot.get(id, conflict_raises=True)
        except engine_errors() as error:
            raise from_engine(error) from error
        return None if stored is None else Document.of(stored)

    @with_our_errors
    def get_json(self, id: str) -> bytes | None:
        """Return the document as JSON, including its `@metadata`, or `None`."""
        stored = self._snapshot.get(id, conflict_raises=True)
        return None if stored is None else stored.json

    @with_our_errors
    def __contains__(self, id: str) -> bool:
        return self._snapshot.head(id, conflict_raises=True) is not None

    @with_our_errors
    def __len__(self) -> int:
        self._require_no_conflicts(None)
        return self._snapshot.counts()[0]

    def _require_no_conflicts(self, collection: str | None) -> None:
        if not self._allows_partial:
            require_no_conflicts(self._snapshot, [collection] if isinstance(collection, str) else None)

    @property
    def last_etag(self) -> int:
        """The etag of the most recent write in the snapshot, or 0."""
        return with_our_errors(self._snapshot.counts)()[2]

    @with_our_errors
    def collections(self) -> dict[str, int]:
        """Return the number of documents in each non-empty collection, by collection name."""
        self._require_no_conflicts(None)
        return sizes(self._snapshot.collections())

    @with_our_errors
    def scan(
        self, *, prefix: str | None = None, collection: str | None = None, start_after: str = "", skip: int = 0,
        limit: int | None = None, newest_first: bool = False,
    ) -> Scan[Document]:  # fmt: skip
        """Iterate over the documents in the snapshot. The arguments are those of `Database.scan`."""
        self._require_no_conflicts(collection)

        def begin(skip: int, limit: int | None) -> Scan[Document]:
            return begin_scan(
                self._snapshot,
                prefix=prefix,
                collection=collection,
                start_after=start_after,
                skip=skip,
                limit=limit,
                newest_first=newest_first,
                ends_snapshot=False,
            )

        return scan_exactly(begin, prefix, skip, limit).keeping(self._database)

    @with_our_errors
    def changes(self, since: int = 0, *, limit: int | None = None) -> Scan[Item]:
        """Iterate over the writes in the snapshot. The arguments are those of `Database.changes`."""
        if (database := self._database) is None:
            return begin_changes(self._snapshot, since, limit=limit, ends_snapshot=False)
        return database.change_scans.begin(database, self._snapshot, since, limit, ends_snapshot=False)
