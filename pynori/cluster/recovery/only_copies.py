"""Keeps a member that starts on old files from serving the databases of which it seems to have the only copy.

Such a database may have become strong since, and would lose the writes that this node acknowledges alone. Only a
multi-master database is meant to serve without confirmation, since it merges them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pynori.cluster.model import strong, topology
from pynori.cluster.model.records import instances
from pynori.cluster.recovery.local_node import LocalNode
from pynori.errors import PynoriError
from pynori.runtime.scheduling.tasks import Tasks

_RETRY_S: Final = 0.1


class OnlyCopies:
    """The databases of one node that wait for the cluster. A `key` is the name of a database in lower case."""

    def __init__(self, node: LocalNode) -> None:
        self._node = node
        self._waiting: set[str] = set()
        self._tasks = Tasks()
        self.on_release: Callable[[], None] = lambda: None

    def hold(self) -> None:
        """Make the databases wait until this node has the present state of the cluster."""
        tag = topology.tag_of(self._node.topology, self._node.driver.node_id)
        for key, record in self._node.tables["records"].items():
            serves_alone = not strong.is_strong(record) and strong.setting_of(record) != strong.EVENTUAL
            if serves_alone and tag in instances(record):
                self._waiting.add(key)
        if self._waiting:
            self._tasks.start("confirmation of the only copies", self._confirm())

    async def close(self) -> None:
        await self._tasks.cancel()

    async def _confirm(self) -> None:
        while self._waiting:
            with suppress(PynoriError):
                await self._node.driver.read_barrier()
                self.release()
            await asyncio.sleep(_RETRY_S)

    def release(self) -> None:
        if self._waiting:
            self._waiting.clear()
            self.on_release()

    def refusal(self, key: str) -> str:
        """Return why this node must not act on its record of a database, or ""."""
        if key not in self._waiting:
            return ""
        return (
            "this node was started from files that were moved, copied or rolled back, and the database may have other "
            "copies by now. Start a majority of the cluster. To go on without, run: pynori cluster resume-voting"
        )
