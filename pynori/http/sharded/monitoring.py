"""The routes of a sharded database that report on it, and maintain its files."""

from __future__ import annotations

from pynori.http.sharded.rules import Rules, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "POST /admin/checkpoint": _NOT_YET,
    "PUT /admin/journals": _NOT_YET,
    "GET /admin/queries": _NOT_YET,
    "POST /admin/queries/cancel": _NOT_YET,
    "GET /admin/requests": _NOT_YET,
    "GET /admin/slow-queries": _NOT_YET,
    "GET /debug/storage/report": _NOT_YET,
    "GET /healthcheck": _NOT_YET,
    "GET /instances": _NOT_YET,
    "GET /stats": _NOT_YET,
    "GET /stats/detailed": _NOT_YET,
    "GET /stats/essential": _NOT_YET,
}
