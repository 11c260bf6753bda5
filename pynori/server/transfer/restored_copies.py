"""Gives a restored database its other copies. The restore itself makes one, or one of each shard."""

from __future__ import annotations

import asyncio

from pynori import limits
from pynori.backup.cancellable_work import Check
from pynori.backup.source import Origin
from pynori.cluster.model import strong, topology
from pynori.errors import Unavailable
from pynori.server.server import Server


def wanted_copy_count(server: Server, asked_count: int | None, origin: Origin) -> int:
    """Return the number of copies that was asked for, or that the original had, as far as the cluster has nodes.

    The backup of a folder names no number, and gets that of a database which `pynori.open` creates.
    """
    count = asked_count or origin.copy_count or len(origin.urls) or limits.NEW_DATABASE_COPIES
    return max(1, min(count, len(topology.nodes(server.state.topology))))


async def add_copies(server: Server, name: str, count: int, check: Check) -> None:
    """Add instances until each group of a database has `count`, and wait until those on live nodes are members.

    A database that is to be strong becomes so first, so that its copies never take writes independently.
    """
    state = server.state
    while state.records.has(name) and strong.is_converting_in_place(state.records.shared(name)):
        if state.away() and (reason := strong.conversion_of(state.records.shared(name)).waits_for):
            raise Unavailable(f"it is not strong yet: {reason}")
        check()
        await asyncio.sleep(limits.BACKUP_POLL_MS / 1_000)
    shard_map = state.sharded.get(name)
    groups = [name] if shard_map is None else [shard.name for shard in shard_map.all_shards()]
    for group in groups:
        for _ in range(count - len(state.records.instances(group))):
            await server.databases.add_instance(group, None, None)
    for group in groups:
        while state.records.has(group) and set(state.records.topology(group).promotables) - set(state.away()):
            check()
            await asyncio.sleep(limits.BACKUP_POLL_MS / 1_000)
