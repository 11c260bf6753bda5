"""The routes of a sharded database that are about indexes."""

from __future__ import annotations

from pynori.http.sharded.rules import ANY_SHARD, DEFINITION, Rules, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "PUT /admin/indexes": DEFINITION,
    "POST /admin/indexes/disable": DEFINITION,
    "POST /admin/indexes/enable": DEFINITION,
    "POST /admin/indexes/start": _NOT_YET,
    "POST /admin/indexes/stop": _NOT_YET,
    "DELETE /indexes": DEFINITION,
    "GET /indexes": ANY_SHARD,
    "PUT /indexes": DEFINITION,
    "RESET /indexes": _NOT_YET,
    "GET /indexes/c-sharp-index-definition": ANY_SHARD,
    "DELETE /indexes/errors": _NOT_YET,
    "GET /indexes/errors": _NOT_YET,
    "GET /indexes/fields": _NOT_YET,
    "POST /indexes/has-changed": ANY_SHARD,
    "GET /indexes/history": ANY_SHARD,
    "GET /indexes/performance": _NOT_YET,
    "GET /indexes/progress": _NOT_YET,
    "GET /indexes/reduce-tree": _NOT_YET,
    "POST /indexes/replace": _NOT_YET,
    "GET /indexes/rolling": _NOT_YET,
    "POST /indexes/set-lock": DEFINITION,
    "POST /indexes/set-priority": DEFINITION,
    "GET /indexes/staleness": _NOT_YET,
    "GET /indexes/stats": _NOT_YET,
    "GET /indexes/status": _NOT_YET,
    "GET /indexes/terms": _NOT_YET,
    "POST /indexes/try": _NOT_YET,
}
