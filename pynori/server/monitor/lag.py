"""Measures how far indexes, replication links and ETL tasks are behind, and reports that as problems and metrics.

Lag is the age of the oldest change that has not been processed. It is measured by sampling, which costs a write
nothing. At each measurement, every reader that is behind gets a *mark*: the time and the database's last etag. Its lag
is the age of the oldest mark that it has not reached. That is too low by at most the time between two measurements.

This module also exports the number of background tasks in each state.
"""

from __future__ import annotations

import contextlib
import math
from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from pynori import limits
from pynori.errors import PynoriError
from pynori.indexes.index import Index
from pynori.replication.outgoing import OutgoingLink
from pynori.runtime.reporting.metrics import filled
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.services.databases import LINK_LABELS, link_labels
from pynori.server.tasks.etl.pipeline import Pipeline

_Marks = deque[tuple[float, int]]  # when the database had which last etag, the oldest first


@dataclass(slots=True)
class DatabaseLag:
    """One database at the last look."""

    opened: OpenDatabase
    last_etag: int | None = None  # None: it cannot be read
    indexes: list[tuple[Index, bool, float]] = field(default_factory=list)  # whether it is stale; its lag in seconds
    links: list[tuple[OutgoingLink, int, float]] = field(default_factory=list)  # its lag in etags and in seconds
    pipelines: list[tuple[Pipeline, float]] = field(default_factory=list)  # of ETL tasks that are behind
    is_behind: bool = False  # One of its indexes, links or tasks lacks a change.

    @property
    def stale_count(self) -> int:
        return sum(is_stale for _, is_stale, _ in self.indexes)

    @property
    def index_seconds(self) -> float:
        return max((seconds for index, _, seconds in self.indexes if index.is_enabled), default=0.0)

    @property
    def link_seconds(self) -> float:
        return max((seconds for _, _, seconds in self.links), default=0.0)


# The name, the sentence, and a function of an index, its staleness and its lag.
_INDEX_GAUGES: tuple[tuple[str, str, Callable[[Index, bool, float], float]], ...] = (
    ("stale", "1 while the index has changes to process, else 0.", lambda index, is_stale, lag: is_stale),
    ("lag_seconds", "The age of the oldest change that the index lacks.", lambda index, is_stale, lag: lag),
    ("failed", "1 while the index is in the error state, else 0.", lambda index, *_: index.state == "Error"),
    ("errors", "Errors of single documents that the index keeps.", lambda index, *_: len(index.errors)),
    (
        "batch_duration_seconds",
        "The duration of the index's last batch.",
        lambda index, *_: index.batches[-1].duration_ms / 1_000 if index.batches else 0,
    ),
)


class LagWatch(Service):
    def __init__(self, databases: Databases, clock: Clock, alert_seconds: int) -> None:
        self._databases = databases
        self._poll = databases.create_poll()
        self._clock = clock
        self._alert_seconds = alert_seconds
        self._marks: dict[tuple[str, ...], _Marks] = {}  # of those who are behind
        self._measured_ms = -math.inf
        self._lags: list[DatabaseLag] = []

    def measure(self) -> list[DatabaseLag]:
        """Return the lags of all open databases. A recent measurement is reused."""
        now_ms = self._clock.monotonic_ms()
        opened = self._databases.open_databases()
        is_old = now_ms - self._measured_ms >= limits.MONITOR_LAG_REUSED_MS
        if is_old or opened != [lag.opened for lag in self._lags]:
            earlier_marks = self._marks
            self._marks = {}
            self._measured_ms = now_ms
            due = set(self._poll.take_due())
            # Nothing falls behind while a database rests.
            unchanged = {lag.opened: lag for lag in self._lags if not lag.is_behind and lag.opened not in due}
            self._lags = [unchanged.get(database) or DatabaseLag(database) for database in opened]
            for lag in self._lags:
                if lag.opened in unchanged:
                    continue
                with contextlib.suppress(PynoriError):  # a broken database reports itself
                    self._measure_database(lag, earlier_marks)
        return self._lags

    def measure_lagging(self) -> list[DatabaseLag]:
        """Return the lags of the databases in which something is behind."""
        return [lag for lag in self.measure() if lag.is_behind]

    def _measure_database(self, database_lag: DatabaseLag, earlier_marks: dict[tuple[str, ...], _Marks]) -> None:
        """Fill in the lags of one database. Only readers that are still behind carry their marks over."""
        opened = database_lag.opened
        last_etag = database_lag.last_etag = opened.database.last_etag

        def seconds(key: tuple[str, ...], lacks: Callable[[int], bool]) -> float:
            """Update the marks of one reader, and return its lag. `lacks` tells whether it has yet to reach an etag."""
            database_lag.is_behind = True
            marks = self._marks[key] = earlier_marks.get(key) or deque()
            while marks and not lacks(marks[0][1]):
                marks.popleft()
            if not marks or (marks[-1][1] != last_etag and len(marks) < limits.MONITOR_SAMPLES_KEPT):
                marks.append((self._measured_ms, last_etag))
            return round((self._measured_ms - marks[0][0]) / 1_000, 1)

        for index in opened.indexes.all():
            is_stale = index.is_stale()
            lag = seconds((opened.group_id, "index", index.name), index.is_stale) if is_stale else 0.0
            database_lag.indexes.append((index, is_stale, lag))
        for link in opened.replication.outgoing:
            etags_behind = max(0, last_etag - link.accepted)
            lag = seconds((opened.group_id, link.destination.owner), link.accepted.__lt__) if etags_behind else 0.0
            database_lag.links.append((link, etags_behind, max(0.0, lag - link.destination.delay_ms / 1_000)))
        for pipeline in opened.etl.own():
            # The changes that a new task reads may be years old, so cap the lag at the time for which it has been
            # behind.
            if age := pipeline.backlog().get("LagSeconds"):
                database_lag.pipelines.append(
                    (pipeline, min(age, seconds((opened.group_id, pipeline.key), lambda _: True)))
                )

    # ------------------------------------------------------------ problems

    def problems(self) -> list[Problem]:
        problems: list[Problem] = []
        for lag in self.measure_lagging():
            with contextlib.suppress(PynoriError):
                database_problems = [*self._index_problems(lag), *self._link_problems(lag), *self._task_problems(lag)]
                problems += [problem.of(lag.opened.name) for problem in database_problems]
        return problems

    def _index_problems(self, database: DatabaseLag) -> Iterator[Problem]:
        for index, _, seconds in database.indexes:
            if seconds < self._alert_seconds or not index.is_enabled:
                continue
            key, text = f"index-lag/{index.name}", f"index {index.name} is {seconds:.0f} s behind"
            if index.is_paused:
                yield Problem(key, f"{text}, because it is paused", "Resume it.", severity=Severity.HINT)
            elif index.batch_failure:
                yield Problem(key, f"{text}, and its batches fail: {index.batch_failure}")
            else:
                advice = "Find the cost of its batches with `pynori diagnose indexes`, and simplify it or write less."
                yield Problem(key, text, advice)

    def _link_problems(self, database: DatabaseLag) -> Iterator[Problem]:
        """Yield the links that are far behind. One that is down is left out, since it is reported elsewhere."""
        for link, _, seconds in database.links:
            if seconds >= self._alert_seconds and link.is_connected and not link.lasting_failure:
                destination = link.destination
                receiver = f"node {destination.name}" if destination.is_internal else destination.name
                text = f"replication to {receiver} is {seconds:.0f} s behind"
                advice = "Check the network between the nodes, and the disk and the load of the destination."
                yield Problem(f"replication-lag/{destination.task_id or destination.name}", text, advice)

    def _task_problems(self, database: DatabaseLag) -> Iterator[Problem]:
        """Yield the ETL tasks that are far behind without an error. One that fails is reported elsewhere."""
        for pipeline, seconds in database.pipelines:
            if seconds >= self._alert_seconds and database.opened.etl.statistics(pipeline)["State"] == "Active":
                text = f"{pipeline.title} is {seconds:.0f} s behind"
                advice = "Check the load and the locks of its target; `pynori etl` shows the progress."
                yield Problem(f"task-lag/{pipeline.first_id}/{pipeline.name}", text, advice)

    # ------------------------------------------------------------ metrics

    def families(self) -> Iterator[Metric]:
        lags = self.measure()
        names = ("database", "index")
        indexes = [
            ((lag.opened.name, index.name), (index, is_stale, seconds))
            for lag in lags
            for index, is_stale, seconds in lag.indexes
        ]
        for name, sentence, value in _INDEX_GAUGES:
            family = GaugeMetricFamily(f"pynori_index_{name}", sentence, labels=names)
            yield filled(family, ((labels, value(*row)) for labels, row in indexes))
        mapped = CounterMetricFamily("pynori_index_documents", "Documents that the index has processed.", labels=names)
        yield filled(mapped, ((labels, index.progress.map_attempts) for labels, (index, _, _) in indexes))
        yield from _link_families(lags)
        yield _task_family(lags)


def _link_families(lags: list[DatabaseLag]) -> Iterator[Metric]:
    links = [(link_labels(lag.opened.name, link), etags, age) for lag in lags for link, etags, age in lag.links]
    sentence = "How many etags the other instance is behind this one."
    family = GaugeMetricFamily("pynori_replication_lag_etags", sentence, labels=LINK_LABELS)
    yield filled(family, ((labels, etags) for labels, etags, _ in links))
    sentence = "The age of the oldest change that the other instance lacks, beyond the task's delay."
    family = GaugeMetricFamily("pynori_replication_lag_seconds", sentence, labels=LINK_LABELS)
    yield filled(family, ((labels, age) for labels, _, age in links))


def _task_family(lags: list[DatabaseLag]) -> Metric:
    family = GaugeMetricFamily(
        "pynori_tasks",
        "Background tasks that this node is responsible for. The state is active, paused or failing.",
        labels=["database", "kind", "state"],
    )
    states = {"Active": "active", "NotActive": "paused"}
    for lag in lags:
        runner = lag.opened.tasks
        statuses = ((task.key, runner.status_of(task.key) or ("", None)) for task in runner.tasks())
        counts = Counter((key.partition("/")[0], states.get(state, "failing")) for key, (state, _) in statuses)
        for (kind, state), count in counts.items():
            family.add_metric([lag.opened.name, kind, state], count)
    return family
