"""Reads every page of every database again and again, slowly, to find damage while there are good copies elsewhere.

The first pass begins SCRUB_START_MS after the server's start, the next ones every SCRUB_PERIOD_MS. A pass reads small
steps at a bounded rate. The log, the metrics and `/health` tell of damaged pages until a later pass finds none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric

from pynori import limits
from pynori.errors import PynoriError
from pynori.runtime import log
from pynori.runtime.clock import Clock
from pynori.runtime.problems import Problem
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase

PAGE_SIZE_BYTES = 8_192


@dataclass(slots=True)
class ScrubState:
    """The findings of one database."""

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

    async def run(self) -> None:
        """Make pass after pass, until cancelled."""
        if not self._is_on:
            return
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
                log.warn("scrub", f"the pass leaves out {name}: {error}", database=name)

    async def scrub(self, opened: OpenDatabase) -> None:
        """Make one pass over one database. It ends early when the database closes."""
        state = self._states.setdefault(opened.name, ScrubState())
        found: list[tuple[int, int, str]] = []
        page = 0
        while True:
            try:
                page, pages, findings = await asyncio.to_thread(opened.database.scrub, page, limits.SCRUB_STEP_PAGES)
            except PynoriError as error:
                log.warn("scrub", f"the pass over {opened.name} ended: {error}", database=opened.name)
                return
            state.pages_read += pages
            for first, count, why in findings:
                self._report(opened.name, found, first, count, why)
            if found:
                state.damaged = list(found)
            if page == 0:
                break
            await asyncio.sleep(self._step_ms / 1_000)
        state.damaged = found
        state.passes += 1

    def _report(self, name: str, found: list[tuple[int, int, str]], first: int, count: int, why: str) -> None:
        """Add a finding. One that goes on where the last one ends becomes part of it, and is not logged again."""
        if found and found[-1][0] + found[-1][1] == first:
            found[-1] = (found[-1][0], found[-1][1] + count, found[-1][2])
            return
        if len(found) < limits.SCRUB_FINDINGS_MAX:
            found.append((first, count, why))
            log.error("scrub", f"{name}: {why}", database=name, page=first, pages=count)

    # ------------------------------------------------------------ for health and metrics

    def problems(self) -> list[Problem]:
        """One for each database that has damaged pages."""
        return [
            Problem("damaged-pages", f"{state.damaged_pages} damaged pages, the first: {state.damaged[0][2]}").of(name)
            for name, state in self._known()
            if state.damaged
        ]

    def families(self) -> Iterator[Metric]:
        read = CounterMetricFamily("pynori_scrubbed_pages", "Pages that the scrubber has read.", labels=["database"])
        passes = CounterMetricFamily("pynori_scrub_passes", "Whole passes of the scrubber.", labels=["database"])
        damaged = GaugeMetricFamily(
            "pynori_damaged_pages", "Damaged pages that the last pass of the scrubber found.", labels=["database"]
        )
        for name, state in self._known():
            read.add_metric([name], state.pages_read)
            passes.add_metric([name], state.passes)
            damaged.add_metric([name], state.damaged_pages)
        yield from (read, passes, damaged)

    def _known(self) -> list[tuple[str, ScrubState]]:
        """States of databases that are still there."""
        names = set(self._databases.names())
        for name in self._states.keys() - names:
            del self._states[name]
        return sorted(self._states.items())
