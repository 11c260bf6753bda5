"""Gives a restored database its other copies. The restore itself makes one, or one of each shard."""

from __future__ import annotations

import asyncio

from pynori import limits
from pynori.backup.cancellable_work import Check
from pynori.backup.source import Origin
from pynori.cluster.model import strong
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


def has_two_voters(server: Server, name: str) -> bool:
    """Return whether a database or one of its shards needs both of its nodes, since the cluster has no witness."""
    records = server.state.records
    return any(
        len(strong.wanted_voter_tags(records.topology(group), server.state.topology)) == 2
        for group in _groups_of(server, name)
        if records.has(group) and strong.is_strong(records.shared(group))
    )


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
