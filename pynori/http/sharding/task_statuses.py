"""The routes that show the ongoing tasks of a sharded database.

Each shard runs each task for its own documents, except that only the first shard runs a CDC sink. The definitions of
the tasks can come from any shard. A task's state in a shard is known only to the node that is responsible for it there,
so those nodes are asked. The worst of these states is shown as the state of the task.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from pynori.cluster.model.sharding import Shard
from pynori.errors import ShardMoved, Unavailable
from pynori.http.core.response import Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.handlers.subscriptions import TASK_TYPE as SUBSCRIPTION
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.tasks.etl.kinds import CDC_SINK
from pynori.server.tasks.responsible import cdc_sink_ids, responsible_node
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.sharding.shards import Instance, together

CONNECTIONS: Final = "task connections"
STATISTICS: Final = "etl statistics"
Json = dict[str, Any]
_STATES: Final = ("Active", "NotOnThisNode", "NotActive", "Reconnect", "Stopped")  # from the best to the worst
_ADDED: Final = ("LoadSuccesses", "TransformationErrors", "LoadErrors", "LagDocuments", "HeldTombstones")


async def list_all(orchestrator: Orchestrator) -> Response:
    listing = await orchestrator.json(_describing_shard(orchestrator))
    await _add_states(orchestrator, listing["OngoingTasks"])
    return json_response(listing)


async def get(orchestrator: Orchestrator) -> Response:
    response = await orchestrator.whole(_describing_shard(orchestrator))
    if response.status != 200:
        return response
    task = msgspec.json.decode(response.body)
    await _add_states(orchestrator, [task])
    return json_response(task)


def _describing_shard(orchestrator: Orchestrator) -> Shard:
    """Return any shard, unless there are CDC sinks, of which only the first shard knows."""
    record = orchestrator.request.server.state.records.shared(orchestrator.map.record_name)
    return orchestrator.map.owner(0) if cdc_sink_ids(record) else orchestrator.any_shard()


def _runs_in(shard: Shard, task: Json) -> bool:
    return shard.is_first or task["TaskType"] != CDC_SINK.name


async def _add_states(orchestrator: Orchestrator, tasks: Sequence[Json]) -> None:
    """Give tasks their state in the whole database, and in `Shards` that in each shard."""
    running = [task for task in tasks if task["TaskType"] != "Backup" and task["TaskState"] != "Disabled"]
    by_shard = await together(_states_in(orchestrator, shard, running) for shard in orchestrator.map.shards)
    for task, in_all_shards in zip(running, zip(*by_shard, strict=True), strict=True):
        states = [
            state for shard, state in zip(orchestrator.map.shards, in_all_shards, strict=True) if _runs_in(shard, task)
        ]
        worst = max(states, key=lambda state: (state["Error"] is not None, _rank(state["TaskConnectionStatus"])))
        task |= {"TaskConnectionStatus": worst["TaskConnectionStatus"], "Error": worst["Error"], "Shards": states}
    for task in tasks:
        if task["TaskType"] == SUBSCRIPTION:
            task["ChangeVectorForNextBatchStartingPoint"] = None


def _rank(state: str) -> int:
    """Return how bad a connection status is: the higher, the worse."""
    return _STATES.index(state) if state in _STATES else 0


async def _states_in(orchestrator: Orchestrator, shard: Shard, tasks: Sequence[Json]) -> list[Json]:
    """Return the state of each task in a shard. A node that is down is an error of its tasks."""
    nodes = [_responsible(orchestrator, shard, task) for task in tasks]
    states: dict[int, Json] = {}
    for node in dict.fromkeys(nodes):
        positions = [position for position, tag in enumerate(nodes) if tag == node]
        keys = [tasks[position].get("SubscriptionName") or tasks[position]["TaskId"] for position in positions]
        try:
            results = await orchestrator.shards.network.send(Instance.of(shard, node), CONNECTIONS, (keys,))
        except ShardMoved:
            raise
        except Unavailable as error:
            results = [("NotActive", f"node {node} is unavailable ({error.message})")] * len(positions)
        for position, (connection, reason) in zip(positions, results, strict=True):
            state = {"TaskConnectionStatus": connection, "Error": reason and f"{shard.title}: {reason}"}
            states[position] = {"ShardNumber": shard.number, "NodeTag": node, **shown_to(orchestrator.request, state)}
    return [states[position] for position in range(len(tasks))]


def _responsible(orchestrator: Orchestrator, shard: Shard, task: Json) -> str:
    """Return the tag of the node that runs a task in a shard, or else of the shard's first member."""
    state = orchestrator.request.server.state
    if not state.records.has(shard.name):
        raise ShardMoved(f"{shard.title} has been replaced")
    if task["TaskType"] != SUBSCRIPTION:
        return responsible_node(state.records.shared(shard.name), task["TaskId"]) or shard.members[0]
    store = ClusterSubscriptions(state, shard.name)
    entry = store.get(task["SubscriptionName"])
    return (store.responsible(entry) if entry else "") or shard.members[0]


def serve_connections(opened: OpenDatabase, keys: list[int | str]) -> list[tuple[str, str | None]]:
    """Return the `TaskConnectionStatus` and the error of tasks, given by id, and of subscriptions, given by name."""

    def state_of(key: int | str) -> tuple[str, str | None]:
        if isinstance(key, str):
            return "Active" if opened.subscriptions.has_workers(key) else "NotActive", None
        return opened.tasks.status(key) or ("NotOnThisNode", None)

    return [state_of(key) for key in keys]


# ---- the statistics of ETL tasks


async def statistics(orchestrator: Orchestrator) -> Response:
    """Return the statistics of ETL tasks, added up over all shards."""
    request = orchestrator.request
    query = urlencode({"name": request.texts("name"), "lag": "false"}, doseq=True)
    tasks = (await orchestrator.json(_describing_shard(orchestrator), query=query))["Results"]
    shards = orchestrator.map.all_shards()
    by_shard = await together(_statistics_in(orchestrator, shard, tasks) for shard in shards)
    for task in tasks:
        for script in task["Stats"]:
            key = task["TaskId"], script["TransformationName"]
            if any(key not in of_shard for of_shard in by_shard):
                raise ShardMoved(f"not all shards have followed a change of the task '{task['TaskName']}'")
            parts = [of_shard[key] for shard, of_shard in zip(shards, by_shard, strict=True) if _runs_in(shard, task)]
            script["Statistics"] = shown_to(request, parts[0] if len(parts) == 1 else _added_up(shards, parts))
    return json_response({"Results": tasks})


async def _statistics_in(
    orchestrator: Orchestrator, shard: Shard, tasks: Sequence[Json]
) -> dict[tuple[int, str], Json]:
    """Return the statistics of a shard by task and script, from the responsible nodes or else from any instance."""
    by_node: dict[str, list[int]] = {}
    for task in tasks:
        by_node.setdefault(_responsible(orchestrator, shard, task), []).append(task["TaskId"])
    measures_lag = orchestrator.request.flag("lag", True)
    rows = []
    for node, ids in by_node.items():
        try:
            rows += await orchestrator.shards.network.send(Instance.of(shard, node), STATISTICS, (ids, measures_lag))
        except Unavailable:
            rows += await orchestrator.shards.call(shard, STATISTICS, ids, measures_lag)
    return {(id, script): of_script for id, script, of_script in rows}


async def serve_statistics(
    opened: OpenDatabase, task_ids: list[int], measures_lag: bool
) -> list[tuple[int, str, Json]]:
    """Return (task id, script name, statistics) for each script of the tasks on this instance."""
    pipelines = [pipeline for pipeline in opened.etl.pipelines() if pipeline.id in task_ids]
    if measures_lag:
        for pipeline in pipelines:
            await pipeline.measure_backlog()
    return [(pipeline.id, pipeline.name, opened.etl.statistics(pipeline)) for pipeline in pipelines]


def _added_up(shards: Sequence[Shard], statistics: Sequence[Json]) -> Json:
    """Combine the statistics that one script has in each shard: add up the counts, and take the worst state."""
    pairs = zip(shards, statistics, strict=True)
    errors = [f"{shard.title}: {of_shard['Error']}" for shard, of_shard in pairs if of_shard["Error"]]
    return {
        **{field: sum(of_shard.get(field, 0) for of_shard in statistics) for field in _ADDED},
        "State": max((of_shard["State"] for of_shard in statistics), key=_rank),
        "Error": next(iter(errors), None),
        "LastSuccessTime": max(of_shard["LastSuccessTime"] or "" for of_shard in statistics) or None,
        "FailedDocuments": [failure for of_shard in statistics for failure in of_shard["FailedDocuments"]],
        "IsLagExact": all(of_shard.get("IsLagExact", True) for of_shard in statistics),
        "LagSeconds": max(of_shard.get("LagSeconds", 0) for of_shard in statistics),
    }
