"""Purges tombstones in the background, in small steps, once no reader needs them any more.

A tombstone records the deletion of a document. Replication, ETL, indexes and compactions read the item stream, and must
see every deletion. Each of them therefore *holds* the etag up to which it has read. Tombstones are purged up to the
lowest held etag, except for the newest item of the database. The same purge removes *departures*, the records of ids
that were deleted from one collection and reused in another.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from pynori_core.documents import Batch, CommandResult

from pynori import limits
from pynori.errors import OutcomeNotKnown, Unavailable
from pynori.runtime.reporting import log

ETAG_MAX = 2**63 - 1
_IDLE_ROUNDS_MAX = 11  # skipped in a row while no tombstone can go. A purge also drops receipts whose time is over.


class TombstoneCleaner:
    """Cleans one database. Belongs to its event loop."""

    __slots__ = ("_held", "_name", "_purged_at", "_read_last_etag", "_submit", "_task", "_until", "settle")

    def __init__(
        self,
        name: str,
        submit: Callable[[Batch], asyncio.Future[list[CommandResult]]],
        read_last_etag: Callable[[], int],
    ) -> None:
        self._name = name
        self._read_last_etag = read_last_etag
        self._purged_at: tuple[int, int] | None = None  # `_state` before the last purge, unless `settle` has limited it
        self._submit = submit
        self._held: dict[str, int] = {}
        self._until: dict[int, int] = {}  # Temporary holds: the etag, by the minute of loop time at which it ends.
        self._task: asyncio.Task[None] | None = None
        # Called before a purge. It returns the etag up to which no pending write has to find a tombstone.
        self.settle: Callable[[], Awaitable[int]] | None = None

    def hold(self, owner: str, etag: int) -> None:
        """Keep tombstones with a higher etag for `owner`, until it holds another etag or is released."""
        self._held[owner] = etag

    def hold_a_while(self, etag: int) -> None:
        """Keep tombstones with a higher etag for WATCH_TOMBSTONES_KEPT_MS, for a reader who may never come back."""
        loop = asyncio.get_running_loop()
        minute = int(loop.time() + limits.WATCH_TOMBSTONES_KEPT_MS / 1_000) // 60 + 1
        if minute not in self._until:
            loop.call_at(minute * 60, self._until.pop, minute)
        self._until[minute] = min(etag, self._until.get(minute, etag))

    def release(self, owner: str) -> None:
        """Keep no tombstones for `owner`."""
        self._held.pop(owner, None)

    @property
    def etag_max(self) -> int:
        """The etag up to which tombstones may be dropped."""
        return min((*self._held.values(), *self._until.values()), default=ETAG_MAX)

    async def purge(self) -> int:
        """Drop all tombstones that may go, in batches between which other writes pass; returns their number."""
        state = last_etag, _ = self._state()
        settled_etag = ETAG_MAX if self.settle is None else await self.settle()
        purged = await self._purge_up_to(settled_etag)
        self._purged_at = state if settled_etag >= last_etag and state == self._state() else None
        return purged

    def _state(self) -> tuple[int, int]:
        """Return what decides which tombstones may go."""
        last_etag = self._read_last_etag()
        return last_etag, min(last_etag, self.etag_max)

    async def wait_for_purge(self) -> None:
        """Return when no purge that began before the latest `hold` is on its way to the writer."""
        await self._purge_up_to(0)

    async def _purge_up_to(self, etag: int) -> int:
        total = 0
        while True:
            batch = Batch()
            batch.purge_tombstones(min(etag, self.etag_max), limits.TOMBSTONES_PER_PURGE)
            purged = (await self._submit(batch))[0].purged
            total += purged
            if purged < limits.TOMBSTONES_PER_PURGE:
                return total

    def start(self) -> None:
        """Purge every TOMBSTONE_PURGE_INTERVAL_MS."""
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"tombstones of {self._name}")

    async def stop(self) -> None:
        """Stop purging; returns when nothing is on its way to the writer."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})
            self._task = None

    async def _run(self) -> None:
        skipped_count = 0
        while True:
            await asyncio.sleep(limits.TOMBSTONE_PURGE_INTERVAL_MS / 1_000)
            try:
                if self._purged_at == self._state() and skipped_count < _IDLE_ROUNDS_MAX:
                    skipped_count += 1
                    continue
                skipped_count = 0
                purged = await self.purge()
            except (Unavailable, OutcomeNotKnown) as error:  # The writer is busy or hangs, and a purge can be repeated.
                log.info("tombstones", f"tombstones are kept until the next purge: {error}", db=self._name)
                continue
            except Exception as error:  # such as a full disk; the next round tries again
                log.error("tombstones", f"purging tombstones failed: {error}", db=self._name)
                continue
            if purged:
                log.info("tombstones", f"purged {purged} tombstones", db=self._name)
