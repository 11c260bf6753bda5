"""Waits for names that deleted instances still hold, and ends this node's holds (`commands/held_names.py`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from pynori import limits
from pynori.cluster.commands import held_names
from pynori.cluster.commands.view import View
from pynori.cluster.state.replica import Replica


class HeldNames:
    """Only the commands enforce a hold. These waits spare a caller the refusal while the holders are confirming."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    def _view(self) -> View:
        return View(self._replica.tables, {}, self._replica.store, 0)

    async def wait_for_creation(self, name: str) -> None:
        """Return when a name is free or in use. Raises OperationFailed if it stays held.

        The caller must not have the turn of the name, which this node needs to end a hold of its own.
        """
        if not self._replica.driver.is_alone:
            await self._replica.driver.read_barrier()
        await self._wait_while(lambda view: not held_names.is_in_use(view, name) and held_names.holders_of(view, name))
        if not held_names.is_in_use(self._view(), name):
            held_names.refuse_held(self._view(), name)

    async def wait_for_conversion(self, name: str) -> None:
        """Return when the removed instances of a database are closed. Raises OperationFailed if a node is away."""
        await self._wait_while(lambda view: held_names.holders_of(view, name).difference(self._replica.away()))
        held_names.refuse_conversion(self._view(), name)

    async def _wait_while(self, condition: Callable[[View], object]) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.STRONG_TIMEOUT_MS / 1_000):
                while condition(self._view()):
                    await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)

    def held_here(self) -> dict[str, int]:
        """Return the lower-case names of the groups that this node holds, each with the raft index of the removal."""
        tag = self._replica.node_tag
        return {name: holders[tag] for name, holders in held_names.read(self._view()).items() if tag in holders}

    async def release(self, name: str, removal: int) -> None:
        """Tell the cluster that the instance of an entry of `held_here` is closed."""
        fields = {"name": name, "node": self._replica.node_tag, "removal": removal}
        await self._replica.driver.propose("database.closed", fields)
