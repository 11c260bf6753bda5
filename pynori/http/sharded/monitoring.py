"""The routes of a sharded database that report on it, and maintain its files."""

from __future__ import annotations

from collections.abc import Sequence
from functools import reduce
from typing import Any, Final

import msgspec
from pynori_core.documents import merge_vectors

from pynori.http.core.response import Response, json_response
from pynori.http.sharded.orchestrator import Orchestrator
from pynori.http.sharded.rules import ONE_SHARD, Rules, each, own, refused, summed
from pynori.server.server import Server

_NOT_YET = refused("does not support this request")


SHARED_COUNTS: Final = ("CountOfIndexes", "CountOfIdentities", "CountOfCompareExchange")  # each shard reports all


async def statistics(orchestrator: Orchestrator) -> Response:
    parts = [msgspec.json.decode(response.body) for response in await orchestrator.from_each()]
    joined = summed(parts)
    joined["Indexes"] = _index_summaries([summary for part in parts for summary in part["Indexes"]])
    joined |= {name: max(part[name] for part in parts) for name in SHARED_COUNTS if name in joined}
    if "DatabaseId" in joined:
        joined["DatabaseId"] = orchestrator.map.id
        joined["LastIndexingTime"] = _latest(parts)
        joined["DatabaseChangeVector"] = reduce(merge_vectors, (part["DatabaseChangeVector"] or "" for part in parts))
    return json_response(joined)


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


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards."""


_STATISTICS = own(statistics, "each shard")
RULES: Rules = {
    "POST /admin/checkpoint": _NOT_YET,
    "PUT /admin/journals": ONE_SHARD,
    "GET /admin/queries": _NOT_YET,
    "POST /admin/queries/cancel": _NOT_YET,
    "GET /admin/requests": _NOT_YET,
    "GET /admin/slow-queries": _NOT_YET,
    "GET /debug/storage/report": ONE_SHARD,
    "GET /healthcheck": each(summed),
    "GET /instances": _NOT_YET,
    "GET /stats": _STATISTICS,
    "GET /stats/detailed": _STATISTICS,
    "GET /stats/essential": _STATISTICS,
}
