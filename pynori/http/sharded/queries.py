"""The routes of a sharded database that run queries."""

from __future__ import annotations

from pynori.http.sharded.rules import Rules, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "GET /collections/export": _NOT_YET,
    "POST /debug/queries/kill": _NOT_YET,
    "GET /debug/queries/running": _NOT_YET,
    "DELETE /queries": _NOT_YET,
    "GET /queries": _NOT_YET,
    "PATCH /queries": _NOT_YET,
    "POST /queries": _NOT_YET,
    "POST /queries/check": _NOT_YET,
    "POST /queries/page": _NOT_YET,
    "POST /queries/preview": _NOT_YET,
    "POST /queries/try": _NOT_YET,
    "POST /queries/values": _NOT_YET,
    "GET /streams/queries": _NOT_YET,
    "POST /streams/queries": _NOT_YET,
}
