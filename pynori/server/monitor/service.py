"""The monitor of a node: it polls the problems of all services, and keeps the alerts and the key figures.

`Monitor` owns the other objects of this package, and `watch` updates them every MONITOR_LOOK_MS. The reports in
`reports.py` read everything through it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from prometheus_client.core import GaugeMetricFamily, Metric
from pynori_core.documents import format_database_id
from pynori_core.writer import take_huge_documents

from pynori import limits
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.config.options import Option
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.reporting.metrics import Metrics
from pynori.runtime.reporting.problems import ALL_DATABASES, Problem, Severity
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock
from pynori.security.keys import Key
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.monitor.alerts import Alerts, without_effects
from pynori.server.monitor.history import History
from pynori.server.monitor.lag import LagWatch
from pynori.server.monitor.machine import MachineWatch
from pynori.server.monitor.peer_history import PeerHistory
from pynori.server.monitor.queries import SlowQueries
from pynori.server.monitor.traffic import Traffic
from pynori.server.process import crashes

if TYPE_CHECKING:
    from pynori.server.keyvalue.service import KvService

_HUGE_ADVICE = "Each change rewrites and replicates the whole document. Split it, or move data into attachments."


class Monitor(Service):
    def __init__(
        self,
        settings: Settings,
        state: ClusterState,
        databases: Databases,
        metrics: Metrics,
        clock: Clock,
        folder: Path | None,
        key: Key | None,
        problems: Callable[[], list[Problem]],
        space: Callable[[], tuple[int, int]],
        kv: KvService | None,
    ) -> None:
        """Create the monitor and its parts.

        `key` encrypts the file of alerts. `problems` returns the problems of all services, and `space` the free and
        total bytes of the disk.
        """
        self.settings = settings
        self.state = state
        self.databases = databases
        self.metrics = metrics
        self.clock = clock
        self.space = space
        self.kv = kv
        self.origins: Mapping[str, str] = {}  # of the settings, as in `Loaded`
        self.alerts = Alerts(folder, key, clock, self.group_id)
        self.lag = LagWatch(databases, clock, settings.lag_alert_seconds)
        self.machine = MachineWatch(folder)
        self.history = History(metrics, self.lag, self.alerts, lambda: space()[0], clock)
        self.peer_history = PeerHistory(clock)
        self.slow_queries = SlowQueries(settings.slow_query_ms, clock, self.alerts.note, self._hand_over)
        self.traffic = Traffic(clock)
        # When Prometheus and load balancers have asked lately.
        self.scrapes = deque[float](maxlen=limits.MONITOR_VISITS_KEPT)
        self.probes = deque[float](maxlen=limits.MONITOR_VISITS_KEPT)
        self.problems_of_node = problems
        self._folder = folder
        self._tasks = Tasks()
        self._saving: asyncio.Task[None] | None = None
        self._loop = asyncio.get_running_loop()
        databases.listen_to_admissions(lambda opened: self.slow_queries.follow(opened, self.group_id(opened.name)))

    def group_id(self, database: str) -> str:
        """Return the id of the database with this name, or "" if there is none. All shards of a database share it."""
        records = self.state.records
        if (shard_map := self.state.sharded.maps.get(to_lower(database))) is not None:
            return shard_map.id
        return records.group_id(database) if records.has(database) else ""

    def origin(self, option: Option) -> str:
        """Where the value of a setting comes from."""
        is_default = getattr(self.settings, option.field) == option.default
        return self.origins.get(option.field) or ("default" if is_default else "the program")

    async def open(self) -> None:
        self.alerts.load(self.settings.lag_alert_seconds * 1_000 + limits.MONITOR_LOOK_MS)
        self.traffic.adjust()
        if self._folder is not None and (crash := crashes.unreported_crash(self._folder)) is not None:
            self.alerts.note(crash)
            await self.save()
            crashes.mark_reported(self._folder)

    async def watch(self) -> None:
        """Look every MONITOR_LOOK_MS, until cancelled. Whoever owns the process starts it."""
        while True:
            await asyncio.sleep(limits.MONITOR_LOOK_MS / 1_000)
            try:
                self.machine.look()
                self.look()
                self.history.sample()
                self.traffic.adjust()
                self.slow_queries.keep(self.group_id)
                await self.save()
            except Exception as error:  # a fault in one look must not leave the node without alerts
                log.error("alerts", f"the monitor has failed, and looks again: {error}", error=error)

    def look(self, problems: list[Problem] | None = None) -> None:
        """Bring the alerts up to date."""
        for database_id, id, size_bytes in take_huge_documents():
            text = f"a document of {format_size(size_bytes)} was stored: {id}"
            for opened in self.databases.open_databases():
                if opened.database.id == format_database_id(database_id):
                    self.alerts.note(
                        Problem("huge-documents", text, _HUGE_ADVICE, severity=Severity.HINT).of(opened.name)
                    )
        down = (tag for tag, sight in self.state.gossip.sights().items() if sight.state is not Liveness.ALIVE)
        causes = without_effects(self.problems_of_node() if problems is None else problems, down)
        self.alerts.follow(causes, self.databases.unloaded.__contains__)

    async def save(self) -> None:
        """Write the alerts, and wait a little for that. A disk that hangs must not hold back the alerts about it."""
        if self._saving is None or self._saving.done():
            self._saving = self._tasks.start("saving alerts", self.alerts.save())
        await asyncio.wait([self._saving], timeout=limits.ALERT_SAVE_WAIT_MS / 1_000)

    async def stop(self) -> None:
        await self._tasks.finish()
        await self.alerts.save()

    def _hand_over(self, call: Callable[[], None]) -> None:
        with contextlib.suppress(RuntimeError):  # the loop has ended before a query's thread
            self._loop.call_soon_threadsafe(call)

    def families(self) -> Iterator[Metric]:
        problems = self.problems_of_node()
        self.look(problems)
        labels = ["kind", "severity", "database"]
        for name, sentence, items in (
            ("pynori_problems", "Problems and hints that /health shows.", problems),
            ("pynori_alerts", "Alerts and hints that are neither resolved nor dismissed.", self.alerts.active()),
        ):
            family = GaugeMetricFamily(name, sentence, labels=labels)
            counts = Counter(
                (item.kind, item.severity.value, (item.database or "").strip(ALL_DATABASES)) for item in items
            )
            for values, count in counts.items():
                family.add_metric(values, count)
            yield family
        yield from self.slow_queries.families()
        yield from self._raft_families()

    def _raft_families(self) -> Iterator[Metric]:
        driver = self.state.driver
        for name, sentence, value in (
            ("term", "The term of the cluster's Raft group.", driver.term),
            ("is_leader", "1 on the leader of the cluster, else 0.", driver.is_leader),
            ("has_majority", "1 while this node reaches a majority of the cluster, else 0.", not driver.is_cut_off),
        ):
            yield GaugeMetricFamily(f"pynori_raft_{name}", sentence, value=int(value))
