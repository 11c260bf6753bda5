"""Pauses the copy that fills an instance of a shard before it takes the space that serving databases need."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from pynori.cluster.model import database_topology, sharding
from pynori.cluster.model.sharding import Shard, State
from pynori.errors import DiskFull
from pynori.runtime.commands import format_command
from pynori.runtime.problems import Problem

# Returns the bytes that copies may still take on this node, or None if it has no disk.
MeasureSpareBytes = Callable[[], Awaitable[int | None]]


class CopyGuard:
    """Watches one instance while a resharding or a move fills it. Belongs to its event loop."""

    def __init__(self, shard: Shard, node: str, measure_spare_bytes: MeasureSpareBytes) -> None:
        self.pause: str | None = None  # why the instance takes no more
        self._database_name = sharding.plain_name(shard.name)
        self._node = node
        self._measure_spare_bytes = measure_spare_bytes
        self._is_copy = False

    def follow(self, shard: Shard) -> None:
        known = shard.topology
        is_moving_here = self._node in known["Promotables"] and self._node in database_topology.moves(known).values()
        self._is_copy = shard.state is State.FILLING or is_moving_here
        if not self._is_copy:
            self.pause = None

    async def admit(self, size_bytes: int) -> None:
        """Raise DiskFull if the copy has no room for so many bytes. Its sender then tries again until it has."""
        if not self._is_copy:
            return
        spare_bytes = await self._measure_spare_bytes()
        self.pause = None
        if self._is_copy and spare_bytes is not None and spare_bytes <= size_bytes:
            self.pause = f"the copy is paused, because the databases on node {self._node} need the rest of its disk"
            raise DiskFull(self.pause)

    def problems(self) -> list[Problem]:
        if self.pause is None:
            return []
        cancel = format_command("database shard cancel", self._database_name)
        return [Problem("shard-copy-paused", self.pause, f"Free disk space, and it goes on. To end it, run: {cancel}")]
