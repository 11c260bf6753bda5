"""Runs a `Conversion` for each database that needs one, while this node leads the cluster."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import strong
from pynori.cluster.model.records import group_id
from pynori.cluster.state import ClusterState
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.sharding.calls import ShardCalls
from pynori.server.strong import steps
from pynori.server.strong.conversion import Conversion
from pynori.sharding.shards import Network

_LOOK_S: Final = 0.25  # at the leadership, while a database is being converted
_COMPARISONS_MAX: Final = 2  # An upgrade converts all databases at once, and each comparison slows the others.


class _Goal(NamedTuple):
    name: str
    group_id: str
    is_strong: bool


class Conversions(Service):
    """A conversion is cancelled and started again when its goal changes, so it need not watch for that itself."""

    def __init__(self, databases: Databases, state: ClusterState, network: Network, calls: ShardCalls) -> None:
        self._databases = databases
        self._state = state
        self._network = network
        self._goals: dict[str, _Goal] = {}  # by lower-case name
        self._running: dict[_Goal, asyncio.Task[None]] = {}
        self._changed = asyncio.Event()
        self._comparisons = asyncio.Semaphore(_COMPARISONS_MAX)
        self._tasks = Tasks()
        calls.register_for_node(steps.CALL, partial(steps.serve, databases, state))
        self._state_changed({("records", key) for key in state.tables["records"]})
        state.listen(self._state_changed)

    def _state_changed(self, changed: Changed) -> None:
        for key in sorted(key for table, key in changed if table == "records"):
            record = self._state.tables["records"].get(key)
            if record is not None and strong.is_converting(record):
                self._goals[key] = _Goal(record["DatabaseName"], group_id(record), strong.is_wanted(record))
                self._changed.set()
            else:
                self._goals.pop(key, None)

    async def run(self) -> None:
        try:
            while True:
                self._changed.clear()
                self._follow_goals()
                with suppress(TimeoutError):
                    async with asyncio.timeout(_LOOK_S if self._goals or self._running else None):
                        await self._changed.wait()
        finally:
            await self._tasks.cancel()

    def _follow_goals(self) -> None:
        goals = list(self._goals.values()) if self._state.driver.is_leader else []
        for goal, task in list(self._running.items()):
            if goal not in goals or task.done():
                self._running.pop(goal).cancel()
        for goal in goals:
            if goal not in self._running and self._state.records.has(goal.name):
                conversion = Conversion(goal.name, self._databases, self._state, self._network, self._comparisons)
                self._running[goal] = self._tasks.start(f"conversion of {goal.name}", conversion.run())
