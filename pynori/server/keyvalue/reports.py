"""Reports to the cluster what happens to the key-value shards on this node.

There are three kinds of report: a shard is used for the first time and has to be *started*, this node has become the
leader of a shard, and a shard's move has finished. First uses and new leaders each have at most one command in
progress, which carries everything that has come up since the last one.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection

from pynori import limits
from pynori.cluster.model import topology
from pynori.cluster.model.keyvalue_terms import SHORT_GAP
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import PynoriError
from pynori.keyvalue.host import Host
from pynori.keyvalue.types import Members, ShardStatus
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.backoff import Backoff
from pynori.server.keyvalue.table import ShardTable
from pynori.server.keyvalue.views import Views
from pynori.server.keyvalue.waiting import Outcome


class Reports:
    """Sends the reports of one host, from `start` to `stop`."""

    def __init__(self, host: Host, state: ClusterState, table: ShardTable, views: Views, settings: Settings) -> None:
        self._host = host
        self._state = state
        self._table = table
        self._views = views
        self._settings = settings
        self._node_id = state.driver.node_id
        self._unstarted: set[int] = set()
        self._has_unstarted = asyncio.Event()
        self._has_leaders = asyncio.Event()
        self._watched: set[int] = set()  # moving shards
        self._tasks = Tasks()

    def start(self) -> None:
        self._host.on_unfounded = self.want
        self._host.on_leaders = self._has_leaders.set
        self._tasks.start("first use of shards", self._start_shards())
        self._tasks.start("reports of shard leaders", self._report_leaders())
        self.changed((), True)

    async def stop(self) -> None:
        await self._tasks.cancel()

    def changed(self, shards: Collection[int], is_general: bool) -> None:
        """React to a change of the `ShardTable`: check the leaders of these shards, and watch the new moves."""
        table = self._table
        if any(self._is_unlisted_replica(shard) for shard in shards):
            self._has_leaders.set()
        for shard in sorted(table.moving - self._watched):
            if self._observes(shard):
                self._watched.add(shard)
                self._tasks.start(f"move of shard {shard}", self._watch_move(shard))

    # ------------------------------------------------------------ first use

    def want(self, shard: int) -> None:
        """Ask the cluster to start a shard. If that fails, a call that still waits for the shard asks again."""
        self._unstarted.add(shard)
        self._has_unstarted.set()

    async def _start_shards(self) -> None:
        table = self._table
        settings = self._settings
        while True:
            await self._has_unstarted.wait()
            if table.layout is None:
                await self._await_registrations()
            self._has_unstarted.clear()
            shards = sorted(self._unstarted - table.started.keys())
            self._unstarted = set()
            if not shards or self._node_id not in table.nodes:
                continue
            layout = {"shards": settings.total_shards, "factor": settings.replication_factor}
            first_use_fields = {"layout": layout, "plan": self._views.plan()} if table.layout is None else {}
            try:
                await self._state.driver.propose("shards.start", {"shards": shards, **first_use_fields})
            except PynoriError as error:
                log.debug("shards", f"{len(shards)} shards cannot be started now: {error.message}")

    async def _await_registrations(self) -> None:
        """Wait briefly for all nodes to register, so that those that have just joined are in the first plan."""
        for _ in range(limits.SHARD_REGISTRATION_WAIT_MS // limits.MEMBERSHIP_POLL_MS):
            if len(self._table.nodes) == len(topology.nodes(self._state.topology)):
                return
            await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)

    # ------------------------------------------------------------ leaders

    def _is_unlisted_replica(self, shard: int) -> bool:
        """Return whether this node has a replica of a shard, and the cluster does not list it as the leader."""
        entry = self._table.started.get(shard)
        return entry is not None and entry["leader"] != self._node_id and self._node_id in entry["holders"]

    def _is_unreported_leader(self, status: ShardStatus) -> bool:
        """Return whether this node leads a shard, and the cluster knows another leader or a far earlier term."""
        entry = self._table.started.get(status.shard)
        if entry is None or not status.is_leader:
            return False
        least_step = SHORT_GAP if entry["leader"] == self._node_id else 1
        return bool(status.term >= entry["term"] + least_step)

    async def _report_leaders(self) -> None:
        while True:
            await self._has_leaders.wait()
            await asyncio.sleep(limits.SHARD_REPORT_MS / 1_000)
            self._has_leaders.clear()
            terms = [
                (status.shard, status.term) for status in self._host.status() if self._is_unreported_leader(status)
            ]
            try:
                if terms:
                    await self._state.driver.propose("shards.lead", {"id": self._node_id, "shards": terms})
            except PynoriError:
                self._has_leaders.set()
                await asyncio.sleep(limits.SHARD_LOOK_MS / 1_000)

    # ------------------------------------------------------------ moves

    def _observes(self, shard: int) -> bool:
        """Return whether this node watches a shard's move. The first of its wanted voters that is up does."""
        table = self._table
        return self._node_id == next((node_id for node_id in table.wanted(shard) if not table.is_down(node_id)), 0)

    async def _watch_move(self, shard: int) -> None:
        """Poll a shard's members until they match its goal, and report that. The polling also wakes an idle shard."""
        table = self._table
        backoff = Backoff(limits.SHARD_REPORT_MS, limits.PEER_RETRY_MS_MAX, factor=1.25)
        try:
            while shard in table.moving and self._observes(shard):
                entry = table.started[shard]
                with contextlib.suppress(PynoriError):
                    members = await members_of(self._host, shard)
                    if set(members.voters) == set(entry["goal"]) and not members.learners:
                        await self._state.driver.propose("shards.moved", {"shard": shard, "step": entry["step"]})
                await asyncio.sleep(backoff.next_ms() / 1_000)
        finally:
            self._watched.discard(shard)


async def members_of(host: Host, shard: int) -> Members:
    """Return a shard's members, as confirmed by its leader. This starts or wakes the shard if necessary."""
    done: Outcome[Members] = Outcome()
    host.members(shard, done)
    return await done.next()
