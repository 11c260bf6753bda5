"""Runs one round of the time series policies over a database: it updates rollups, and deletes expired entries.

A round has two passes. The first follows the item stream, and recomputes the rollups of segments that have changed
since the last round. The second visits every series, rolls up the intervals (*frames*) that have ended by now, and
applies retention. Each step reads its own snapshot in a thread. `rollups.py` computes what to write, and explains
*levels*.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Final, TypeVar

from pynori_core.documents import DocumentSnapshot

from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.documents.series.commands import ROLLUP_SEPARATOR, SeriesChange
from pynori.documents.series.configuration import Configuration
from pynori.documents.series.reads import Series, metadata_of
from pynori.documents.series.rollups import Levels
from pynori.documents.series.rows import RowName
from pynori.documents.series.times import TIME_MAX
from pynori.documents.stream.follower import StoredFollower
from pynori.documents.stream.readers import reach
from pynori.errors import DocumentConflict, DocumentDoesNotExist, with_our_errors
from pynori.limits import SERIES_POLICY_DOCUMENTS_AT_ONCE, SERIES_POLICY_ROWS_STEP
from pynori.text.filters import lower

Result = TypeVar("Result")
Changed = dict[str, list[RowName]]  # segments, by the lower-case name of their raw series

POSITION: Final = "rollups"  # the etag up to which changed segments are rolled up


def segment_follower(database: Database, sees_deletions: bool = True) -> StoredFollower:
    return StoredFollower(database, POSITION, sees_deletions=sees_deletions, in_thread=True)


class PolicyRound:
    """One round of the policies. Belongs to the database's event loop.

    `now` is the time by which frames count as ended and entries as expired.
    """

    def __init__(
        self, database: Database, configuration: Configuration, now: int, follower: StoredFollower | None = None
    ) -> None:
        """Pass a lasting `follower` to keep the tombstones of segments from one round to the next."""
        self._follower = follower or segment_follower(database, sees_deletions=False)
        self._database = database
        self._configuration = configuration
        self._now = now
        self._began_at = self._follower.etag
        self._reading = asyncio.Lock()  # A round uses one thread at a time. Only its writes are concurrent.

    async def run(self) -> None:
        """Run both passes. Raises: PynoriError."""
        async for changed in self._follower.backlog(self._changed):
            await self._each(changed)
            await self._follower.acknowledge()
        after = ""
        while ids := await self._read(partial(_owners, after)):
            await self._each({id: {} for id in ids})
            after = ids[-1]

    def _changed(self, snapshot: DocumentSnapshot, etag: int) -> tuple[dict[str, Changed], int]:
        """The next changed segments by the id of their document, and the etag up to which they go."""
        items = snapshot.extensions_since(Kind.SEGMENT, etag, SERIES_POLICY_ROWS_STEP, bodies=False)
        changed: dict[str, Changed] = {}
        for item in items:
            if self._configuration.policies_of(item.collection).policies:
                row = RowName.of(item.name)
                changed.setdefault(item.id, {}).setdefault(row.series.partition(ROLLUP_SEPARATOR)[0], []).append(row)
        return changed, reach(snapshot, items, SERIES_POLICY_ROWS_STEP)

    async def _each(self, documents: dict[str, Changed]) -> None:
        """Visit documents side by side, so that their writes share commits."""
        waiting = iter(documents.items())

        async def work() -> None:
            for id, changed in waiting:
                try:
                    await self._visit(id, changed)
                except DocumentDoesNotExist, DocumentConflict:
                    continue

        workers = [work() for _ in range(min(len(documents), SERIES_POLICY_DOCUMENTS_AT_ONCE))]
        for outcome in await asyncio.gather(*workers, return_exceptions=True):
            if outcome is not None:
                raise outcome

    async def _visit(self, id: str, changed: Changed) -> None:
        """Roll up a document's `changed` segments. If there are none, roll up what is due and apply retention."""
        metadata = await self._read(partial(metadata_of, id=id))
        policies = self._configuration.policies_of(metadata.get("@collection") or "@empty")
        if not policies.has_work:
            return
        names = (series_name.partition(ROLLUP_SEPARATOR)[0] for series_name in metadata.get("@timeseries") or ())
        for lowered, name in {lower(series_name): series_name for series_name in names}.items():

            def levels(snapshot: DocumentSnapshot, name: str = name) -> Levels:
                return Levels(Series(snapshot, id, name), policies.chain, self._now)

            if changed:
                for level, low, high in await self._read(partial(_ranges, levels, changed.get(lowered, []))):
                    await self._roll(levels, level, low, high)
                continue
            for level in range(len(policies.chain)):
                # Find what expires, roll it up, and only then delete it, so that the next level has seen every entry.
                expiry, ranges = await self._read(partial(self._due, levels, level))
                for low, high in ranges:
                    await self._roll(levels, level + 1, low, high)
                await self._write(expiry)

    def _due(
        self, levels_in: Callable[[DocumentSnapshot], Levels], level: int, snapshot: DocumentSnapshot
    ) -> tuple[SeriesChange | None, list[tuple[int, int]]]:
        """The deletion of what has expired in a level, and the ranges that the next one has to roll up."""
        levels = levels_in(snapshot)
        series = levels.series(level)
        expired = levels.expired(level, levels.raw.appended_at() > self._began_at)
        expiry = None
        if expired is not None:
            last = max(expired[1], series.expired_until() - 1)
            expiry = SeriesChange(series.id, series.name).delete(*expired).note_expiry(last)
        if level + 1 == len(levels.chain):
            return expiry, []
        return expiry, [(levels.written_until(level + 1), TIME_MAX), *filter(None, [expired])]

    async def _roll(self, levels: Callable[[DocumentSnapshot], Levels], level: int, low: int | None, high: int) -> None:
        """Bring a range of one level up to date, a step at a time."""

        def step(low: int, snapshot: DocumentSnapshot) -> tuple[SeriesChange | None, int | None]:
            return levels(snapshot).roll(level, low, high)

        while low is not None:
            change, low = await self._read(partial(step, low))
            await self._write(change)

    async def _read(self, read: Callable[[DocumentSnapshot], Result]) -> Result:
        async with self._reading:
            with closing(self._database.snapshot()) as snapshot:
                return await asyncio.to_thread(with_our_errors(read), snapshot)

    async def _write(self, change: SeriesChange | None) -> None:
        if change is not None:
            await self._database.extend(change.command())


def _owners(after: str, snapshot: DocumentSnapshot) -> list[str]:
    return snapshot.extension_owners(Kind.SEGMENT, after, SERIES_POLICY_ROWS_STEP)


def _ranges(
    levels_in: Callable[[DocumentSnapshot], Levels], rows: list[RowName], snapshot: DocumentSnapshot
) -> list[tuple[int, int, int]]:
    """Return the (level, low, high) ranges to roll up for changed segments, with adjacent ranges merged."""
    if not rows:
        return []
    levels = levels_in(snapshot)
    changed: list[tuple[int, int]] = []
    ranges: list[tuple[int, int, int]] = []
    for level in range(1, len(levels.chain)):
        source = levels.series(level - 1)
        changed += [(row.start, source.reach(row)) for row in rows if row.series == lower(source.name)]
        # A rollup must have no gaps, so also cover everything after its end. For a new policy, that is all old entries.
        for low, high in sorted([*changed, (levels.written_until(level), TIME_MAX)]):
            if ranges:
                last_level, last_low, last_high = ranges[-1]
                if last_level == level and low <= last_high + 1:
                    ranges[-1] = level, last_low, max(high, last_high)
                    continue
            ranges.append((level, low, high))
    return ranges
