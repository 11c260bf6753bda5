"""Detects old files by comparing a database with the positions of its subscriptions and ETL tasks.

The cluster's state keeps those positions outside the database's folder. If one is beyond the database's last etag, the
folder must have been replaced by an older copy.
"""

from __future__ import annotations

from collections.abc import Iterator

from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.wire import counts_of
from pynori.server.tasks.etl.kinds import etl_tasks
from pynori.server.tasks.statuses import read_status
from pynori.server.tasks.subscriptions import ClusterSubscriptions


def reader_ahead_of(database: Database, state: ClusterState) -> str:
    """Return the title of a subscription or ETL task that has read beyond an instance's last etag, or ""."""
    readers = _read_etags(state, database.name)
    return next((title for title, etags in readers if etags.get(database.id, 0) > database.last_etag), "")


def _read_etags(state: ClusterState, name: str) -> Iterator[tuple[str, dict[str, int]]]:
    """Yield the title of each subscription and ETL task, with the last etag that it has read of each instance."""
    # A client can set a subscription's vector to anything, so with several instances only the etags that were really
    # read count. The instances report themselves what they have received from each other.
    has_members = len(state.records.instances(name)) > 1
    for entry in ClusterSubscriptions(state, name).all():
        yield (
            f"the subscription '{entry['SubscriptionName']}'",
            entry["Etags"] if has_members else counts_of(entry["Seen"]),
        )
    for _, task in etl_tasks(state.records.shared(name)):
        for progress in read_status(state, name, task.status_id).values():
            yield f"the ETL task '{task.name}'", counts_of(progress.get("Position", {}).get("Seen", ""))
