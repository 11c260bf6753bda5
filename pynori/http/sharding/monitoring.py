"""The routes of a sharded database that report on it, and maintain its files."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial, reduce
from typing import Any, Final

import msgspec
from pynori_core.documents import merge_vectors

from pynori.http.core.read_fields import READ_CONSISTENCY
from pynori.http.core.response import Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.handlers.instances import reports_of
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.rules import HERE, ONE_SHARD, Rules, each, own, summed
from pynori.server.server import Server
from pynori.sharding.shards import together

SHARED_COUNTS: Final = ("CountOfIndexes", "CountOfIdentities", "CountOfCompareExchange")  # each shard reports all


async def statistics(orchestrator: Orchestrator) -> Response:
    parts = [msgspec.json.decode(response.body) for response in await _read_statistics(orchestrator)]
    joined = summed(parts)
    joined["Indexes"] = _index_summaries([summary for part in parts for summary in part["Indexes"]])
    joined |= {name: max(part[name] for part in parts) for name in SHARED_COUNTS if name in joined}
    if "DatabaseId" in joined:
        joined["DatabaseId"] = orchestrator.map.id
        joined["LastIndexingTime"] = _latest(parts)
        joined["DatabaseChangeVector"] = reduce(merge_vectors, (part["DatabaseChangeVector"] or "" for part in parts))
    return json_response(joined)


async def _read_statistics(orchestrator: Orchestrator) -> list[Response]:
    """Read a cut. Without the header field, a member that no majority answers would report what it has."""
    fields = {READ_CONSISTENCY: b"strong"} | orchestrator.request.fields
    return await orchestrator.at_cut(partial(orchestrator.from_each, fields=fields))


def _index_summaries(summaries: Sequence[Any]) -> list[Any]:
    """Join the lines of each index. It is stale if it is on any shard, and a state other than Normal prevails."""
    by_name: dict[str, list[Any]] = {}
    for summary in summaries:
        by_name.setdefault(summary["Name"], []).append(summary)
    return [
        {
            **min(own, key=lambda summary: (summary["State"] != "Error", summary["State"] == "Normal")),
            "IsStale": any(summary["IsStale"] for summary in own),
            "LastIndexingTime": _latest(own),
        }
        for own in by_name.values()
    ]


def _latest(parts: Sequence[Any]) -> str | None:
    return max(part["LastIndexingTime"] or "" for part in parts) or None


async def checkpoint(orchestrator: Orchestrator) -> Response:
    server = orchestrator.request.server
    for opened in list(server.sharding.local_instances(orchestrator.map.name)):
        await asyncio.to_thread(opened.database.checkpoint)
    return json_response({"NodeTag": server.node_tag})


async def instances(orchestrator: Orchestrator) -> Response:
    """List the instances of all shards, also of those that are down."""
    request = orchestrator.request
    tag = request.tag_of(request.text("node"))
    shards = [shard for shard in orchestrator.map.shards if not tag or tag in shard.topology.instances]
    reports = await together(reports_of(request, shard.name, shard.topology) for shard in shards)
    nodes = [{**node, "Shard": shard.number} for shard, own in zip(shards, reports, strict=True) for node in own]
    return json_response(shown_to(request, {"Nodes": nodes}))


def register(server: Server) -> None:
    """These routes need no calls of their own."""


_STATISTICS = own(statistics, "each shard")
RULES: Rules = {
    "POST /admin/checkpoint": own(checkpoint, "this node's shards"),
    "PUT /admin/journals": ONE_SHARD,
    "GET /admin/queries": HERE,
    "POST /admin/queries/cancel": HERE,
    "GET /admin/requests": HERE,
    "GET /admin/slow-queries": HERE,
    "GET /debug/storage/report": ONE_SHARD,
    "GET /healthcheck": each(summed),
    "GET /instances": own(instances, "each shard"),
    "GET /stats": _STATISTICS,
    "GET /stats/detailed": _STATISTICS,
    "GET /stats/essential": _STATISTICS,
}
