"""The positions in a database's item stream that the cluster's state keeps, outside the database's folder."""

from __future__ import annotations

from collections.abc import Iterator

from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.wire import counts_of
from pynori.server.tasks.etl.kinds import etl_tasks
from pynori.server.tasks.statuses import read_status
from pynori.server.tasks.subscriptions import ClusterSubscriptions


def reader_ahead_of(database: Database, state: ClusterState) -> str:
    """Return a subscription or ETL task that has read more of an instance than the instance has; "": none has."""
    readers = _read_etags(state, database.name)
    return next((title for title, etags in readers if etags.get(database.id, 0) > database.last_etag), "")


def _read_etags(state: ClusterState, name: str) -> Iterator[tuple[str, dict[str, int]]]:
    # A client may give a subscription any vector for another member. What members have of each other, they tell.
    has_members = len(state.records.instances(name)) > 1
    for entry in ClusterSubscriptions(state, name).all():
        yield (
            f"the subscription '{entry['SubscriptionName']}'",
            entry["Etags"] if has_members else counts_of(entry["Seen"]),
        )
    for _, task in etl_tasks(state.records.shared(name)):
        for progress in read_status(state, name, task.status_id).values():
            yield f"the ETL task '{task.name}'", counts_of(progress.get("Position", {}).get("Seen", ""))
