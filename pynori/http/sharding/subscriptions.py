"""The routes that show the subscriptions of a sharded database: they add up what the shards know."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.errors import Unavailable
from pynori.http.core.response import Response, json_response
from pynori.http.handlers import subscriptions as handlers
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.sharding.shards import Instance, together
from pynori.subscriptions.definitions import missing_subscription

STATUSES: Final = "subscription statuses"
Status = dict[str, Any]
_ADDED: Final = ("LagDocuments", "HeldTombstones", "AcknowledgedDocuments", "FailedDocuments")
_LATEST: Final = ("LagSeconds", "LastBatchAckTime", "LastClientConnectionTime", "LastFailure")
_POSITION: Final = "ChangeVectorForNextBatchStartingPoint"


async def list_all(orchestrator: Orchestrator) -> Response:
    request = orchestrator.request
    name = request.text("name")
    id = 0 if name else request.number("id", 0)
    names = [_known(orchestrator, name, id)] if name or id else _names(orchestrator)
    page = names[request.number("start", 0) :][: request.number("pagesize", limits.SUBSCRIPTIONS_MAX)]
    statuses = await statuses_of(orchestrator, page)
    return json_response(
        {"Results": [status for status in statuses if status["Connections"] or not request.flag("running")]}
    )


async def state(orchestrator: Orchestrator) -> Response:
    return json_response(await _status(orchestrator))


async def connection_details(orchestrator: Orchestrator) -> Response:
    return handlers.details_of(await _status(orchestrator))


async def preview(orchestrator: Orchestrator) -> Response:
    """Ask one shard after the other, until there are enough results."""
    count = min(orchestrator.request.number("pagesize", 1, minimum=1), limits.SUBSCRIPTION_BATCH_DOCUMENTS_MAX)
    results: list[Any] = []
    members: dict[str, Any] = {}
    for shard in orchestrator.map.all_shards():
        if len(results) >= count:
            break
        response = await orchestrator.whole(shard, query=f"pageSize={count - len(results)}")
        parts = msgspec.json.decode(response.body, type=dict[str, msgspec.Raw])
        results += msgspec.json.decode(parts.pop("Results"), type=list[msgspec.Raw])
        for name, included in parts.items():  # each is an object with a member for each id
            members[name] = members.get(name, {}) | msgspec.json.decode(included, type=dict[str, msgspec.Raw])
    return json_response({"Results": results, **members})


async def serve_statuses(opened: OpenDatabase, names: list[str]) -> list[Status]:
    if opened.strong is not None:
        await opened.strong.member.read_barrier()
    subscriptions = opened.subscriptions
    return subscriptions.statuses([entry for name in names if (entry := subscriptions.store.get(name)) is not None])


def _store(orchestrator: Orchestrator) -> ClusterSubscriptions:
    return ClusterSubscriptions(orchestrator.request.server.state, orchestrator.map.record_name)


def _names(orchestrator: Orchestrator) -> list[str]:
    return [entry["SubscriptionName"] for entry in _store(orchestrator).all()]


def _known(orchestrator: Orchestrator, name: str, id: int = 0) -> str:
    """Return the name of a subscription as it is stored. Raises SubscriptionDoesNotExist."""
    stored_name: str = _store(orchestrator).known(name, id)["SubscriptionName"]
    return stored_name


async def _status(orchestrator: Orchestrator) -> Status:
    name = _known(orchestrator, orchestrator.request.required("name"))
    statuses = await statuses_of(orchestrator, [name])
    if not statuses:
        raise missing_subscription("name", name)
    return statuses[0]


async def statuses_of(orchestrator: Orchestrator, names: Sequence[str]) -> list[Status]:
    """Return the statuses of some subscriptions, without those that have just been deleted."""
    shards = orchestrator.map.all_shards()
    by_shard = await together(_statuses_in(orchestrator, shard, names) for shard in shards)
    known = [name for name in names if all(name in statuses for statuses in by_shard)]
    return [_added_up(shards, [statuses[name] for statuses in by_shard]) for name in known]


async def _statuses_in(orchestrator: Orchestrator, shard: Shard, names: Sequence[str]) -> dict[str, Status]:
    """Ask the nodes that serve the subscriptions of a shard, because only they know the workers."""
    store = ClusterSubscriptions(orchestrator.request.server.state, shard.name)
    by_node: dict[str, list[str]] = {}
    for entry in filter(None, map(store.get, names)):
        by_node.setdefault(store.responsible(entry) or shard.members[0], []).append(entry["SubscriptionName"])
    statuses: list[Status] = []
    for node, served in by_node.items():
        try:
            statuses += await orchestrator.shards.network.send(Instance.of(shard, node), STATUSES, (served,))
        except Unavailable:
            statuses += await orchestrator.shards.call(shard, STATUSES, served)
    return {status["SubscriptionName"]: status for status in statuses}


def _added_up(shards: Sequence[Shard], statuses: Sequence[Status]) -> Status:
    """Return the status of the whole database. RavenDB's `ShardingState` has each shard's position and node."""
    names = [shard.name for shard in shards]
    total = {**statuses[0], _POSITION: None}
    total |= {field: sum(status[field] for status in statuses) for field in _ADDED}
    for field in _LATEST:
        total[field] = max((status[field] for status in statuses if status[field] is not None), default=None)
    total["LagIsExact"] = all(status["LagIsExact"] for status in statuses)
    total["IsOnThisNode"] = True  # every node serves its workers, and shows all of them
    for field in ("Connections", "CurrentPendingConnections"):
        total[field] = _workers([worker for status in statuses for worker in status[field]])
    total["ShardingState"] = {
        f"{_POSITION}PerShard": {name: status[_POSITION] for name, status in zip(names, statuses, strict=True)},
        "NodeTagPerShard": {name: status["NodeTag"] for name, status in zip(names, statuses, strict=True)},
    }
    return total


def _workers(of_shards: Sequence[Status]) -> list[Status]:
    """Return each worker once, with its documents from all shards."""
    workers: dict[str, Status] = {}
    for worker in of_shards:
        earlier_count = workers.get(worker["WorkerId"], {}).get("DocumentsInFlight", 0)
        workers[worker["WorkerId"]] = worker | {"DocumentsInFlight": earlier_count + worker["DocumentsInFlight"]}
    return list(workers.values())
