"""Reports on all instances of a database in one response. The node that is asked collects the reports of the others."""

from __future__ import annotations

from typing import Any

from pynori.cluster.model.database_topology import Topology
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.handlers.databases import record_of


async def status(request: Request) -> Response:
    """Return the lag of each instance's indexes, replication links and tasks, or those of `node`."""
    record = record_of(request)
    found = await reports_of(request, record["DatabaseName"], Topology.of_record(record))
    return json_response(shown_to(request, {"Nodes": found}))


async def reports_of(request: Request, name: str, topology: Topology) -> list[dict[str, Any]]:
    from pynori.server.monitor.reports import Question

    relay, tag = request.server.relay, request.tag_of(request.text("node"))
    return await relay.ask_all(Question("instance", database=name), [relay.known(tag)] if tag else topology.instances)
