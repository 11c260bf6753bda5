"""The routes of a sharded database that are about indexes."""

from __future__ import annotations

from pynori.http.sharded.rules import Rules, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "PUT /admin/indexes": _NOT_YET,
    "POST /admin/indexes/disable": _NOT_YET,
    "POST /admin/indexes/enable": _NOT_YET,
    "POST /admin/indexes/start": _NOT_YET,
    "POST /admin/indexes/stop": _NOT_YET,
    "DELETE /indexes": _NOT_YET,
    "GET /indexes": _NOT_YET,
    "PUT /indexes": _NOT_YET,
    "RESET /indexes": _NOT_YET,
    "GET /indexes/c-sharp-index-definition": _NOT_YET,
    "DELETE /indexes/errors": _NOT_YET,
    "GET /indexes/errors": _NOT_YET,
    "GET /indexes/fields": _NOT_YET,
    "POST /indexes/has-changed": _NOT_YET,
    "GET /indexes/history": _NOT_YET,
    "GET /indexes/performance": _NOT_YET,
    "GET /indexes/progress": _NOT_YET,
    "GET /indexes/reduce-tree": _NOT_YET,
    "POST /indexes/replace": _NOT_YET,
    "GET /indexes/rolling": _NOT_YET,
    "POST /indexes/set-lock": _NOT_YET,
    "POST /indexes/set-priority": _NOT_YET,
    "GET /indexes/staleness": _NOT_YET,
    "GET /indexes/stats": _NOT_YET,
    "GET /indexes/status": _NOT_YET,
    "GET /indexes/terms": _NOT_YET,
    "POST /indexes/try": _NOT_YET,
}
