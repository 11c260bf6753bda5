"""The report of one instance of a database: how far its indexes, its replication links and its tasks are behind."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from pynori.letters import to_lower
from pynori.runtime.time.clock import wire_time
from pynori.server.monitor.lag import DatabaseLag
from pynori.server.monitor.service import Monitor


async def measure_backlogs(monitor: Monitor, name: str) -> None:
    """Measure the backlogs of a database's ETL tasks now. By themselves they do that only every few seconds."""
    database_lag = _loaded(monitor, name)
    for pipeline in database_lag.opened.etl.own() if database_lag else ():
        await pipeline.measure_backlog()


def instance_report(monitor: Monitor, name: str) -> dict[str, Any]:
    """Return the report of this node's instance of a database, without loading it."""
    database_lag = _loaded(monitor, name)
    if database_lag is None:
        return {"IsLoaded": False, "Documents": None, "Indexes": [], "Links": [], "Tasks": []}
    indexes = database_lag.indexes
    return {
        "IsLoaded": True,
        "Documents": database_lag.opened.database.statistics().documents,
        "Indexes": [{"Name": index.name, "IsStale": stale, "LagSeconds": lag} for index, stale, lag in indexes],
        "Links": [
            {
                "To": link.destination.name,
                "IsInternal": link.destination.is_internal,
                "IsConnected": link.is_connected,
                "LagEtags": etags,
                "LagSeconds": seconds,
                "Failure": link.failure or None,
            }
            for link, etags, seconds in database_lag.links
        ],
        "Tasks": [*_replications(monitor, database_lag), *_pipelines(database_lag), *_subscriptions(database_lag)],
    }


def _loaded(monitor: Monitor, name: str) -> DatabaseLag | None:
    return next((lag for lag in monitor.lag.measure() if to_lower(lag.opened.name) == to_lower(name)), None)


def _task(id: int, state: str, failure: str | None, lag: object, seconds: object, success: object) -> dict[str, Any]:
    return {"TaskId": id, "State": state, "Failure": failure, "Lag": lag, "LagSeconds": seconds, "LastSuccess": success}


def _replications(monitor: Monitor, database_lag: DatabaseLag) -> Iterator[dict[str, Any]]:
    """Yield a row for each replication task, with its lag in etags. A link that has sent everything is current."""
    for link, etags, seconds in database_lag.links:
        if id := link.destination.task_id:
            state, failure = database_lag.opened.tasks.status(id) or ("NotActive", None)
            success = monitor.clock.now() if link.is_connected and not etags else link.confirmed_at
            yield _task(id, state, failure, etags, seconds, success and wire_time(success))


def _pipelines(database_lag: DatabaseLag) -> Iterator[dict[str, Any]]:
    """Yield a row for each script of each ETL task."""
    for pipeline in database_lag.opened.etl.own():
        status = database_lag.opened.etl.statistics(pipeline)
        failed = status["FailedDocuments"]
        failure = status["Error"] or (f"{failed[-1]['DocumentId']}: {failed[-1]['Error']}" if failed else None)
        lag = status.get("LagDocuments"), status.get("LagSeconds")
        yield _task(pipeline.id, status["State"], failure, *lag, status["LastSuccessTime"]) | {"Failed": len(failed)}


def _subscriptions(database_lag: DatabaseLag) -> Iterator[dict[str, Any]]:
    subscriptions = database_lag.opened.subscriptions
    for status in subscriptions.statuses(subscriptions.store.all()):
        if status["IsOnThisNode"]:
            state = "Active" if status["Connections"] else "NotActive"
            lag = status["LagDocuments"], status["LagSeconds"]
            yield _task(
                status["SubscriptionId"], state, status["LastFailure"] or None, *lag, status["LastBatchAckTime"]
            )
