"""Pauses the copying of documents to a new instance of a shard when its node runs short of disk space.

A resharding, or the move of a shard to another node, fills a new instance by replication. That *copy* must not take the
space that the serving databases on the node need. Before each replicated batch, the guard therefore *claims* the space
that the batch is expected to take, and measures the disk. If the claims of all copies on the node exceed the spare
space, the batch has to wait.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Shard, State
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.reporting.problems import Problem

# A batch takes a multiple of its size: it goes to the journal, the data file and the indexes, which grow in steps.
WRITE_AMPLIFICATION: Final = 4


@dataclass(slots=True)
class CopySpace:
    """The disk space that all copies on one node share."""

    measure_spare_bytes: Callable[[], Awaitable[int | None]]  # gives None if the node has no disk
    claimed_bytes: int = 0  # by the batches that are being written, which a measurement does not show yet


class CopyGuard:
    """Watches one instance while a resharding or a move fills it. Belongs to its event loop."""

    def __init__(self, shard: Shard, node: str, space: CopySpace) -> None:
        self.pause: str | None = None  # Why the copy is paused, or None if it is not.
        self._database_name = sharding.plain_name(shard.name)
        self._node = node
        self._space = space
        self._is_copy = False

    def follow(self, shard: Shard) -> None:
        """Note from the shard's present state whether this instance is being filled."""
        self._is_copy = shard.state is State.FILLING or shard.topology.is_move_target(self._node)
        if not self._is_copy:
            self.pause = None

    @asynccontextmanager
    async def claim_room(self, size_bytes: int) -> AsyncIterator[bool]:
        """Yield whether a batch of this size may be written. Other copies count its space as used during the block."""
        if not self._is_copy:
            yield True
            return
        claim_bytes = size_bytes * WRITE_AMPLIFICATION
        self._space.claimed_bytes += claim_bytes
        try:
            needed_bytes = self._space.claimed_bytes  # read first, because a claim may end during the measurement
            spare_bytes = await self._space.measure_spare_bytes()
            self.pause = None
            if self._is_copy and spare_bytes is not None and spare_bytes < needed_bytes:
                self.pause = f"the copy is paused, because the databases on node {self._node} need the rest of its disk"
            yield self.pause is None
        finally:
            self._space.claimed_bytes -= claim_bytes

    def problems(self) -> list[Problem]:
        if self.pause is None:
            return []
        cancel = format_command("database shard cancel", self._database_name)
        return [Problem("shard-copy-paused", self.pause, f"Free disk space, and it goes on. To end it, run: {cancel}")]
