"""All instances of a database in one response, whichever node is asked."""

from __future__ import annotations

from pynori.cluster.model.database_topology import instances
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.handlers.databases import record_of


async def status(request: Request) -> Response:
    """Return the lag of each instance's indexes, replication links and tasks, or those of `node`."""
    from pynori.server.monitor.reports import Question

    record, relay, tag = record_of(request), request.server.relay, request.tag_of(request.text("node"))
    tags = [relay.known(tag)] if tag else instances(record["Topology"])
    found = await relay.ask_all(Question("instance", database=record["DatabaseName"]), tags)
    return json_response(shown_to(request, {"Nodes": found}))
