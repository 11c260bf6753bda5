"""The report of one instance of a database: how far its indexes, its replication links and its tasks are behind."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from pynori.runtime.clock import wire_time
from pynori.server.monitor.lag import DatabaseLag
from pynori.server.monitor.service import Monitor


async def measure_backlogs(monitor: Monitor, name: str) -> None:
    """ETL tasks do this by themselves only every few seconds."""
    found = _loaded(monitor, name)
    for pipeline in found.opened.etl.own() if found else ():
        await pipeline.measure_backlog()


def instance_report(monitor: Monitor, name: str) -> dict[str, Any]:
    """It does not load the database."""
    found = _loaded(monitor, name)
    if found is None:
        return {"IsLoaded": False, "Documents": None, "Indexes": [], "Links": [], "Tasks": []}
    return {
        "IsLoaded": True,
        "Documents": found.opened.database.statistics().documents,
        "Indexes": [{"Name": index.name, "IsStale": stale, "LagSeconds": lag} for index, stale, lag in found.indexes],
        "Links": [
            {
                "To": link.destination.name, "IsInternal": link.destination.is_internal,
                "IsConnected": link.is_connected, "LagEtags": etags, "LagSeconds": seconds,
                "Failure": link.failure or None,
            }
            for link, etags, seconds in found.links
        ],
        "Tasks": [*_replications(monitor, found), *_pipelines(found), *_subscriptions(found)],
    }  # fmt: skip


def _loaded(monitor: Monitor, name: str) -> DatabaseLag | None:
    return next((each for each in monitor.lag.measure() if each.opened.name.lower() == name.lower()), None)


def _task(id: int, state: str, failure: str | None, lag: object, seconds: object, success: object) -> dict[str, Any]:
    return {"TaskId": id, "State": state, "Failure": failure, "Lag": lag, "LagSeconds": seconds, "LastSuccess": success}


def _replications(monitor: Monitor, found: DatabaseLag) -> Iterator[dict[str, Any]]:
    """The lag is in etags. A link that has sent everything is current as of now."""
    for link, etags, seconds in found.links:
        if id := link.destination.task_id:
            state, failure = found.opened.tasks.status(id) or ("NotActive", None)
            success = monitor.clock.now() if link.is_connected and not etags else link.confirmed_at
            yield _task(id, state, failure, etags, seconds, success and wire_time(success))


def _pipelines(found: DatabaseLag) -> Iterator[dict[str, Any]]:
    """A task has one for each of its scripts."""
    for pipeline in found.opened.etl.own():
        told = found.opened.etl.statistics(pipeline)
        failed = told["FailedDocuments"]
        failure = told["Error"] or (f"{failed[-1]['DocumentId']}: {failed[-1]['Error']}" if failed else None)
        lag = told.get("LagDocuments"), told.get("LagSeconds")
        yield _task(pipeline.id, told["State"], failure, *lag, told["LastSuccessTime"]) | {"Failed": len(failed)}


def _subscriptions(found: DatabaseLag) -> Iterator[dict[str, Any]]:
    subscriptions = found.opened.subscriptions
    for told in subscriptions.statuses(subscriptions.store.all()):
        if told["IsOnThisNode"]:
            state, lag = "Active" if told["Connections"] else "NotActive", (told["LagDocuments"], told["LagSeconds"])
            yield _task(told["SubscriptionId"], state, told["LastFailure"] or None, *lag, told["LastBatchAckTime"])
