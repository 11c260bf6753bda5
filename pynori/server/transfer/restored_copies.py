"""Gives a restored database its other copies. The restore itself makes one, or one of each shard."""

from __future__ import annotations

import asyncio
from typing import Any

from pynori import limits
from pynori.backup.cancellable_work import Check
from pynori.backup.source import Origin
from pynori.cluster.model import strong, topology
from pynori.errors import Unavailable
from pynori.server.server import Server


def wanted_copy_count(server: Server, asked_count: int | None, origin: Origin) -> int:
    """Return the number of copies that was asked for, or else that of a new database, or the original's if larger."""
    cluster = server.state.topology
    original_count = origin.copy_count or len(origin.urls)
    return strong.copy_count(asked_count or max(original_count, strong.copy_count(None, cluster)), cluster)


def _groups_of(server: Server, name: str) -> list[str]:
    shard_map = server.state.sharded.get(name)
    return [name] if shard_map is None else [shard.name for shard in shard_map.all_shards()]


def describe_copies(server: Server, name: str) -> dict[str, Any]:
    """Return the fields of a restore's result that say which copies are yet to be made, and what that means."""
    records = server.state.records
    groups = list(filter(records.has, _groups_of(server, name)))
    fields: dict[str, Any] = {}
    if awaited := sorted({tag for group in groups for tag in records.topology(group).promotables}):
        fields["AwaitedNodes"] = awaited
        fields["CompleteCopies"] = min(len(records.topology(group).members) for group in groups)
    if any(_lacks_failover(server, group) for group in groups):
        fields["HasFailover"] = False
        fields["AbsentNodes"] = server.state.away()
    return fields


def _lacks_failover(server: Server, group: str) -> bool:
    """Return whether a group that is to have several copies would stop if one more node failed."""
    state = server.state
    placed = state.records.topology(group)
    if len(placed.instances) < 2:
        return False
    if not strong.is_strong(state.records.shared(group)):
        return len(set(placed.members).difference(state.away())) < 2
    voters = set(strong.wanted_voter_tags(placed, state.topology))
    return len(voters.difference(state.away())) <= topology.quorum(len(voters))


async def add_copies(server: Server, name: str, count: int, check: Check) -> None:
    """Add instances until each group of a database has `count`, and wait until those on live nodes are members."""
    state = server.state
    groups = _groups_of(server, name)
    for group in groups:
        for _ in range(count - len(state.records.instances(group))):
            await server.databases.add_instance(group, None, None)
    while state.records.has(name) and strong.is_converting(state.records.shared(name)):
        if state.away() and (reason := strong.conversion_of(state.records.shared(name)).waits_for):
            raise Unavailable(f"it gets its copies when it is strong, and that waits: {reason}")
        check()
        await asyncio.sleep(limits.BACKUP_POLL_MS / 1_000)
    for group in groups:
        while state.records.has(group) and set(state.records.topology(group).promotables) - set(state.away()):
            check()
            await asyncio.sleep(limits.BACKUP_POLL_MS / 1_000)
