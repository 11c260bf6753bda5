"""The number of deleted ranges of time series, for the statistics. It takes a scan, so the result is cached."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Final

from pynori_core.documents import DocumentSnapshot

from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.documents.series.rows import LAST_DELETION, RowName
from pynori.errors import with_our_errors
from pynori.runtime.time.clock import Clock

ROWS_STEP: Final = 1_024  # read at once
RESCAN_INTERVAL_MS: Final = 60_000  # The least time between scans, once there are more than ROWS_STEP rows.


class DeletedRanges:
    """The ranges that a database keeps: the last one of each time series, for each node that has deleted."""

    def __init__(self, database: Database, clock: Clock) -> None:
        self._database = database
        self._clock = clock
        self._lock = asyncio.Lock()
        self._count = 0
        self._scanned_state: tuple[int, int, int] | None = None  # the counts and the last etag of the rows
        self._rescan_at_ms = float("-inf")

    async def count(self) -> int:
        """Return their number. With many rows, it may be RESCAN_INTERVAL_MS old."""
        async with self._lock:
            await asyncio.to_thread(self._refresh)
            return self._count

    @with_our_errors
    def _refresh(self) -> None:
        with closing(self._database.snapshot()) as snapshot:
            state = snapshot.extension_counts(Kind.SERIES)
            row_count, deletion_count, _ = state
            is_large = row_count + deletion_count > ROWS_STEP
            now_ms = self._clock.monotonic_ms()
            if state == self._scanned_state or (is_large and now_ms < self._rescan_at_ms):
                return
            self._rescan_at_ms = now_ms + RESCAN_INTERVAL_MS
            self._count = _scan(snapshot)
            self._scanned_state = state


def _scan(snapshot: DocumentSnapshot) -> int:
    count = 0
    etag = 0
    while rows := snapshot.extensions_since(Kind.SERIES, etag, ROWS_STEP, bodies=False):
        count += sum(not row.deleted and RowName.of(row.name).start == LAST_DELETION for row in rows)
        etag = rows[-1].etag
    return count
