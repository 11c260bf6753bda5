"""Reads, deletes and reverts revisions in a sharded database, where a request may concern several shards.

For a revert, each shard *plans* the commands for its own documents. One shard collects the plans and writes them as one
batch, so that the revert is atomic.
"""

from __future__ import annotations

from functools import partial
from typing import Final

import msgspec
from pynori_core.documents import Batch

from pynori.documents import revision_upkeep
from pynori.errors import InvalidArgument
from pynori.http.core.response import Reply, Response, encode_json, json_response
from pynori.http.handlers.revision_administration import Reverts, reverts_of
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.server.base.bodies import TEXTS, typed
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.isolation import instance_of
from pynori.sharding.parts import Part
from pynori.sharding.shards import Shards, together

REVERT_CALL: Final = "revert"
PLAN_CALL: Final = "revert plan"


class _Results(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]


def get(orchestrator: Orchestrator) -> Reply:
    if orchestrator.request.texts("changevector"):
        return _by_change_vectors(orchestrator)
    return orchestrator.forward(orchestrator.map.shard_of(orchestrator.request.text("id")))


async def _by_change_vectors(orchestrator: Orchestrator) -> Response:
    """Find revisions by change vector. All shards are asked, because a change vector does not name its document."""
    responses = [response for response in await orchestrator.from_each() if response.status == 200]
    if not responses:
        return Response(404)
    parts = [msgspec.json.decode(response.body, type=_Results).results for response in responses]
    # A shard that lacks a revision has `null` in its place, so the longest candidate is the one that was found.
    return json_response({"Results": [max(candidates, key=len) for candidates in zip(*parts, strict=True)]})


async def delete(orchestrator: Orchestrator) -> Response:
    body = typed(orchestrator.request.json_object(), DocumentIds=TEXTS)
    if not body.get("DocumentIds"):
        raise InvalidArgument("request 'DocumentIds' cannot be null or empty.")
    remaining_ids = body["DocumentIds"]
    total = 0

    async def delete_rest() -> None:
        """Go on with the present map, because a resharding may switch between two shards."""
        nonlocal remaining_ids, total
        orchestrator.map = orchestrator.shards.map
        for shard, ids in orchestrator.by_shard(remaining_ids):
            deleted = await orchestrator.json(shard, body=encode_json({**body, "DocumentIds": ids}))
            total += deleted["TotalDeletes"]
            done = set(ids)
            remaining_ids = [id for id in remaining_ids if id not in done]

    await orchestrator.shards.retrying(delete_rest)
    return json_response({"TotalDeletes": total})


async def revert_documents(orchestrator: Orchestrator) -> Response:
    """Have one shard write the plans of all in one batch."""
    reverts = reverts_of(orchestrator.request)
    shard = orchestrator.map.shard_of(next(iter(reverts.change_vectors)))
    await orchestrator.shards.call(shard, REVERT_CALL, *reverts, writes=True)
    return Response(200)


async def serve_revert(opened: OpenDatabase, *reverts: object) -> None:
    shards = instance_of(opened).shards
    plan = partial(_joined_plan, shards, msgspec.convert(reverts, Reverts))
    await revision_upkeep.write_revert(opened.database, partial(shards.retrying, plan))


async def _joined_plan(shards: Shards, reverts: Reverts) -> Batch:
    """Ask each shard for the plan for its documents, and return all their commands as one batch."""
    shard_map = shards.map
    by_shard: dict[int, dict[str, str]] = {}
    for id, vector in reverts.change_vectors.items():
        by_shard.setdefault(shard_map.shard_of(id).number, {})[id] = vector
    parts = await together(
        shards.call(shard_map.numbered(number), PLAN_CALL, vectors, reverts.expected, reverts.keeps_current)
        for number, vectors in by_shard.items()
    )
    return Part([command for part in parts for command in msgspec.convert(part, Part).commands], grows=True).batch()


async def serve_plan(opened: OpenDatabase, *reverts: object) -> Part:
    batch = await revision_upkeep.plan_revert(opened.database, *msgspec.convert(reverts, Reverts))
    return Part.of(batch, list(range(len(batch))))
