"""The supervisor of databases: what it decided and why, what it knows of the nodes, and how to suspend it."""

from __future__ import annotations

from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response


def decisions(request: Request) -> Response:
    """Return the latest decisions of the supervisor with their reasons, the oldest first."""
    state = request.server.state
    return json_response(
        {
            "LeaderNode": state.leader_tag or None,
            "Term": state.driver.term,
            "Suspended": state.decisions.are_suspended,
            "ObserverLog": [
                {
                    "Iteration": each["index"],
                    "Date": each["at"],
                    "Term": each["term"],
                    "Database": each["database"],
                    "Node": each["tag"],
                    "Kind": each["kind"],
                    "Message": state.naming.names.apply(f"{each['kind']} of node {each['tag']}: {each['reason']}"),
                }
                for each in state.decisions.last()
            ],
        }
    )


async def suspend(request: Request) -> Response:
    """Suspend the supervisor, or let it continue."""
    await request.server.state.decisions.suspend(request.flag("value"))
    return json_response({"Suspended": request.server.state.decisions.are_suspended})


def maintenance(request: Request) -> Response:
    """Return what the leader knows of the nodes and their databases. Only the leader responds."""
    return json_response(request.server.supervision.health())
