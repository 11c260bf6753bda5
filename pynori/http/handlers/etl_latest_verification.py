"""The latest verification of a task, from any node. Each request is passed on to the node that runs the task."""

from __future__ import annotations

from collections.abc import Callable
from urllib.parse import quote

from pynori.errors import NodesNotReachable
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers import etl_verify_operation
from pynori.http.handlers.databases import record_of
from pynori.replication.relay import relay
from pynori.server.base.operations import Operation
from pynori.server.tasks.etl.kinds import etl_task_named
from pynori.server.tasks.responsible import responsible_node


async def start(request: Request) -> Response:
    """Start to verify an ETL task or a CDC sink, on whichever node runs it."""
    return await _on_responsible_node(request, etl_verify_operation.verify)


async def state(request: Request) -> Response:
    """Return the progress or the result of a task's latest verification, from the node that runs the task."""

    def describe(request: Request) -> Response:
        operation = _latest(request)
        return json_response({"Verification": None if operation is None else operation.details()})

    return await _on_responsible_node(request, describe)


async def cancel(request: Request) -> Response:
    """Cancel the running verification of a task."""

    def kill(request: Request) -> Response:
        operation = _latest(request)
        if operation is None or operation.status != "InProgress":
            return json_response({"WasRunning": False})
        operation.killed.set()
        return json_response({"WasRunning": True})

    return await _on_responsible_node(request, kill)


def _latest(request: Request) -> Operation | None:
    _, task = etl_task_named(record_of(request), request.required("configurationname"))
    return request.open_database().etl.latest_verifications.get(task.status_id)


async def _on_responsible_node(request: Request, handle: Callable[[Request], Response]) -> Response:
    """Handle a request here, or pass it on. With `here` it has been passed on already, and goes no further."""
    record = record_of(request)
    cluster = request.server.state
    _, task = etl_task_named(record, request.required("configurationname"))
    node = responsible_node(record, task.id)
    if not node or node == cluster.node_tag or request.flag("here"):
        return handle(request)
    request.note(node=node)
    path = request.route.path.replace("{db}", quote(record["DatabaseName"], safe=""))
    query = {"configurationName": task.name, "here": "true"}
    url = cluster.node_urls(cluster.url)[node]
    response = await relay(url, cluster.tls, path, query, request.route.method, body=bytes(request.body) or None)
    if response is None:
        raise NodesNotReachable(f"node {node}, which runs the task '{task.name}', does not respond")
    return Response(200, response)
