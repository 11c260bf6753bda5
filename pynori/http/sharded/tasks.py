"""The routes of a sharded database that are about ongoing tasks."""

from __future__ import annotations

from pynori.http.sharded.rules import Rules, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "PUT /admin/cdc-sink": _NOT_YET,
    "POST /admin/cdc-sink/dry-run": _NOT_YET,
    "POST /admin/cdc-sink/schema": _NOT_YET,
    "POST /admin/cdc-sink/test": _NOT_YET,
    "PUT /admin/etl": _NOT_YET,
    "RESET /admin/etl": _NOT_YET,
    "POST /admin/etl/olap/test": _NOT_YET,
    "POST /admin/etl/queue/test": _NOT_YET,
    "POST /admin/etl/raven/test": _NOT_YET,
    "POST /admin/etl/retry": _NOT_YET,
    "POST /admin/etl/sql/test": _NOT_YET,
    "DELETE /admin/etl/verification": _NOT_YET,
    "GET /admin/etl/verification": _NOT_YET,
    "POST /admin/etl/verification": _NOT_YET,
    "POST /admin/etl/verify": _NOT_YET,
    "POST /admin/replication/pause": _NOT_YET,
    "DELETE /admin/tasks": _NOT_YET,
    "POST /admin/tasks/external-replication": _NOT_YET,
    "POST /admin/tasks/move": _NOT_YET,
    "POST /admin/tasks/state": _NOT_YET,
    "GET /etl/failures": _NOT_YET,
    "GET /etl/stats": _NOT_YET,
    "GET /replication/active-connections": _NOT_YET,
    "GET /task": _NOT_YET,
    "GET /tasks": _NOT_YET,
}
