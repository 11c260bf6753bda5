"""The metrics of backup tasks. Every node tells all of them, so an alert does not go away with the node that failed."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.metrics_core import Metric

from pynori.server.services.backups.scheduler import Backups
from pynori.server.tasks.backups.status import DestinationStatus

_SENTENCES = {
    "success_timestamp_seconds": "When the destination was last up to date (0: never).",
    "full_timestamp_seconds": "When the last full backup started (0: never).",
    "next_timestamp_seconds": "When the next backup is due.",
    "duration_seconds": "How long the last backup took.",
    "size_bytes": "Size of the last backup.",
    "chain_size_bytes": "Size of the last full backup and the incremental ones since.",
    "failures": "Consecutive failed runs.",
    "running": "1 while a backup is running, otherwise 0.",
    "running_bytes": "Bytes written by the running backup.",
}


def backup_families(backups: Backups, now: datetime) -> Iterable[Metric]:
    labels = ["database", "task", "name", "destination"]
    families = {
        name: GaugeMetricFamily(f"pynori_backup_{name}", text, labels=labels) for name, text in _SENTENCES.items()
    }
    for database, plan in backups.plans():
        status = backups.status(database, plan.id)
        for kind, due in status.due(plan, now).items():
            known = status.destinations.get(kind, DestinationStatus())
            values = {
                "success_timestamp_seconds": known.current_at.timestamp() if known.current_at else 0,
                "full_timestamp_seconds": known.full.began_at.timestamp() if known.full else 0,
                "next_timestamp_seconds": due.at.timestamp(),
                "duration_seconds": known.last.duration_ms / 1_000 if known.last else 0,
                "size_bytes": known.last.size_bytes if known.last else 0,
                "chain_size_bytes": known.last.chain_size_bytes if known.last else 0,
                "failures": known.failures,
                "running": status.progress is not None,
                "running_bytes": status.progress.size_bytes if status.progress else 0,
            }
            for name, value in values.items():
                families[name].add_metric([database, str(plan.id), plan.name, kind], value)
    for database, task, _ in backups.unusable():  # an alert needs a sample
        families["success_timestamp_seconds"].add_metric([database, str(task["TaskId"]), str(task["Name"]), ""], 0)
    return families.values()
