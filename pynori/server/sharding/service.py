"""The service that runs sharded databases on one node.

It creates the network between shards and registers the calls that this node serves. Once a sharded database exists, it
runs the balancer and a periodic loop, which

- opens channels in advance to the nodes from which requests may have to fail over;
- drives each resharding, if this node is the cluster's leader; and
- has the instances that a resharding has retired deleted, once they are no longer needed (`hand_over.py`).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from prometheus_client.metrics_core import Metric

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import database_topology, sharding
from pynori.cluster.model.sharding import ShardMap, State
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.base.conditions import missing_shards
from pynori.server.base.operations import Operations
from pynori.server.base.service import Service
from pynori.server.databases import last_fence
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.sharding.instance import ShardHost
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.sharding import (
    balancer,
    hand_over,
    kept_folders,
    metrics,
    room,
    subscription_deliveries,
)
from pynori.server.sharding.calls import Needs, ShardCalls
from pynori.server.sharding.changes import ShardChanges
from pynori.server.sharding.network import ShardNetwork
from pynori.sharding.copy_guard import CopySpace
from pynori.sharding.resharding import Resharding
from pynori.sharding.shards import Shards
from pynori.upgrade import sharding as old_batches
from pynori.upgrade.cluster.shards import drop_eventual_setting, has_eventual_setting

LOOK_S: Final = 0.25
# How long a retired instance stays at least. Clients may still ask it for the outcome of a write.
RETIRED_S_MIN: Final = 3.0
DRAIN_S_MAX: Final = 2.0  # for the forwarded requests in progress at a stop, while new ones wait
PAST_OPERATIONS_MAX: Final = 64  # deleted instances whose operations can still be looked up


def _describe_old_batch(opened: OpenDatabase, id: bytes) -> old_batches.Knowledge:
    assert opened.shard.old_batches is not None
    return opened.shard.old_batches.describe(id)


class ShardingService(Service):
    """The sharded databases, as one node serves them. Belongs to one event loop."""

    def __init__(self, databases: Databases, state: ClusterState, clock: Clock, rand: Rand) -> None:
        self.calls = ShardCalls(databases)
        self.calls.register("report", hand_over.report, Needs.OPEN)
        self.calls.register("index output", hand_over.index_output, Needs.OPEN)
        self.calls.register("publish numbers", hand_over.publish_numbers, Needs.OPEN)
        self.calls.register("adopt vector", hand_over.adopt_vector, Needs.OPEN)
        self.calls.register("take over", hand_over.take_over, Needs.OPEN)
        self.calls.register(last_fence.CALL, hand_over.store_commits, Needs.OPEN)
        self.calls.register(old_batches.CALL, _describe_old_batch, Needs.OPEN)
        self.calls.register(balancer.MEDIAN_CALL, balancer.serve_median)
        self.calls.register_for_node(kept_folders.CALL, partial(kept_folders.serve, databases, state))
        self.calls.register_for_node(kept_folders.ADDITION_CALL, partial(kept_folders.serve_addition, databases))
        self.calls.register_for_node(kept_folders.STANDING_CALL, partial(kept_folders.serve_standing, databases, state))
        self.calls.register_for_node(kept_folders.ENCRYPTION_CALL, partial(kept_folders.serve_encryption, databases))
        self.calls.register_for_node(room.CALL, partial(room.serve_room, databases))
        self.calls.register_for_node(room.SIZE_CALL, partial(room.serve_size, databases))
        self.network = ShardNetwork(state, self.calls.serve_here, self.calls.serve_peer, self._find_member)
        databases.check_addition_on = partial(kept_folders.check_addition, self.network)
        self.deliveries = subscription_deliveries.Deliveries(state, self.network)
        self.calls.register_for_node(subscription_deliveries.CALL, self.deliveries.serve)
        self.changes = ShardChanges(databases, state, self.network, clock, rand)
        self._balancer = balancer.Balancer(state, databases, self.changes, self.shards, clock)
        self._databases = databases
        self._state = state
        self._clock = clock
        self._tasks = Tasks()
        self._has_shards = asyncio.Event()
        self._resharding_tasks: dict[int, asyncio.Task[None]] = {}  # by the id of the resharding
        self._releasing: dict[str, asyncio.Task[None]] = {}  # by the id of the group
        self._retired_at: dict[str, float] = {}  # by the id of the group
        self._fenced_at: dict[str, float] = {}  # by the name of a database that is fenced for its deletion
        self._past_operations: deque[tuple[str, Operations]] = deque(maxlen=PAST_OPERATIONS_MAX)
        self.host = ShardHost(self.network, rand, CopySpace(databases.measure_spare_bytes))
        databases.register_shard_host(self.host)
        state.listen(self._state_changed)

    def _find_member(self, group_name: str) -> StrongInstance | None:
        opened, _ = self._databases.look_up(to_lower(group_name))
        return None if opened is None else opened.strong

    def shards(self, database: str) -> Shards:
        return Shards(self.network, sharding.plain_name(database))

    def local_instances(self, database: str) -> Iterator[OpenDatabase]:
        """Yield this node's open instances of a sharded database's groups, in any state."""
        shard_map = self._state.sharded.maps.get(to_lower(database))
        if shard_map is None:
            return
        for group in shard_map.groups:
            opened, _ = self._databases.look_up(to_lower(group.name))
            if opened is not None:
                yield opened

    def operations_with(self, database: str, id: int) -> Operations | None:
        """Return the `Operations` on this node that know a sharded database's operation with this id, or None."""
        shard_map = self._state.sharded.maps.get(to_lower(database))
        candidates = [opened.operations for opened in self.local_instances(database)]
        candidates += [past for database_id, past in self._past_operations if shard_map and database_id == shard_map.id]
        return next((operations for operations in candidates if operations.owner(id) is not None), None)

    def announced(self) -> None:
        """Update the links of the local instances, now that this node knows its own address."""
        for shard_map in self._state.sharded.all():
            for opened in self.local_instances(shard_map.name):
                opened.follow_other_groups()

    def _state_changed(self, changed: Changed) -> None:
        """When a group's record changes, update the local instances of the database's other groups.

        Their links and tombstones depend on that record too.
        """
        if not self._state.sharded.maps:
            return
        self._has_shards.set()
        keys = {key for table, key in changed if table == "records"}
        for database in set(map(sharding.plain_name, keys)):
            for opened in self.local_instances(database):
                if to_lower(opened.name) not in keys:
                    opened.follow_other_groups()

    def problems(self) -> list[Problem]:
        outages = [
            problem for shard_map in self._state.sharded.all() for problem in missing_shards(self._state, shard_map)
        ]
        return outages + self._balancer.problems

    def families(self) -> Iterator[Metric]:
        return metrics.families(self._state.sharded.all(), self._databases.open_databases())

    async def run(self) -> None:
        if not self._state.sharded.maps:
            await self._has_shards.wait()  # a server without sharded databases does not wake up for them
        self._tasks.start("balancer", self._balancer.run())
        try:
            while True:
                await asyncio.sleep(LOOK_S)
                self._connect_to_members()
                self._drive_reshardings()
                self._lift_abandoned_fences()
                self._release_retired()
                await self._clear_way_to_logs()
        finally:
            await self._tasks.cancel()

    def _connect_to_members(self) -> None:
        """Have a channel to each Member but the last of a shard, since requests may fail over from those."""
        shards = [shard for shard_map in self._state.sharded.all() for shard in shard_map.shards]
        self.network.connect_to(dict.fromkeys(node for shard in shards for node in shard.members[:-1]))

    def _drive_reshardings(self) -> None:
        """On the leader, keep a task running for each resharding. On any other node, cancel those tasks."""
        maps = self._state.sharded.all() if self._state.driver.is_leader else []
        wanted = {shard_map.resharding["Id"]: shard_map.name for shard_map in maps if shard_map.resharding}
        for id in [id for id, task in self._resharding_tasks.items() if id not in wanted or task.done()]:
            self._resharding_tasks.pop(id).cancel()
        for id in wanted.keys() - self._resharding_tasks.keys():
            resharding = Resharding(self.shards(wanted[id]), id, self._state.sharded.propose, self._now)
            self._resharding_tasks[id] = self._tasks.start(f"resharding of {wanted[id]}", resharding.run())

    def _lift_abandoned_fences(self) -> None:
        """On the leader, let the databases serve again whose deletion was interrupted."""
        maps = self._state.sharded.all() if self._state.driver.is_leader else []
        now = asyncio.get_running_loop().time()
        self._fenced_at = {
            shard_map.name: self._fenced_at.get(shard_map.name, now)
            for shard_map in maps
            if shard_map.resharding is None and any(shard.state is State.FENCED for shard in shard_map.shards)
        }
        for name in [name for name, since in self._fenced_at.items() if now - since > last_fence.HOLD_S_MAX]:
            del self._fenced_at[name]
            self._tasks.start(f"fence of {name}", last_fence.lift_last_fence(self._state, name))

    def _now(self) -> str:
        return wire_time(self._clock.now())

    def _release_retired(self) -> None:
        """Try to release each local instance that has been retired for RETIRED_S_MIN, and keep its operations."""
        self._releasing = {id: task for id, task in self._releasing.items() if not task.done()}
        now = asyncio.get_running_loop().time()
        retired = [
            opened
            for shard_map in self._state.sharded.all()
            for opened in self.local_instances(shard_map.name)
            if opened.shard.instance is not None and opened.shard.instance.shard.state is State.RETIRED
        ]
        self._retired_at = {opened.group_id: self._retired_at.get(opened.group_id, now) for opened in retired}
        for opened in retired:
            shard_map = self._state.sharded.maps.get(to_lower(opened.name))
            if shard_map is None or now - self._retired_at[opened.group_id] < RETIRED_S_MIN:
                continue
            if (shard_map.id, opened.operations) not in self._past_operations:
                self._past_operations.append((shard_map.id, opened.operations))
            if opened.group_id not in self._releasing:
                releasing = self._release_if_done(opened, shard_map)
                self._releasing[opened.group_id] = self._tasks.start(f"release of {opened.name}", releasing)

    async def _release_if_done(self, opened: OpenDatabase, shard_map: ShardMap) -> None:
        with suppress(PynoriError, OSError):  # the next look tries again
            await hand_over.release_if_done(opened, shard_map, self._state)

    async def _clear_way_to_logs(self) -> None:
        """On the leader, undo the settings that would keep stored shards from becoming strong, and so from serving."""
        records = self._state.records
        for shard_map in self._state.sharded.all() if self._state.driver.is_leader else []:
            with suppress(PynoriError):  # The next look tries again.
                name = shard_map.record_name
                if records.has(name) and has_eventual_setting(shard_map, records.shared(name)):
                    await records.update(name, drop_eventual_setting)
                for shard in shard_map.shards:
                    if shard.awaits_log and shard.topology.paused:
                        await records.change_topology(
                            shard.name, lambda group: database_topology.with_paused(group, [])
                        )

    async def drain(self, grace_s: float) -> None:
        """Let the forwarded requests in progress finish. New ones wait until their callers are dismissed."""
        self.calls.is_stopping = True
        shards = [opened for opened in self._databases.open_databases() if opened.shard.instance is not None]
        with suppress(TimeoutError):
            async with asyncio.timeout(min(grace_s, DRAIN_S_MAX)):
                await asyncio.gather(*map(hand_over.finish_requests, shards))
                for finished in list(self.calls.unfinished):
                    await finished.wait()

    async def close(self) -> None:
        """Close the connections to other nodes. The databases have finished their batches by now."""
        await self.network.close()
