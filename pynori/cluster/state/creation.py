"""Proposes the creation of a database, whose name a deleted strong one may still reserve."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from pynori import limits
from pynori.cluster.model import sharding, strong
from pynori.cluster.state.replica import Replica
from pynori.errors import OperationFailed


async def propose_creation(replica: Replica, command: str, fields: dict[str, Any], version: int = 1) -> int:
    """Propose a command with a new `record`, and return its raft index. Wait a while for a name that is reserved."""
    try:
        index, _ = await replica.driver.propose(command, fields, version)
    except OperationFailed:  # Before this refusal, this node may not have known of the deletion.
        await _wait_for_name(replica, fields["record"]["DatabaseName"])
        index, _ = await replica.driver.propose(command, fields, version)
    return index


async def _wait_for_name(replica: Replica, name: str) -> None:
    key = strong.reservation_key(name)
    with suppress(TimeoutError):
        async with asyncio.timeout(limits.STRONG_TIMEOUT_MS / 1_000):
            while key in map(sharding.plain_name, replica.tables["cluster"]):
                await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)
