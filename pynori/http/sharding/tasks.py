"""The routes of a sharded database that are about ongoing tasks. Each shard runs each task for its own documents."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from pynori.cluster.model.sharding import Shard
from pynori.errors import InvalidArgument
from pynori.http.core.response import Answer, Reply, Response, json_response, settle
from pynori.http.sharding import task_statuses, verifications
from pynori.http.sharding.forwarding import shard_request
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.rules import ANY_SHARD, DEFINITION, Rules, change_definition, own, until_followed
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.server.tasks.etl.kinds import CDC_SINK, etl_task_named


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""
    verifications.register(server)
    server.sharding.calls.register(task_statuses.CONNECTIONS, task_statuses.serve_connections, Needs.CURRENT)
    server.sharding.calls.register(task_statuses.STATISTICS, task_statuses.serve_statistics, Needs.CURRENT)
    server.sharding.calls.register("cdc read", _serve_cdc_read)


async def _serve_cdc_read(opened: OpenDatabase, name: str, *arguments: Any) -> Any:
    from pynori.server.tasks.etl.cdc_shards import serve_read  # only a server with a sink needs the package

    return await serve_read(opened.database, name, *arguments)


async def _define_on(orchestrator: Orchestrator, shard: Shard) -> Answer:
    answer = await settle(orchestrator.forward(shard))
    await until_followed(orchestrator)
    return answer


async def _on_first_shard(orchestrator: Orchestrator) -> Answer:
    """Define a CDC sink through the first shard. Only that shard runs it, and the response names its node."""
    return await _define_on(orchestrator, orchestrator.map.owner(0))


def _test_script(orchestrator: Orchestrator) -> Reply:
    id = orchestrator.request.json_object().get("DocumentId")
    return orchestrator.forward(orchestrator.map.shard_of(id) if isinstance(id, str) else orchestrator.any_shard())


async def _retry(orchestrator: Orchestrator) -> Answer:
    """Retry failed documents. The retry of a single one goes to its own shard, or to that of the CDC sink."""
    id = orchestrator.request.text("documentid")
    if not id:
        return await change_definition(orchestrator)
    record = orchestrator.request.server.state.records.shared(orchestrator.map.record_name)
    kind, _ = etl_task_named(record, orchestrator.request.required("configurationname"))
    return await _define_on(
        orchestrator, orchestrator.map.owner(0) if kind is CDC_SINK else orchestrator.map.shard_of(id)
    )


async def _from_record(orchestrator: Orchestrator, shard: Shard) -> Any:
    """Run a handler that needs only the cluster's state under the name of a shard, and return its JSON."""
    inner = shard_request(orchestrator.request)
    inner.database_name = shard.name
    response = await settle(inner.route.handler(inner))
    assert isinstance(response, Response)
    return msgspec.json.decode(response.body)


async def _failures(orchestrator: Orchestrator) -> Response:
    bodies = [await _from_record(orchestrator, shard) for shard in orchestrator.map.all_shards()]
    return json_response({"Results": [failure for body in bodies for failure in body["Results"]]})


async def _pause_replication(orchestrator: Orchestrator) -> Response:
    """Pause or resume the replication of all shards, or of those that have an instance on `node`."""
    node = orchestrator.request.tag_of(orchestrator.request.text("node"))
    shards = [shard for shard in orchestrator.map.shards if not node or node in _nodes_to_pause(shard)]
    if not shards:
        raise InvalidArgument(f"node '{node[:40]}' has no instance of the database")
    bodies = [await _from_record(orchestrator, shard) for shard in shards]
    paused = {tag for shard in orchestrator.shards.map.shards for tag in shard.topology.paused}
    return json_response({"RaftCommandIndex": bodies[-1]["RaftCommandIndex"], "Paused": sorted(paused)})


def _nodes_to_pause(shard: Shard) -> Sequence[str]:
    return [*shard.topology.instances, *shard.topology.paused]


async def _replication_links(orchestrator: Orchestrator) -> Response:
    """Return the links of each shard's preferred instance."""
    links: dict[str, list[Any]] = {"IncomingConnections": [], "OutgoingConnections": []}
    for shard, response in zip(orchestrator.map.shards, await orchestrator.from_each(), strict=True):
        for direction, own_links in msgspec.json.decode(response.body).items():
            links[direction] += [link | {"ShardNumber": shard.number} for link in own_links]
    return json_response(links)


_TEST: Final = own(_test_script, "by id")

RULES: Rules = {
    "PUT /admin/cdc-sink": own(_on_first_shard, "definition"),
    "POST /admin/cdc-sink/dry-run": ANY_SHARD,
    "POST /admin/cdc-sink/schema": ANY_SHARD,
    "POST /admin/cdc-sink/test": ANY_SHARD,
    "PUT /admin/etl": DEFINITION,
    "RESET /admin/etl": DEFINITION,
    "POST /admin/etl/olap/test": _TEST,
    "POST /admin/etl/queue/test": _TEST,
    "POST /admin/etl/raven/test": _TEST,
    "POST /admin/etl/retry": own(_retry, "definition"),
    "POST /admin/etl/sql/test": _TEST,
    "DELETE /admin/etl/verification": own(verifications.cancel, "each shard"),
    "GET /admin/etl/verification": own(verifications.state, "each shard"),
    "POST /admin/etl/verification": own(verifications.start, "each shard"),
    "POST /admin/etl/verify": own(verifications.start, "each shard"),
    "POST /admin/replication/pause": own(_pause_replication, "each shard"),
    "DELETE /admin/tasks": DEFINITION,
    "POST /admin/tasks/external-replication": DEFINITION,
    "POST /admin/tasks/move": DEFINITION,
    "POST /admin/tasks/state": DEFINITION,
    "GET /etl/failures": own(_failures, "each shard"),
    "GET /etl/stats": own(task_statuses.statistics, "each shard"),
    "GET /replication/active-connections": own(_replication_links, "each shard"),
    "GET /task": own(task_statuses.get, "each shard"),
    "GET /tasks": own(task_statuses.list_all, "each shard"),
}
