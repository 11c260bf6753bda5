"""Describes a sharded database for people: its shards with their sizes and nodes, and its resharding."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from pynori.cluster.model import database_topology, sharding, strong
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.server.sharding.changes import Plan
from pynori.sharding.resharding import (
    CannotFinish,
    NotReady,
    Report,
    check_nearly_current,
    copy_pause,
    feed_name,
    report_of,
    targets_of,
)
from pynori.sharding.shards import Shards

REPORT_S_MAX: Final = 3.0


async def describe(shards: Shards, shard_map: ShardMap) -> dict[str, Any]:
    """Return the state of all groups. One that is down is listed with the reason."""
    groups = await asyncio.gather(*(_describe_group(shards, group) for group in shard_map.groups))
    return {
        "DatabaseName": shard_map.name,
        "Consistency": strong.EVENTUAL if any(shard.awaits_log for shard in shard_map.shards) else strong.STRONG,
        "Shards": groups,
        "LostBuckets": shard_map.lost,
        "Resharding": shard_map.resharding and {**shard_map.resharding, **await progress(shards, shard_map)},
        "LastResharding": shard_map.settings["LastResharding"],
    }


async def summary(shards: Shards, shard_map: ShardMap) -> dict[str, Any]:
    """Return the state, the number of documents and the size, as the list of databases has them."""
    groups = await asyncio.gather(*(_describe_group(shards, shard) for shard in shard_map.shards))
    errors = [group["Error"] for group in groups if group["Error"]]
    if shard_map.lost:
        errors.append(f"the shard with the buckets {sharding.describe(shard_map.lost)} was lost")
    if errors:
        return {"State": "failed" if len(errors) >= len(groups) else "partly online", "LoadError": errors[0]}
    return {
        "State": "online",
        "DocumentsCount": sum(group["DocumentCount"] for group in groups),
        "TotalSize": {"SizeInBytes": sum(group["SizeInBytes"] for group in groups)},
    }


async def _describe_group(shards: Shards, group: Shard) -> dict[str, Any]:
    described = {
        "Number": group.number,
        "Name": group.name,
        "State": group.state.value,
        "Buckets": group.buckets,
        "Members": group.topology.members,
        "Promotables": group.topology.promotables,
        "Rehabs": group.topology.rehabs,
        "Moves": {**database_topology.awaited_moves(group.topology), **group.topology.moves},
        "Unreachable": [tag for tag in group.topology.instances if not shards.network.is_reachable(tag)],
    }
    described["CopyPause"] = await copy_pause(shards, group, list(group.topology.moves.values()))
    try:
        report = await _report(shards, group, shards.preferred_node(group))
    except NotReady as error:
        return {**described, "DocumentCount": None, "SizeInBytes": None, "Error": str(error)}
    return {**described, "DocumentCount": report.document_count, "SizeInBytes": report.size_bytes, "Error": None}


async def _report(shards: Shards, group: Shard, node: str) -> Report:
    try:
        async with asyncio.timeout(REPORT_S_MAX):
            return await report_of(shards, group, node)
    except TimeoutError:
        raise NotReady(f"{group.title} on node {node} does not respond") from None


async def progress(shards: Shards, shard_map: ShardMap) -> dict[str, Any]:
    """Return how many etags of the sources the targets have received, of how many, and what the switch waits for."""
    processed = total = 0
    with suppress(NotReady):  # the check below names the cause
        for source in shard_map.sources:
            report = await _report(shards, source, source.members[0])
            for target in targets_of(shard_map, source):
                processed += report.fed.get(feed_name(target, target.members[0]), 0)
                total += report.last_etag
    try:
        async with asyncio.timeout(REPORT_S_MAX):
            await check_nearly_current(shards, shard_map)
        waiting_for = "the switch is next"
    except (NotReady, CannotFinish) as error:
        waiting_for = str(error)
    except TimeoutError:
        waiting_for = "a node does not respond"
    return {"Processed": processed, "Total": total, "WaitingFor": waiting_for}


def describe_plan(plan: Plan) -> dict[str, Any]:
    """Return the new shards of a resharding that has not begun, and what they would take of each node's room."""
    shards = list(zip(plan.change.wanted, plan.members, plan.sizes, strict=True))
    return {
        "DatabaseName": plan.change.name,
        "Reason": plan.change.reason,
        "Sources": [source.number for source in plan.change.sources],
        "Shards": [
            {"Buckets": buckets, "Members": members, "SizeInBytes": size} for (buckets, _), members, size in shards
        ],
        "Nodes": [
            {
                "NodeTag": tag,
                "NeededBytes": sum(size for _, members, size in shards if tag in members),
                "SpareBytes": spare_bytes,
            }
            for tag, spare_bytes in plan.room.spare_bytes.items()
        ],
    }


def shown_record(shard_map: ShardMap, record: Record) -> Record:
    """Return the record that clients read of a sharded database, in RavenDB's form. `record` is that of any shard."""
    topology = shard_map.shown_topology.stored
    ranges = sorted((start, shard.number) for shard in shard_map.shards for start, _ in shard.buckets)
    shown = {
        "Shards": {str(shard.number): shard.topology.for_clients() for shard in shard_map.shards},
        "Orchestrator": {"Topology": topology},
        "BucketRanges": [{"BucketRangeStart": start, "ShardNumber": number} for start, number in ranges],
        "Prefixed": [],
        "BucketMigrations": {},
        "MigrationCutOffIndex": 0,
        "DatabaseId": shard_map.id,
    }
    return {
        **sharding.without_sharding(record),
        "DatabaseName": shard_map.name,
        "Topology": topology,
        "Sharding": shown,
    }
