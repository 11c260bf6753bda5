"""Tells the cluster that this node no longer serves a deleted instance, which may free its name.

`cluster/commands/held_names.py` says which nodes hold a name. The reservation of a strong database usually ends with
its sequence, and needs this only if that has no majority.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from pynori.cluster.commands import held_names
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import strong
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases

_RETRY_S: Final = 0.25
_RESERVATION_PAUSE_S: Final = 2.0  # so that an ordinary deletion of a strong database needs no release


class NameReleases(Service):
    """Has one task for each name that waits for this node, so that a database which closes slowly delays no other."""

    def __init__(self, databases: Databases, state: ClusterState) -> None:
        self._databases = databases
        self._state = state
        self._changed = asyncio.Event()
        self._tasks = Tasks()
        self._running: set[str] = set()  # the names that have a task
        state.listen(self._state_changed)

    def _state_changed(self, changed: Changed) -> None:
        if held_names.KEY in self._state.tables["cluster"]:
            keys = (held_names.KEY, strong.RESERVED)
            is_due = any(table == "cluster" and key.startswith(keys) for table, key in changed)
        else:  # The holds then follow from the topology and from the notes about files.
            is_due = any(table in ("cluster", "deleting") for table, _ in changed)
        if is_due:
            self._changed.set()

    async def run(self) -> None:
        try:
            while True:
                self._changed.clear()
                releases = self._due_releases()
                for name in sorted(releases.keys() - self._running):
                    self._running.add(name)
                    self._tasks.start(f"release of the name {name}", self._attempt(name, releases[name]))
                with suppress(TimeoutError):
                    async with asyncio.timeout(_RETRY_S if releases else None):
                        await self._changed.wait()
        finally:
            await self._tasks.cancel()

    def _due_releases(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """Return what this node has to confirm, by the lower-case name of the group."""
        releases: dict[str, Callable[[], Awaitable[None]]] = {}
        for key, reservation in self._state.tables["cluster"].items():
            if key.startswith(strong.RESERVED) and self._state.node_tag in reservation["nodes"]:
                name = key.removeprefix(strong.RESERVED)
                releases[name] = partial(self._release_reservation, name, reservation["epoch"])
        for name, removal in self._state.held_names.held_here().items():
            releases[name] = partial(self._release_hold, name, removal)
        return releases

    async def _attempt(self, name: str, release: Callable[[], Awaitable[None]]) -> None:
        try:
            with suppress(PynoriError):  # The next attempt repeats it.
                await release()
        finally:
            self._running.discard(name)

    async def _release_hold(self, name: str, removal: int) -> None:
        if await self._is_closed(name):
            await self._state.held_names.release(name, removal)

    async def _release_reservation(self, name: str, epoch: int) -> None:
        state = self._state
        await asyncio.sleep(_RESERVATION_PAUSE_S)
        if await self._is_closed(name) and strong.reservation_key(name) in state.tables["cluster"]:
            await state.driver.propose("strong.release", {"name": name, "epoch": epoch, "node": state.node_tag})

    async def _is_closed(self, name: str) -> bool:
        """Return whether this node serves no instance of a group that the cluster has removed."""
        records = self._state.records
        async with self._databases.turn(name):  # It may be on its way to be opened or closed.
            opened, _ = self._databases.look_up(name)
        if opened is None:
            return True
        return records.has(name) and records.is_here(name) and records.group_id(name) == opened.group_id
