"""Tells the cluster that this node no longer serves a deleted strong database whose name is still reserved.

The end of the sequence usually frees the name first. This is for a sequence that has no majority to end it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import strong
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases

_PAUSE_S: Final = 2.0  # before each attempt, so that an ordinary deletion needs none


class ReservedNames(Service):
    def __init__(self, databases: Databases, state: ClusterState) -> None:
        self._databases = databases
        self._state = state
        self._changed = asyncio.Event()
        state.listen(self._state_changed)

    def _state_changed(self, changed: Changed) -> None:
        if any(table == "cluster" and key.startswith(strong.RESERVED) for table, key in changed):
            self._changed.set()

    def _own_reservations(self) -> dict[str, dict[str, Any]]:
        """Return the reservations that wait for this node, by lower-case name."""
        return {
            key.removeprefix(strong.RESERVED): reservation
            for key, reservation in self._state.tables["cluster"].items()
            if key.startswith(strong.RESERVED) and self._state.node_tag in reservation["nodes"]
        }

    async def run(self) -> None:
        while True:
            self._changed.clear()
            if not (reservations := self._own_reservations()):
                await self._changed.wait()
                continue
            await asyncio.sleep(_PAUSE_S)
            for name, reservation in reservations.items():
                await self._release(name, reservation["epoch"])

    async def _release(self, name: str, epoch: int) -> None:
        state = self._state
        opened, _ = self._databases.look_up(name)
        if opened is None and strong.reservation_key(name) in state.tables["cluster"]:
            with suppress(PynoriError):  # The next attempt repeats it.
                await state.driver.propose("strong.release", {"name": name, "epoch": epoch, "node": state.node_tag})
