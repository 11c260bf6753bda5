"""Slowly reads every page of every database, over and over, to find damage while good copies still exist elsewhere.

The first pass begins SCRUB_START_MS after the server's start, and the next ones every SCRUB_PERIOD_MS. A pass reads in
small steps at a limited rate. Damaged pages are reported in the log, the metrics and `/health` until they are found
intact again.

An ordinary read may also hit a damaged page. Its error names the page's number but not the database, so that page is
then verified in every open database.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass, field

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric

from pynori import limits
from pynori.errors import DAMAGE_LISTENERS, PynoriError
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.background import background_of
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase

PAGE_SIZE_BYTES = 8_192
PAGE = re.compile(r"\bpage (\d+)")
REPAIR = "Copy it from another member with pynori database repair, restore a backup, or run pynori salvage."


@dataclass(slots=True)
class ScrubState:
    """The findings of one database."""

    instance: str  # the id of the files
    pages_read: int = 0
    passes: int = 0
    damaged: list[tuple[int, int, str]] = field(default_factory=list)  # first page, number of pages, what is wrong

    @property
    def damaged_pages(self) -> int:
        return sum(count for _, count, _ in self.damaged)


class Scrubber(Service):
    """Scrubs the databases of one server."""

    def __init__(self, databases: Databases, clock: Clock, rate_bytes_per_second: int) -> None:
        self._databases = databases
        self._clock = clock
        self._step_ms = limits.SCRUB_STEP_PAGES * PAGE_SIZE_BYTES * 1_000 / max(rate_bytes_per_second, 1)
        self._is_on = rate_bytes_per_second > 0
        self._states: dict[str, ScrubState] = {}
        self._met: dict[int, str] = {}  # by page, the errors of reads that have yet to be verified
        self._has_met = asyncio.Event()

    async def run(self) -> None:
        loop = asyncio.get_running_loop()

        def listener(message: str) -> None:
            with contextlib.suppress(RuntimeError):  # the loop has been closed
                loop.call_soon_threadsafe(self._read_failed, message)

        DAMAGE_LISTENERS.append(listener)
        try:
            await asyncio.gather(self._verify_again_and_again(), *([self._make_passes()] if self._is_on else []))
        finally:
            DAMAGE_LISTENERS.remove(listener)

    def _read_failed(self, message: str) -> None:
        if (page := PAGE.search(message)) and len(self._met) < limits.SCRUB_FINDINGS_MAX:
            self._met[int(page[1])] = message
            self._has_met.set()

    async def _verify_again_and_again(self) -> None:
        while True:
            is_damaged = any(state.damaged for state in self._states.values())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.DAMAGE_RECHECK_MS / 1_000 if is_damaged else None):
                    await self._has_met.wait()
            self._has_met.clear()
            pages = list(self._met)
            for opened in self._databases.open_databases():
                with contextlib.suppress(PynoriError):  # it has been closed
                    await self._verify(opened, pages)
            self._met = {page: message for page, message in self._met.items() if page not in pages}
            await asyncio.sleep(limits.DISK_WATCH_MS / 1_000)  # Limit the rate, since reads may keep failing.

    async def _verify(self, opened: OpenDatabase, pages: list[int]) -> None:
        """Verify these pages of a database, or if `pages` is empty, those that are known to be damaged."""
        state = self._state_of(opened)
        known = {first: count for first, count, _ in state.damaged}
        new = [page for page in pages if not any(first <= page < first + count for first, count in known.items())]
        for page in new if pages else known:
            findings = (await asyncio.to_thread(opened.database.scrub, page, 1))[2]
            if not findings or findings[0][0] != page:
                state.damaged = [each for each in state.damaged if each[0] != page]
            elif page not in known:
                self._report(opened.name, state.damaged, *findings[0])

    def _state_of(self, opened: OpenDatabase) -> ScrubState:
        state = self._states.get(opened.name)
        if state is None or state.instance != opened.database.id:
            state = self._states[opened.name] = ScrubState(opened.database.id)
        return state

    async def _make_passes(self) -> None:
        await asyncio.sleep(limits.SCRUB_START_MS / 1_000)
        while True:
            start_ms = self._clock.monotonic_ms()
            await self.scrub_all()
            rest_ms = limits.SCRUB_PERIOD_MS - (self._clock.monotonic_ms() - start_ms)
            await asyncio.sleep(max(rest_ms, limits.SCRUB_START_MS) / 1_000)

    async def scrub_all(self) -> None:
        """Make one pass over every database of this node; one that is unloaded is loaded meanwhile."""
        for name in [*(each.name for each in self._databases.open_databases()), *self._databases.unloaded]:
            try:
                async with self._databases.loading.borrowed(name) as opened:
                    await self.scrub(opened)
            except PynoriError as error:
                log.warn("scrub", f"the scrub skips {name}: {error}", db=name)

    async def scrub(self, opened: OpenDatabase) -> None:
        """Make one pass over one database. It ends early when the database closes."""
        state = self._state_of(opened)
        found: list[tuple[int, int, str]] = []
        page = 0
        while True:
            try:
                page, pages, findings = await asyncio.to_thread(opened.database.scrub, page, limits.SCRUB_STEP_PAGES)
            except PynoriError as error:
                log.warn("scrub", f"the scrub of {opened.name} stopped: {error}", db=opened.name)
                return
            state.pages_read += pages
            for first, count, why in findings:
                self._report(opened.name, found, first, count, why)
            if found:
                state.damaged = list(found)
            if page == 0:
                break
            owed_ms = background_of(opened.database.id).charge(pages * PAGE_SIZE_BYTES)
            await asyncio.sleep(max(self._step_ms, owed_ms) / 1_000)
        state.damaged = found
        state.passes += 1
        self._has_met.set()

    def _report(self, name: str, found: list[tuple[int, int, str]], first: int, count: int, why: str) -> None:
        """Add a finding. One that goes on where the last one ends becomes part of it, and is not logged again."""
        if found and found[-1][0] + found[-1][1] == first:
            found[-1] = (found[-1][0], found[-1][1] + count, found[-1][2])
            return
        if len(found) < limits.SCRUB_FINDINGS_MAX:
            found.append((first, count, why))
            log.error("scrub", f"{name}: {why}", db=name, page=first, pages=count)

    # ------------------------------------------------------------ for health and metrics

    def is_damaged(self, key: str) -> bool:
        """Return whether the database of this lower-case name is known to have damaged pages."""
        return any(to_lower(name) == key and state.damaged for name, state in self._known())

    def problems(self) -> list[Problem]:
        """One for each database that has damaged pages."""
        found = [
            Problem(
                "damaged-pages", f"{state.damaged_pages} damaged pages, the first: {state.damaged[0][2]}", REPAIR
            ).of(name)
            for name, state in self._known()
            if state.damaged
        ]
        if self._met and not found:
            return [Problem("damaged-pages", f"a read found a damaged page: {next(iter(self._met.values()))}")]
        return found

    def families(self) -> Iterator[Metric]:
        read = CounterMetricFamily("pynori_scrubbed_pages", "Pages that the scrubber has read.", labels=["database"])
        passes = CounterMetricFamily("pynori_scrub_passes", "Completed passes of the scrubber.", labels=["database"])
        damaged = GaugeMetricFamily(
            "pynori_damaged_pages", "Damaged pages that the scrubber or a read has found.", labels=["database"]
        )
        for name, state in self._known():
            read.add_metric([name], state.pages_read)
            passes.add_metric([name], state.passes)
            damaged.add_metric([name], state.damaged_pages)
        yield from (read, passes, damaged)

    def _known(self) -> list[tuple[str, ScrubState]]:
        """Return the findings by database name, after dropping those of databases that this node no longer has."""
        databases = self._databases
        for opened in databases.open_databases():
            self._state_of(opened)
        for name in list(self._states):
            if databases.look_up(to_lower(name)) == (None, None) and to_lower(name) not in databases.unloaded:
                del self._states[name]
        return sorted(self._states.items())
