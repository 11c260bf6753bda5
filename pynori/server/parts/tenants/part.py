"""Applies the resource limits of one open database, and reports their use as problems and metrics.

Most limits are enforced elsewhere, and `DatabaseLimits` only passes their values on: those for connections and requests
to the database's `Gate`, those for memory to queries and script workers, and the bandwidth and priority to background
work. The size is measured here, periodically. At the size limit, the database refuses new documents. A limit of 0 means
no limit.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from pynori_core.base import EngineError

from pynori.cluster.model.records import Record, group_id
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.documents.database import Database
from pynori.documents.patch import patch_realm
from pynori.indexes.indexes import Indexes
from pynori.letters import to_lower
from pynori.limits import LIMIT_HINT_MS, LIMIT_SIZE_WARN_PERCENT, LIMIT_WATCH_MS, MIB
from pynori.parts.part import Part
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.scheduling.background import BY_DATABASE_ID, Background
from pynori.runtime.scheduling.gates import Gate, Gates
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock
from pynori.server.parts.tenants.settings import Limit, Limits, default_limits, limits_of
from pynori.server.parts.tenants.size import ValuesSize, used_bytes


@dataclass(slots=True)
class Tenants:
    """The default limits, and the gates that admit connections and requests, for all databases of one node."""

    defaults: Limits = field(default_factory=lambda: default_limits(Settings()))
    gates: Gates = field(default_factory=Gates)


class DatabaseLimits(Part):
    """The limits of one open database. Nothing is measured while it has none."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, indexes: Indexes, tenants: Tenants, clock: Clock
    ) -> None:
        self.name = database.name
        self.limits = limits_of(record["Settings"], tenants.defaults)
        self._database = database
        self._indexes = indexes
        self._values = ValuesSize(state, group_id(record))
        self._tenants = tenants
        self._clock = clock
        self._background = Background(clock.monotonic_ms)
        self._tasks = Tasks()
        self._is_watching = False
        self._size_bytes = 0  # as last measured
        self._refusals = self.refusals()  # as of the last look
        self._refused_ms: dict[Limit, float] = {}  # when each limit last refused something

    def follow(self, record: Record) -> None:
        self.limits = limits_of(record["Settings"], self._tenants.defaults)
        self._tenants.gates.follow(plain_name(self.name), self.limits[Limit.CONNECTIONS], self.limits[Limit.REQUESTS])
        self._database.query_memory.size_bytes_max = self.limits[Limit.QUERY_MEMORY] * MIB
        self._limit_scripts(self.limits[Limit.SCRIPT_MEMORY] * MIB)
        self._background.bytes_per_s = self.limits[Limit.BACKGROUND] * MIB
        self._background.priority = self.limits[Limit.PRIORITY]
        BY_DATABASE_ID[self._database.id] = self._background
        self._judge_size()
        if any(self.limits.values()) and not self._is_watching:
            self._is_watching = True
            self._tasks.start(f"limits of {self.name}", self._watch())

    async def close(self) -> None:
        if BY_DATABASE_ID.get(self._database.id) is self._background:
            del BY_DATABASE_ID[self._database.id]
        await self._tasks.cancel()
        self._limit_scripts(0)

    async def look(self) -> None:
        """Measure the size, and note what has been refused since the last look."""
        if limit_bytes := self.limits[Limit.SIZE] * MIB:
            with contextlib.suppress(EngineError, OSError):  # the last size holds; a broken database reports itself
                self._values.step()
                file_bytes = await asyncio.to_thread(used_bytes, self._database, self._indexes.all(), limit_bytes)
                self._size_bytes = file_bytes + self._values.size_bytes
            self._judge_size()
        before = self._refusals
        self._refusals = self.refusals()
        for limit, count in self._refusals.items():
            if count > before[limit]:
                if not self._has_refused(limit):
                    log.warn("limits", f"database {self.name}: {self._refusal_text(limit)}", db=self.name)
                self._refused_ms[limit] = self._clock.monotonic_ms()

    def problems(self) -> list[Problem]:
        """Return a problem if the database is full, and a hint for each limit that was hit lately or is close."""
        hints = {
            hit_limit: self._refusal_text(hit_limit)
            for hit_limit in self._refused_ms
            if self.limits[hit_limit] and self._has_refused(hit_limit)
        }
        if (megabytes := self.limits[Limit.SIZE]) and not self._database.admission.size_refused:
            percent = 100 * self._size_bytes // (megabytes * MIB)
            if percent >= LIMIT_SIZE_WARN_PERCENT:
                hints[Limit.SIZE] = f"it uses {percent} % of {Limit.SIZE} ({megabytes})"
        problems = [Problem(f"limit/{limit}", text, severity=Severity.HINT) for limit, text in hints.items()]
        return [Problem("quota", reason), *problems] if (reason := self._database.admission.size_refused) else problems

    def use(self) -> dict[Limit, float]:
        """Return the current use of each measured resource, in the unit of its limit."""
        gate = self._gate()
        gate.tidy()
        return {
            Limit.CONNECTIONS: len(gate.connections),
            Limit.REQUESTS: len(gate.busy),
            Limit.QUERY_MEMORY: self._database.query_memory.held_bytes / MIB,
            Limit.SIZE: self._size_bytes / MIB,
        }

    def refusals(self) -> dict[Limit, int]:
        """Return how many requests or connections each limit has refused so far."""
        at_gate = self._gate().refusals
        return {
            Limit.CONNECTIONS: at_gate[Limit.CONNECTIONS],
            Limit.REQUESTS: at_gate[Limit.REQUESTS],
            Limit.QUERY_MEMORY: self._database.query_memory.refusals,
        }

    async def _watch(self) -> None:
        while any(self.limits.values()):
            await self.look()
            await asyncio.sleep(LIMIT_WATCH_MS / 1_000)
        self._is_watching = False

    def _gate(self) -> Gate:
        return self._tenants.gates.by_name.get(to_lower(plain_name(self.name))) or Gate(self.name)

    def _limit_scripts(self, size_bytes: int) -> None:
        for realm in (self._database.id, patch_realm(self._database.id)):
            self._database.scripts.workers.limit_memory(realm, size_bytes)

    def _judge_size(self) -> None:
        """Start or stop refusing documents, depending on whether the last measured size has reached the limit."""
        megabytes = self.limits[Limit.SIZE]
        reason = None
        if 0 < megabytes * MIB <= self._size_bytes:
            reason = (
                f"the database '{self.name}' uses {format_size(self._size_bytes)} and has reached {Limit.SIZE} "
                f"({megabytes}). Reads and deletions continue. Delete documents or indexes, or ask an operator to "
                "raise the limit."
            )
        if reason and not self._database.admission.size_refused:
            log.warn("limits", reason, db=self.name)
        elif self._database.admission.size_refused and not reason:
            log.info("limits", f"database {self.name} accepts documents again", db=self.name)
        self._database.admission.size_refused = reason

    def _has_refused(self, limit: Limit) -> bool:
        """Return whether a limit has refused something within the last LIMIT_HINT_MS."""
        return limit in self._refused_ms and self._clock.monotonic_ms() - self._refused_ms[limit] < LIMIT_HINT_MS

    def _refusal_text(self, limit: Limit) -> str:
        return f"{limit} ({self.limits[limit]}) has refused requests"


def limit_families(parts: Iterable[DatabaseLimits]) -> Iterator[Metric]:
    """The metrics of the limits that are set."""
    labels = ["database", "limit"]
    values = GaugeMetricFamily("pynori_limit", "The value of a database's limit.", labels=labels)
    uses = GaugeMetricFamily("pynori_limit_used", "How much of it is in use, in the limit's unit.", labels=labels)
    refusals = CounterMetricFamily("pynori_limit_refusals", "Requests that the limit has refused.", labels=labels)
    for part in parts:
        for family, numbers in ((values, part.limits), (uses, part.use()), (refusals, part.refusals())):
            for limit, number in numbers.items():
                if part.limits[limit]:
                    family.add_metric([part.name, limit.value], number)
    yield from (values, uses, refusals)
