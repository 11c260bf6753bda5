"""Gives sharded databases the consistency that their setting asks for.

A group never changes its mode, so the cluster's leader replaces all shards by a resharding that keeps their buckets and
nodes. Nothing is stored until that begins: any node finds out what it waits for by trying to plan it.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import Final

from pynori.cluster.model import strong
from pynori.cluster.model.sharding import ShardMap
from pynori.cluster.state import ClusterState
from pynori.errors import OperationFailed, PynoriError, Unavailable
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock, wire_time
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.server.sharding.changes import Plan, ShardChanges, conversion_of
from pynori.server.sharding.status import progress
from pynori.sharding.balancing import balancing_of
from pynori.sharding.shards import Network, Shards

LOOK_S: Final = 1.0
PLAN_S_MAX: Final = 15.0
PAUSE: Final = timedelta(minutes=10)  # after a failure, since each attempt copies all documents


class ShardConversions:
    """Belongs to one event loop."""

    def __init__(self, state: ClusterState, changes: ShardChanges, network: Network, clock: Clock) -> None:
        self.problems: list[Problem] = []
        self._state = state
        self._changes = changes
        self._network = network
        self._clock = clock

    async def run(self) -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            problems = []
            for name in [shard_map.name for shard_map in self._state.sharded.all()]:
                try:
                    await self._follow_setting(name)
                except PynoriError as error:
                    text = f"the conversion of its consistency waits: {error.message}"
                    advice = f"To follow it, run: {format_group_command('consistency', name)}"
                    problems.append(Problem("conversion", text, advice, database=name))
            self.problems = problems

    async def _follow_setting(self, name: str) -> None:
        """On the leader, begin a conversion that is due, or cancel one that is no longer wanted."""
        shard_map = self._state.sharded.get(name)
        if shard_map is None or not self._state.driver.is_leader:
            return
        if self._state.records.restoring_on(shard_map.record_name):
            return
        record = self._state.records.shared(shard_map.record_name)
        if strong.is_converting(record) and shard_map.resharding is None:
            plan = await self._plan(shard_map)
            if strong.is_converting(self._state.records.shared(shard_map.record_name)):
                await self._changes.begin(plan, balancing_of(record["Settings"]).bytes_per_second)
                log.info("sharding", f"{plan.change.reason} begins", db=name)
        elif shard_map.changes_consistency and not strong.is_converting(record):
            await self._changes.cancel_resharding(shard_map)

    async def _plan(self, shard_map: ShardMap) -> Plan:
        """Return the resharding that converts a database, or raise why it cannot begin yet."""
        last = shard_map.settings["LastResharding"]
        if last and last["Outcome"].startswith("Failed"):
            due_at = parse_timestamp(last["EndedAt"]) + PAUSE
            if self._clock.now() < due_at:
                raise OperationFailed(f"the next attempt is at {wire_time(due_at)}. {last['Outcome']}")
        change = conversion_of(shard_map)
        nodes = {node for _, named in change.wanted for node in named}
        if silent := nodes.intersection(self._state.away()):
            raise Unavailable(f"node {', '.join(sorted(silent))} does not respond")
        try:
            async with asyncio.timeout(PLAN_S_MAX):
                if not shard_map.is_strong:
                    await self._changes.require_known_writers(shard_map.name, shard_map.groups)
                return await self._changes.plan(change)
        except TimeoutError:
            raise Unavailable("a node does not respond") from None

    async def find_obstacle(self, shard_map: ShardMap) -> str:
        """Return what the conversion of a database waits for, or ""."""
        if shard_map.changes_consistency:
            return str((await progress(Shards(self._network, shard_map.name), shard_map))["WaitingFor"])
        try:
            await self._plan(shard_map)
        except PynoriError as error:
            return error.message
        return ""
