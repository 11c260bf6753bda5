"""Tells the open databases of changes to their subscriptions, and reports the subscriptions' metrics."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from pynori.cluster.commands.subscriptions import TABLE
from pynori.cluster.consensus.store import Changed
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases

Status = dict[str, Any]


def _acknowledged_at(status: Status) -> float:
    return parse_timestamp(time).timestamp() if (time := status["LastBatchAckTime"]) else 0


# The name, the sentence, and the field of a status or a function of it.
_GAUGES: tuple[tuple[str, str, str | Callable[[Status], float]], ...] = (
    ("lag_documents", "Documents that are not yet acknowledged or skipped.", "LagDocuments"),
    ("lag_seconds", "The age of the oldest such document.", "LagSeconds"),
    ("workers", "Workers that receive batches.", lambda status: len(status["Connections"])),
    ("last_acknowledgement_timestamp_seconds", "When a batch was last acknowledged; 0: never.", _acknowledged_at),
    ("held_tombstones", "Tombstones that are kept for the subscription.", "HeldTombstones"),
)
_COUNTERS = (
    ("documents", "Documents that workers have acknowledged.", "AcknowledgedDocuments"),
    ("failed_documents", "Documents on which the query has failed.", "FailedDocuments"),
)


class SubscriptionService(Service):
    def __init__(self, databases: Databases, state: ClusterState) -> None:
        self._databases = databases
        self._state = state
        state.listen(self._changed)

    def _changed(self, changed: Changed) -> None:
        for table, key in changed:
            if table == TABLE:
                database, _, name = key.partition("/")
                if (opened := self._databases.look_up(database)[0]) is not None:
                    opened.subscriptions.changed(name)

    def families(self) -> Iterator[Metric]:
        """Each subscription is reported by the node that serves it."""
        statuses: list[tuple[str, Status]] = []
        databases = self._databases.open_databases() if self._state.tables[TABLE] else []
        for opened in databases:
            store = opened.subscriptions.store
            with contextlib.suppress(PynoriError):  # a broken database must not hide the others
                served = [entry for entry in store.all() if store.responsible(entry) == self._state.node_tag]
                statuses += [(opened.name, status) for status in opened.subscriptions.statuses(served)]
        for kind, rows in ((GaugeMetricFamily, _GAUGES), (CounterMetricFamily, _COUNTERS)):
            for name, sentence, value in rows:
                family = kind(f"pynori_subscription_{name}", sentence, labels=["database", "subscription"])
                for database, status in statuses:
                    number = status[value] if isinstance(value, str) else value(status)
                    family.add_metric([database, status["SubscriptionName"]], number)
                yield family
