"""The routes that verify an ETL task or a CDC sink of a sharded database.

The operation runs on any shard, preferably on the client's node. Each node remembers its latest one for each task.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from pynori.cluster.model.sharding import plain_name
from pynori.errors import AlreadyExists, Unavailable
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import as_pynori_error
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.runtime.net.calls import Streamed
from pynori.server.base.operations import Operation
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.server.tasks.etl.kinds import etl_task_named
from pynori.sharding.shards import Instance, together

START: Final = "start verification"
LATEST: Final = "latest verification"
KEPT_MAX: Final = 256  # A node forgets the oldest ended verifications beyond this number.


async def start(orchestrator: Orchestrator) -> Response:
    from pynori.verify.report import Options

    request = orchestrator.request
    options = request.decoded(Options) if request.body else Options()
    name = request.required("configurationname")
    _refuse_if_running(name, await _find_latest(orchestrator))
    request.note(repair=options.repair, unknown=options.unknown)
    arguments = (_task_key(orchestrator), name, options, request.caller.id)
    id, node = await orchestrator.shards.call(orchestrator.any_shard(), START, *arguments, writes=True)
    return json_response({"OperationId": id, "OperationNodeTag": node})


async def state(orchestrator: Orchestrator) -> Response:
    return json_response({"Verification": await _find_latest(orchestrator)})


async def cancel(orchestrator: Orchestrator) -> Response:
    latest = await _find_latest(orchestrator, kills=True)
    return json_response({"WasRunning": latest is not None and latest["Killable"]})


def _refuse_if_running(name: str, latest: dict[str, Any] | None) -> None:
    if latest is not None and latest["Killable"]:
        raise AlreadyExists(f"the task '{name}' is being verified already, by operation {latest['Id']}")


def _task_key(orchestrator: Orchestrator) -> str:
    request = orchestrator.request
    record = request.server.state.records.shared(orchestrator.map.record_name)
    _, task = etl_task_named(record, request.required("configurationname"))
    return f"{orchestrator.map.id}/{task.status_id}"


async def _find_latest(orchestrator: Orchestrator, kills: bool = False) -> dict[str, Any] | None:
    """Return the details of the task's running or else latest verification, among the nodes that respond."""
    network = orchestrator.shards.network
    key = _task_key(orchestrator)

    async def ask(instance: Instance) -> Any:
        try:
            return await network.send(instance, LATEST, (key, kills))
        except Unavailable:
            return None

    instances = {
        node: Instance.of(group, node) for group in orchestrator.map.groups for node in group.topology.instances
    }
    results = await together(ask(instance) for node, instance in instances.items() if network.is_reachable(node))
    known: list[dict[str, Any]] = [details for details in results if details]
    return max(known, key=lambda details: (details["Killable"], details["Description"]["StartTime"]), default=None)


def register(server: Server) -> None:
    """Add the calls of these routes. They import the comparisons, which most servers never need, on first use."""
    latest: dict[str, Operation] = {}  # by `_task_key`

    def serve_start(opened: OpenDatabase, key: str, name: str, sent_options: Any, owner: str) -> tuple[int, str]:
        from pynori.server.sharding.verifying import ShardedVerifying
        from pynori.server.tasks.etl.verifying import Verifying
        from pynori.verify.report import Options

        options = msgspec.convert(sent_options, Options)
        _, task = etl_task_named(server.state.records.shared(opened.name), name)
        pipelines = [pipeline for pipeline in opened.etl.pipelines() if pipeline.id == task.id]
        Verifying(opened.etl, pipelines, options)  # This refuses a task that cannot be verified.
        _refuse_if_running(name, latest[key].details() if key in latest else None)
        operations = opened.operations
        operation = operations.start(operations.next_id(), "EtlVerification", f"Verification of {task.name}", owner)
        for old_key in [key, *list(latest)[:-KEPT_MAX]]:
            if old_key in latest and latest[old_key].status != "InProgress":
                del latest[old_key]
        latest[key] = operation
        shards = server.sharding.shards(plain_name(opened.name))
        verifying = ShardedVerifying(server.state, shards, name, options, operation)

        async def run() -> None:
            try:
                operation.complete(await verifying.run())
            except Exception as error:
                operation.fail(as_pynori_error(error, operation.description))

        server.tasks.start(f"verification in {opened.name}", run())
        return operation.id, server.node_tag

    def serve_latest(_name: str, _group_id: str, _input: object, key: str, kills: bool) -> dict[str, Any] | None:
        if key not in latest:
            return None
        if kills:
            latest[key].killed.set()
        return latest[key].details()

    def serve_part(opened: OpenDatabase, *arguments: Any) -> Streamed:
        from pynori.server.sharding.verifying import run_part

        return Streamed(None, run_part(opened, *arguments))

    server.sharding.calls.register(START, serve_start)
    server.sharding.calls.register_for_node(LATEST, serve_latest)
    server.sharding.calls.register("verify part", serve_part, Needs.CURRENT)
