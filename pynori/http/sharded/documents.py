"""The routes of a sharded database that read documents and their extensions."""

from __future__ import annotations

from pynori.http.sharded.rules import Rules, by_id, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "DELETE /admin/revisions": _NOT_YET,
    "POST /admin/revisions/config/enforce": _NOT_YET,
    "GET /attachments": by_id("id"),
    "POST /attachments": _NOT_YET,
    "POST /attachments/bulk": _NOT_YET,
    "GET /collections/docs": _NOT_YET,
    "GET /collections/preview": _NOT_YET,
    "GET /collections/stats": _NOT_YET,
    "GET /collections/stats/detailed": _NOT_YET,
    "GET /counters": by_id("docid"),
    "POST /counters": _NOT_YET,
    "GET /docs": by_id("id"),
    "HEAD /docs": by_id("id"),
    "POST /docs": _NOT_YET,
    "GET /docs/size": _NOT_YET,
    "DELETE /replication/conflicts": _NOT_YET,
    "GET /replication/conflicts": _NOT_YET,
    "PUT /replication/conflicts": _NOT_YET,
    "GET /revisions": _NOT_YET,
    "GET /revisions/bin": _NOT_YET,
    "GET /revisions/count": _NOT_YET,
    "GET /revisions/resolved": _NOT_YET,
    "POST /revisions/revert": _NOT_YET,
    "POST /revisions/revert/docs": _NOT_YET,
    "POST /schema-validation/validate": _NOT_YET,
    "GET /streams/docs": _NOT_YET,
    "GET /streams/timeseries": _NOT_YET,
    "GET /timeseries": _NOT_YET,
    "GET /timeseries/ranges": _NOT_YET,
    "GET /timeseries/stats": _NOT_YET,
}
