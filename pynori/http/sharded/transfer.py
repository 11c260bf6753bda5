"""The routes of a sharded database that move data in bulk: bulk inserts, imports, exports, dumps and backups.

Most of them run on any shard. That sends the writes of an import to the others, and gathers a dump or a backup from
all of them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any, Final

import msgspec

from pynori.http.core.response import Response, json_response
from pynori.http.handlers.items import ids_of
from pynori.http.sharded import exports
from pynori.http.sharded.orchestrator import Orchestrator
from pynori.http.sharded.rules import ANY_SHARD, DEFINITION, Rules, own, refused
from pynori.orchestrator.shards import together
from pynori.server.server import Server

_DUMPS: Final = "pynori.server.transfer.shard_dumps"


async def versions(orchestrator: Orchestrator) -> Response:
    ids = ids_of(orchestrator.request)
    groups = orchestrator.by_shard(ids)
    results = await together(orchestrator.json(shard, body=msgspec.json.encode(held)) for shard, held in groups)
    version_of = {
        id: version
        for (_, held), result in zip(groups, results, strict=True)
        for id, version in zip(held, result, strict=True)
    }
    return json_response([version_of[id] for id in ids])


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""
    calls = server.sharding.calls
    calls.register(exports.CALL, partial(exports.serve_export, server), takes_input=True)
    calls.register("dump", partial(_imported(_DUMPS, "serve_dump"), server), takes_input=True)
    calls.register("dumped collections", _imported(_DUMPS, "serve_collections"))


def _imported(module: str, name: str) -> Callable[..., Any]:
    """Return a function whose module is imported by its first call, which saves that time when a server starts."""
    return lambda *arguments: getattr(import_module(module), name)(*arguments)


_NO_COPY = refused(
    "cannot be copied item by item, because each shard has its own etags. "
    "Use 'pynori export' and 'pynori import', or a dump."
)
_NOT_YET = refused("does not support this request")

RULES: Rules = {
    "POST /admin/backup": _NOT_YET,
    "POST /admin/backup/database": _NOT_YET,
    "POST /admin/backup/test": _NOT_YET,
    "GET /admin/items": _NO_COPY,
    "POST /admin/items": _NO_COPY,
    "POST /admin/items/chunks": _NO_COPY,
    "POST /admin/periodic-backup": _NOT_YET,
    "POST /bulk_insert": ANY_SHARD,
    "POST /docs/versions": own(versions, "by id"),
    "GET /export": own(exports.export, "each shard"),
    "POST /import": ANY_SHARD,
    "POST /import/extensions": ANY_SHARD,
    "POST /smuggler/export": ANY_SHARD,
    "POST /smuggler/import": DEFINITION,
    "POST /smuggler/import/csv": ANY_SHARD,
    "POST /smuggler/preview": ANY_SHARD,
    "POST /studio/sample-data": DEFINITION,
}
