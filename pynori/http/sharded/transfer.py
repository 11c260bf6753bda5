"""The routes of a sharded database that move data in bulk: bulk inserts, imports, exports, dumps and backups."""

from __future__ import annotations

from pynori.http.sharded.rules import ANY_SHARD, Rules, refused
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


RULES: Rules = {
    "POST /admin/backup": _NOT_YET,
    "POST /admin/backup/database": _NOT_YET,
    "POST /admin/backup/test": _NOT_YET,
    "GET /admin/items": _NOT_YET,
    "POST /admin/items": _NOT_YET,
    "POST /admin/items/chunks": _NOT_YET,
    "POST /admin/periodic-backup": _NOT_YET,
    "POST /bulk_insert": ANY_SHARD,
    "POST /docs/versions": _NOT_YET,
    "GET /export": _NOT_YET,
    "POST /import": _NOT_YET,
    "POST /import/extensions": _NOT_YET,
    "POST /smuggler/export": _NOT_YET,
    "POST /smuggler/import": _NOT_YET,
    "POST /smuggler/import/csv": _NOT_YET,
    "POST /smuggler/preview": _NOT_YET,
    "POST /studio/sample-data": _NOT_YET,
}
