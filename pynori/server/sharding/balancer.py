"""Splits shards that have grown too large, and moves shards to new or emptier nodes.

The balancer runs on every node, but acts only on the cluster's leader. In each round, it starts at most one change in
each sharded database: a move if one evens out the instances, or else new first Members if that evens out the
leads, and otherwise a split. It does so only while all nodes respond and the database is *at rest*, which means that
all its shards are serving and none is being filled, moved or repaired.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from datetime import timedelta
from typing import Final

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.sharding.shard_names import describe_group
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.databases import relocation
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.changes import CANCELLED_AT, ShardChanges
from pynori.server.sharding.room import estimate_sizes, survey
from pynori.sharding.balancing import SPLIT_SIZE, Balancing, balancing_of, median_bucket, sampled_buckets
from pynori.sharding.resharding import NotReady, report_of
from pynori.sharding.shards import Shards, together

MEDIAN_CALL: Final = "median bucket"
ROUND_S: Final = 2.0
ROUND_S_PER_SHARD: Final = 0.05  # so that a round of many shards takes a small share of the leader's time
CALLS_S_MAX: Final = 60.0
PAUSE: Final = timedelta(hours=1)  # after a change that was cancelled or has failed


async def serve_median(opened: OpenDatabase) -> int | None:
    """Return the bucket that divides a shard's documents in half, judged by a sample, or None if there is none."""
    return median_bucket(await asyncio.to_thread(sampled_buckets, opened.database))


class Balancer:
    """The balancer of one node. Belongs to one event loop."""

    def __init__(
        self,
        state: ClusterState,
        databases: Databases,
        changes: ShardChanges,
        shards: Callable[[str], Shards],
        clock: Clock,
    ) -> None:
        self._state = state
        self._databases = databases
        self._changes = changes
        self._shards = shards
        self._clock = clock
        self.problems: list[Problem] = []

    async def run(self) -> None:
        while True:
            await asyncio.sleep(max(ROUND_S, ROUND_S_PER_SHARD * len(self._state.sharded.maps)))
            problems: list[Problem] = []
            for name in [shard_map.name for shard_map in self._state.sharded.all()]:
                try:
                    async with asyncio.timeout(CALLS_S_MAX):
                        await self._balance(name, problems)
                except (PynoriError, NotReady, TimeoutError) as error:
                    log.debug("sharding", f"database {name} was not balanced: {error}", db=name)
            self.problems = problems

    async def _balance(self, name: str, problems: list[Problem]) -> None:
        shard_map = self._state.sharded.get(name)
        if shard_map is None or not self._may_change(shard_map):
            return
        balancing = balancing_of(self._state.records.shared(shard_map.record_name)["Settings"])
        if not await self._move(shard_map, balancing) and not await self._spread_leads(shard_map, balancing):
            await self._split(shard_map, balancing, problems)

    def _may_change(self, shard_map: ShardMap) -> bool:
        """Return whether the balancer may start a change in this database now."""
        state = self._state
        if not state.driver.is_leader or state.decisions.are_suspended or state.away():
            return False
        if shard_map.is_disabled or shard_map.lost or state.records.restoring_on(shard_map.record_name):
            return False
        last_resharding = shard_map.settings["LastResharding"]
        failed_at = last_resharding["EndedAt"] if last_resharding and last_resharding["Outcome"] != "Completed" else ""
        # These timestamps are strings that sort by time, and "" means never.
        last_setback_at = max(failed_at, shard_map.settings.get(CANCELLED_AT, ""))
        if last_setback_at > wire_time(self._clock.now() - PAUSE):
            return False
        return all(map(_is_at_rest, shard_map.groups))

    async def _move(self, shard_map: ShardMap, balancing: Balancing) -> bool:
        """Begin the first move that evens out the database's instances. Return whether there was one."""
        state = self._state
        # The key of an encrypted database goes only where an operator sends it.
        if not balancing.moves_shards or state.records.is_encrypted(shard_map.record_name):
            return False
        targets = state.sharded.open_nodes(shard_map.name)
        topologies = {shard.name: shard.topology for shard in shard_map.shards}
        for move in relocation.plan_spread(topologies, targets, zones=relocation.zones_of(state)):
            may_move = move.source and not topologies[move.database].priority_order
            if may_move and await self._fits(shard_map, move.database, move.target):
                text = f"{describe_group(move.database)} moves from {move.source} to {move.target}"
                log.info("sharding", text, db=shard_map.name)
                await self._databases.add_instance(move.database, move.target, None, move.source)
                return True
        return False

    async def _spread_leads(self, shard_map: ShardMap, balancing: Balancing) -> bool:
        """Even out the first Members of the database's shards. Return whether any has changed."""
        if not balancing.moves_shards:
            return False
        leads = await relocation.spread_leads(self._state, shard_map, self._state.sharded.open_nodes(shard_map.name))
        for lead in leads:
            text = f"the lead of {describe_group(lead.database)} goes from {lead.source} to {lead.target}"
            log.info("sharding", text, db=shard_map.name)
        return bool(leads)

    async def _fits(self, shard_map: ShardMap, name: str, node: str) -> bool:
        """Return whether a node has room for a copy of the shard with this name."""
        network = self._shards(shard_map.name).network
        shard = next(shard for shard in shard_map.shards if shard.name == name)
        room = await survey(network, [node])
        if room.unfit:
            return False
        (size_bytes,) = await estimate_sizes(network, [shard], [shard.buckets])
        return room.fits(node, size_bytes)

    async def _split(self, shard_map: ShardMap, balancing: Balancing, problems: list[Problem]) -> None:
        """Begin to split the largest shard that is above the limit and can be split."""
        if not balancing.split_size_bytes:
            return
        shards = self._shards(shard_map.name)
        reports = await together(report_of(shards, shard, shard.members[0]) for shard in shard_map.shards)
        by_size = sorted(zip(shard_map.shards, reports, strict=True), key=lambda entry: -entry[1].used_bytes)
        for shard, report in by_size:
            if report.used_bytes <= balancing.split_size_bytes:
                return
            try:
                if (median := await shards.call(shard, MEDIAN_CALL)) is None:
                    raise NotReady("nearly all of its documents are in one bucket")
                parts = sharding.cut(shard.buckets, [median])
                why = f"a split of shard {shard.number}, which is larger than {SPLIT_SIZE}"
                change = await self._changes.split(shard_map.name, shard.number, parts, why)
                await self._changes.begin(await self._changes.plan(change), balancing.bytes_per_second)
            except (NotReady, PynoriError) as error:
                text = f"{shard.title} is larger than {SPLIT_SIZE}, but cannot be split: {error}"
                problems.append(Problem(f"shard-size/{shard.name}", text, severity=Severity.HINT))
            else:
                log.info("sharding", f"{why} begins", db=shard_map.name)
                return


def _is_at_rest(group: Shard) -> bool:
    topology = group.topology
    is_changing = topology.promotables or topology.rehabs or topology.moves or topology.awaited
    return group.state is sharding.State.SERVING and not is_changing and not topology.paused
