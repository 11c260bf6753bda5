"""The routes of a sharded database that deliver changes: subscriptions and watches."""

from __future__ import annotations

from pynori.http.core.response import Response
from pynori.http.handlers import topology
from pynori.http.sharding import changes, subscriptions, watches
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.rules import DEFINITION, HERE, Rules, own
from pynori.server.server import Server
from pynori.server.sharding import change_sessions, subscription_sessions
from pynori.server.sharding.calls import Needs
from pynori.server.tasks.subscriptions import START, start_in


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""
    calls = server.sharding.calls
    calls.register(START, lambda opened, start: start_in(opened.database, start))
    calls.register(subscription_sessions.SUBSCRIBE, subscription_sessions.subscribe, Needs.CURRENT, takes_input=True)
    calls.register(subscriptions.STATUSES, subscriptions.serve_statuses, Needs.CURRENT)
    calls.register(change_sessions.POSITION, change_sessions.present_position)
    calls.register(change_sessions.WATCH, change_sessions.watch, takes_input=True)
    calls.register(
        change_sessions.WATCH_OPERATIONS, change_sessions.OperationWatches(server.sharding).begin, Needs.OPEN
    )


def _tcp_address(orchestrator: Orchestrator) -> Response:
    return topology.tcp(orchestrator.request)


RULES: Rules = {
    "GET /changes": own(changes.connect, "each shard"),
    "GET /changes/page": own(watches.page, "each shard"),
    "POST /changes/page": own(watches.page, "each shard"),
    "GET /info/tcp": own(_tcp_address, "orchestrator"),
    "DELETE /subscription-tasks": DEFINITION,
    "POST /subscription-tasks/state": DEFINITION,
    "DELETE /subscriptions": DEFINITION,
    "GET /subscriptions": own(subscriptions.list_all, "each shard"),
    "PUT /subscriptions": DEFINITION,
    "GET /subscriptions/connection-details": own(subscriptions.connection_details, "each shard"),
    "POST /subscriptions/drop": DEFINITION,
    "GET /subscriptions/state": own(subscriptions.state, "each shard"),
    "POST /subscriptions/try": own(subscriptions.preview, "each shard"),
    "POST /subscriptions/update": DEFINITION,
    "GET /subscriptions/worker": HERE,
}
