"""Follows the item stream of a database while somebody watches its documents.

The writer knows nothing of watchers. After a commit, this reads the heads of the new items on the event loop. The
stream holds live rows only: of several versions that were written between two reads, watchers hear of the last one.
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
    """A kind of extensions that clients can watch: its message, and its four subjects."""

    message: str  # the `Type` of its messages
    describe: Callable[[StreamItem], dict[str, Any] | None]  # the fields of this kind, with `Name`; None: no message
    everything: str
    by_name: str
    by_document: str
    by_document_and_name: str


def counter_change(item: StreamItem) -> dict[str, Any]:
    """A deletion keeps only the lower-cased name."""
    if item.deleted:
        return {"Type": "Delete", "Name": item.name.decode("utf-8", "replace"), "Value": 0}
    counter = Counter.of(item)
    return {"Type": "Put" if counter.is_new else "Increment", "Name": counter.name, "Value": counter.value}


def series_change(item: StreamItem) -> dict[str, Any] | None:
    """Such a row is deleted only with its document."""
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
    """Reports what is committed from now on, until `stop`. Raises: DatabaseClosed."""

    def __init__(self, database: Database, report: Callable[[Changes], None], fail: Callable[[str], None]) -> None:
        """fail: gets the reason when items cannot be read."""
        self.reads_items = False  # False: a report is empty, and says only that something has changed
        self.reads_extensions = False  # also counters and time series
        self.collections: Collection[str] = ()  # that are watched as such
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
        """Read again what this has passed after an etag, at most the last CHANGES_ITEMS_STEP. Raises: PynoriError."""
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
        """The next heads. Extensions that clients can watch come with their bodies."""
        if not self.reads_items:
            return [], snapshot.counts()[2]
        items, last_etag = heads(snapshot, etag, limits.CHANGES_ITEMS_STEP, self.reads_extensions)
        for index, head in enumerate(items):
            if head.kind in WATCHED_KINDS:
                items[index] = snapshot.extensions_since(Kind[head.kind], head.etag - 1, 1)[0]
        return with_departures(snapshot, etag, (items, last_etag), self.collections, limits.CHANGES_ITEMS_STEP)
