"""Tells the ETL tasks of open databases when a task or a subscription has advanced, and reports their metrics."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from pynori.cluster.commands.subscriptions import TABLE as SUBSCRIPTIONS
from pynori.cluster.commands.task_statuses import STATUSES
from pynori.cluster.consensus.store import Changed
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases

Statistics = dict[str, Any]


def _succeeded_at(statistics: Statistics) -> float:
    return parse_timestamp(time).timestamp() if (time := statistics["LastSuccessTime"]) else 0


# The name, the sentence, and the field of the statistics or a function of them.
_GAUGES: tuple[tuple[str, str, str | Callable[[Statistics], float]], ...] = (
    (
        "active",
        "1 while the script runs, 0 while it is disabled, stopped or failing.",
        lambda s: s["State"] == "Active",
    ),
    ("lag_documents", "Changes that have not reached the target.", "LagDocuments"),
    ("lag_seconds", "The age of the oldest such change.", "LagSeconds"),
    ("last_success_timestamp_seconds", "When a batch last reached the target; 0: never.", _succeeded_at),
    ("failed_documents", "Documents that have failed and wait for a retry.", lambda s: len(s["FailedDocuments"])),
    ("held_tombstones", "Tombstones that are kept for the task.", "HeldTombstones"),
    ("held_wal_bytes", "WAL that PostgreSQL keeps for the task.", "HeldWalBytes"),
)
_COUNTERS = (("documents", "Documents and deletions that have reached the target since a reset.", "LoadSuccesses"),)


class EtlService(Service):
    def __init__(self, databases: Databases, state: ClusterState) -> None:
        self._databases = databases
        state.listen(self._changed)

    def _changed(self, changed: Changed) -> None:
        for table, key in changed:
            database = key.partition("/")[0]
            if table in (STATUSES, SUBSCRIPTIONS) and (opened := self._databases.look_up(database)[0]) is not None:
                for pipeline in opened.etl.pipelines():
                    pipeline.progress_changed()

    def families(self) -> Iterator[Metric]:
        """Each task is reported by its responsible node."""
        labelled_statistics: list[tuple[list[str], Statistics]] = []
        for opened in self._databases.open_databases():
            with contextlib.suppress(PynoriError):  # a broken database must not hide the others
                labelled_statistics += [
                    ([opened.name, pipeline.task_name, pipeline.name], opened.etl.statistics(pipeline))
                    for pipeline in opened.etl.own()
                ]
        for kind, rows in ((GaugeMetricFamily, _GAUGES), (CounterMetricFamily, _COUNTERS)):
            for name, sentence, value in rows:
                family = kind(f"pynori_etl_{name}", sentence, labels=["database", "task", "script"])
                for labels, statistics in labelled_statistics:
                    number = statistics.get(value) if isinstance(value, str) else value(statistics)
                    if number is not None:
                        family.add_metric(labels, number)
                yield family
