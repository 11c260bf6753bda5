"""Finds the changes of documents, counters and time series that `feed.py` reports to watching clients.

The writer knows nothing of watchers. Instead, `DocumentChanges` follows the database's item stream while somebody is
watching. After a commit, it reads the *heads* of the new items, which are the items without their bodies, on the event
loop. The stream holds only live rows, so if a document is written several times between two reads, watchers hear only
of the last version.

A `Departure` records that an id has left a collection, for example because it was used again in another one. A client
that watches the first collection is told of it as a deletion.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori import limits
from pynori.documents.counters import Counter
from pynori.documents.database import Database, StreamItem
from pynori.documents.kinds import Kind
from pynori.documents.series.commands import APPEND, DELETE
from pynori.documents.series.rows import Header, RowName
from pynori.documents.series.times import Range
from pynori.documents.stream.follower import Follower
from pynori.documents.stream.readers import Departure, heads, with_departures
from pynori.errors import PynoriError, with_our_errors

Changes = list[StreamItem | Departure]


@dataclass(frozen=True, slots=True)
class WatchedKind:
    """Describes how clients watch one kind of extension, either counters or time series.

    The last four fields are the subjects under which a client can watch all of them, those with a given name, those of
    one document, or a single one of one document.
    """

    message: str  # the `Type` of its messages
    # Returns the message's fields that are specific to this kind, including `Name`, or None to send no message.
    describe: Callable[[StreamItem], dict[str, Any] | None]
    everything: str
    by_name: str
    by_document: str
    by_document_and_name: str


def counter_change(item: StreamItem) -> dict[str, Any]:
    """Return the fields of the message about a counter. For a deleted one, only the lower-cased name is known."""
    if item.deleted:
        return {"Type": "Delete", "Name": item.name.decode("utf-8", "replace"), "Value": 0}
    counter = Counter.of(item)
    return {"Type": "Put" if counter.is_new else "Increment", "Name": counter.name, "Value": counter.value}


def series_change(item: StreamItem) -> dict[str, Any] | None:
    """Return the fields of the message about a row of a time series, or None if the row is not reported.

    Only appends and deleted ranges are reported. The row itself is deleted only together with its document.
    """
    kind = {APPEND: "Put", DELETE: "Delete"}.get(RowName.of(item.name).start)
    if item.deleted or kind is None:
        return None
    header = Header.of(item.body)
    return {"Type": kind, "Name": header.series, **Range.between(header.first, header.last).ends()}


# By the kind of a StreamItem.
WATCHED_KINDS = {
    "COUNTER": WatchedKind(
        "CounterChange", counter_change, "counters", "counter", "document-counters", "document-counter"
    ),
    "SERIES": WatchedKind(
        "TimeSeriesChange",
        series_change,
        "all-timeseries",
        "timeseries",
        "all-document-timeseries",
        "document-timeseries",
    ),
}


class DocumentChanges:
    """Calls `report` with the changes that are committed from now on, until `stop` is called.

    The constructor raises DatabaseClosed if the database is closed.
    """

    def __init__(self, database: Database, report: Callable[[Changes], None], fail: Callable[[str], None]) -> None:
        """Start following the item stream. When items cannot be read, `fail` is called with the reason."""
        self.reads_items = False  # If False, each report is an empty list, which says only that something has changed.
        self.reads_extensions = False  # Whether counters and time series are reported too.
        self.collections: Collection[str] = ()  # The collections that clients watch. Their departures are reported.
        self._database = database
        self._follower = Follower(database, "changes", database.last_etag)
        self._running = asyncio.create_task(self._run(report, fail), name=f"changes of {database.name}")

    def stop(self) -> None:
        self._running.cancel()
        self._follower.close()

    @property
    def etag(self) -> int:
        """The etag up to which it has reported."""
        return self._follower.etag

    def read_after(self, etag: int) -> tuple[Changes, int]:
        """Read the next changes after any etag, and return them with the etag reached. Raises: PynoriError."""
        with closing(self._database.snapshot()) as snapshot:
            return with_our_errors(self._read)(snapshot, etag)

    def reported_after(self, etag: int) -> Changes:
        """Read again the changes after `etag` that have already been reported.

        At most the last CHANGES_ITEMS_STEP etags are read. Raises PynoriError if the items cannot be read.
        """
        passed_etag = self._follower.etag
        if etag >= passed_etag:
            return []
        changes, _ = self.read_after(max(etag, passed_etag - limits.CHANGES_ITEMS_STEP))
        return [change for change in changes if change.etag <= passed_etag]

    async def _run(self, report: Callable[[Changes], None], fail: Callable[[str], None]) -> None:
        while True:
            try:
                changes = await self._follower.next_batch(self._read)
            except PynoriError as error:
                fail(str(error))
                await asyncio.sleep(limits.TASK_RETRY_MS_MIN / 1_000)
            else:
                await self._follower.acknowledge()
                report(changes)

    def _read(self, snapshot: DocumentSnapshot, etag: int) -> tuple[Changes, int]:
        """Return the next changes after `etag`, and the etag reached. Only counters and time series have bodies."""
        if not self.reads_items:
            _, _, last_etag = snapshot.counts()
            return [], last_etag
        items, last_etag = heads(snapshot, etag, limits.CHANGES_ITEMS_STEP, self.reads_extensions)
        for index, head in enumerate(items):
            if head.kind in WATCHED_KINDS:
                items[index] = snapshot.extensions_since(Kind[head.kind], head.etag - 1, 1)[0]
        return with_departures(snapshot, etag, (items, last_etag), self.collections, limits.CHANGES_ITEMS_STEP)
