"""The routes of a sharded database that move data in bulk: bulk inserts, imports, exports, dumps and backups.

Most of them are forwarded to any one shard. That shard passes the writes of an import on to the others, and gathers a
dump or a backup from all of them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any, Final

import msgspec

from pynori.http.core.response import Answer, Response, json_response, settle
from pynori.http.handlers.items import ids_of
from pynori.http.sharding import exports
from pynori.http.sharding.forwarding import run_here, shard_request
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.rules import ANY_SHARD, DEFINITION, Rules, own
from pynori.server.server import Server
from pynori.server.transfer.sharding import restores as shard_restores
from pynori.sharding.shards import together

_DUMPS: Final = "pynori.server.transfer.sharding.dumps"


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


async def back_up(orchestrator: Orchestrator) -> Answer:
    """Run a request about backups on this node, whose folders it may name. A node without a shard passes it on."""
    request = orchestrator.request
    for opened in request.server.sharding.local_instances(orchestrator.map.name):
        if opened.shard.instance is not None and opened.shard.instance.shard.is_current and not opened.is_retired:
            return await settle(run_here(opened, shard_request(request)))
    return await settle(orchestrator.forward(orchestrator.any_shard()))


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""
    calls = server.sharding.calls
    calls.register(exports.CALL, partial(exports.serve_export, server), takes_input=True)
    calls.register("dump", partial(_imported(_DUMPS, "serve_dump"), server), takes_input=True)
    calls.register("dumped collections", _imported(_DUMPS, "serve_collections"))
    calls.register_for_node(shard_restores.CHECK, partial(shard_restores.serve_check, server))
    calls.register_for_node(shard_restores.FILL, partial(shard_restores.serve_fill, server))


def _imported(module: str, name: str) -> Callable[..., Any]:
    """Return a function whose module is imported by its first call, which saves that time when a server starts."""
    return lambda *arguments: getattr(import_module(module), name)(*arguments)


_BACKUP = own(back_up, "any shard")

RULES: Rules = {
    "POST /admin/backup": _BACKUP,
    "POST /admin/backup/database": _BACKUP,
    "POST /admin/backup/stream": _BACKUP,
    "POST /admin/backup/test": _BACKUP,
    "POST /admin/periodic-backup": DEFINITION,
    "POST /bulk_insert": ANY_SHARD,
    "POST /docs/versions": own(versions, "by id"),
    "GET /export": own(exports.export, "each shard"),
    "POST /import": ANY_SHARD,
    "POST /import/extensions": ANY_SHARD,
    "POST /import/rules": DEFINITION,
    "POST /smuggler/export": ANY_SHARD,
    "POST /smuggler/import": DEFINITION,
    "POST /smuggler/import/csv": ANY_SHARD,
    "POST /smuggler/preview": ANY_SHARD,
    "POST /studio/sample-data": DEFINITION,
}
