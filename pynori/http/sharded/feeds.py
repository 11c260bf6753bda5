"""The routes of a sharded database that deliver changes: subscriptions and watches."""

from __future__ import annotations

from pynori.http.sharded.rules import Rules, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "GET /changes": _NOT_YET,
    "GET /changes/page": _NOT_YET,
    "GET /info/tcp": _NOT_YET,
    "DELETE /subscription-tasks": _NOT_YET,
    "POST /subscription-tasks/state": _NOT_YET,
    "DELETE /subscriptions": _NOT_YET,
    "GET /subscriptions": _NOT_YET,
    "PUT /subscriptions": _NOT_YET,
    "GET /subscriptions/connection-details": _NOT_YET,
    "POST /subscriptions/drop": _NOT_YET,
    "GET /subscriptions/state": _NOT_YET,
    "POST /subscriptions/try": _NOT_YET,
    "POST /subscriptions/update": _NOT_YET,
    "GET /subscriptions/worker": _NOT_YET,
}
