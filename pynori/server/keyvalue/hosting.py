"""Runs the host of this node's key-value shards, and keeps it informed of the cluster's state.

The `Host` (in `pynori.keyvalue`) runs the Raft groups of all shards on this node, and knows nothing of the cluster.
`Hosting` opens it, and tells it where each shard belongs, where the other nodes are, which of them are alive, and which
features they all support. `files.py` opens the host's folder, and `recovery.py` handles files that may be an old copy.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from pynori import limits
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.model import topology
from pynori.cluster.model.keyvalue import held_by
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import PynoriError, Unavailable
from pynori.keyvalue.disk import LsmDisk
from pynori.keyvalue.host import Host
from pynori.keyvalue.links import Links
from pynori.keyvalue.types import HostOptions, Placement
from pynori.keyvalue.used_shards import Then
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.runtime.time.clock_watch import NOT_COMPARED
from pynori.security.keys import Key
from pynori.server.keyvalue.files import folder_of, open_disk
from pynori.server.keyvalue.recovery import ShardRecovery, open_and_assess, settle_revived_shards
from pynori.server.keyvalue.reports import Reports
from pynori.server.keyvalue.table import ShardTable
from pynori.server.keyvalue.views import Views

# How many gossip probes to wait for the clocks to be compared. The probes carry the nodes' times.
_CLOCK_WAIT_PROBES = 3


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What the parts of the service get from their server."""

    state: ClusterState
    table: ShardTable
    views: Views
    settings: Settings
    clock: Clock
    rand: Rand
    directory: Path | None  # of all the node's shards; None: they are in memory
    key: Key | None

    @property
    def shard_count(self) -> int:
        return self.settings.total_shards if self.table.layout is None else int(self.table.layout["shards"])


class Hosting:
    """One open host with its files and links. Create it with `open`.

    It becomes *outdated*, and has to be closed and opened again, when the node's id or the number of shards changes, or
    when a shard is founded again after it has lost its majority.
    """

    def __init__(
        self,
        around: Surroundings,
        node_id: int,
        shard_count: int,
        folder: Path | None,
        disk: LsmDisk,
        revival_count: int,
    ) -> None:
        state = around.state
        settings = around.settings
        self.node_id = node_id
        self.shard_count = shard_count
        self.folder = folder
        self.disk = disk
        self._around = around
        self._revival_count = revival_count
        self._founders: list[tuple[int, ...]] = [()] * self.shard_count
        self._replicas: list[tuple[int, ...]] = [()] * self.shard_count
        self._moving_from: dict[int, tuple[int, ...]] = {}
        self._copy_replicas(() if self.is_outdated else around.table.started)
        self._peers: dict[int, str] = {}
        self._alive: dict[int, bool] = {}
        self._was_used = not self.is_outdated and around.table.layout is not None
        self._is_drained = False
        options = HostOptions(
            election_ms=settings.election_timeout_ms,
            snapshot_bytes_per_s=settings.rebalance_megabytes_per_second * limits.MIB,
            log_size_bytes=settings.shard_log_size_megabytes * limits.MIB,
            log_age_ms=(settings.shard_log_retention_seconds or 0) * 1_000,
            clock_wait_ms=_CLOCK_WAIT_PROBES * max(settings.probe_period_ms, limits.SWIM_PERIOD_MS),
        )
        self.links = Links(state.driver.transport.hello, state.tls)
        loop = asyncio.get_running_loop()
        self.host = Host(
            node_id, self._placement(), disk, self.links, loop, around.rand, self._wall_ms, options,
            earlier_shards=around.table.started_earlier,
        )  # fmt: skip
        self.host.name_nodes(around.table.label)
        self.links.attach(self.host)
        self.reports = Reports(self.host, state, around.table, around.views, settings)
        self.recovery = ShardRecovery(self.host, folder, state, around.clock)
        self._tasks = Tasks()
        self.host.catch_up_with(lambda then: self._tasks.start("a read of unused shards", self._catch_up(then)))

    @classmethod
    async def open(cls, around: Surroundings) -> Hosting:
        """Open the files of the shards, and start the host. Raises StorageFailed, EngineError or OSError."""
        node_id = around.state.driver.node_id
        count = around.shard_count
        folder = None if around.directory is None else folder_of(around.directory, node_id, count)
        has_replicas = held_by(around.state.tables["cluster"], node_id) > 0
        was_used = around.table.layout is not None
        open_files = partial(open_disk, folder, around.key, around.settings)
        is_alone = around.state.driver.is_alone
        disk, age = await asyncio.to_thread(open_and_assess, folder, open_files, has_replicas, is_alone)
        try:
            table = around.table
            revival_count = table.revival_count
            if revived := table.revived():
                await asyncio.to_thread(settle_revived_shards, disk, age, node_id, revived, table.revived_earlier)
            hosting = cls(around, node_id, count, folder, disk, revival_count)
        except BaseException:
            await disk.close()
            raise
        hosting._was_used |= was_used
        hosting.recovery.start(age)
        hosting.reports.start()
        hosting.update_host_from_cluster_state()
        return hosting

    @property
    def is_outdated(self) -> bool:
        # Shards in memory would be gone with their host.
        is_revived = self._revival_count != self._around.table.revival_count and self.folder is not None
        return is_revived or self._has_other_identity

    @property
    def _has_other_identity(self) -> bool:
        return self.node_id != self._around.state.driver.node_id or self.shard_count != self._around.shard_count

    async def close(self) -> None:
        await self.reports.stop()
        self.host.close()
        await self._tasks.cancel()
        await self.links.close()
        await self.disk.close()
        await self.recovery.close()
        if self.folder is not None and self._has_other_identity and not self._was_used:
            await asyncio.to_thread(shutil.rmtree, self.folder, ignore_errors=True)

    # ------------------------------------------------------------ from the cluster's state

    def changed(self, shards: Collection[int], is_general: bool) -> None:
        """Pass a change of the `ShardTable` on to the host.

        `shards` are those whose entries have changed, and `is_general` says that the nodes or the plan have.
        """
        if self.is_outdated:
            return
        table = self._around.table
        self._was_used |= table.layout is not None
        if self._copy_replicas(table.started if is_general else shards) or is_general:
            self.host.place(self._placement())
        if is_general:
            self.update_host_from_cluster_state()
        self.reports.changed(shards, is_general)

    async def _catch_up(self, then: Then) -> None:
        """Call back when the host knows of every shard that the cluster had founded before."""
        try:
            await self._around.state.driver.read_barrier()
        except PynoriError as error:
            then(error)
        else:
            then(Unavailable("this node is reopening its shards") if self.is_outdated else None)

    def _copy_replicas(self, shards: Collection[int]) -> bool:
        """Copy the replicas of some shards from the table, and return whether the host's placement has changed."""
        table = self._around.table
        has_changed = False
        for shard in shards:
            if shard in table.started and (wanted := table.wanted(shard)) != self._replicas[shard]:
                self._founders[shard] = self._founders[shard] or tuple(table.started[shard]["founders"])
                self._replicas[shard] = wanted
                has_changed = True
            earlier = tuple(table.started[shard]["replicas"]) if shard in table.moving else None
            has_changed |= earlier != self._moving_from.pop(shard, None)
            if earlier is not None:
                self._moving_from[shard] = earlier
        return has_changed

    def _placement(self) -> Placement:
        table = self._around.table
        founders, replicas = tuple(self._founders), tuple(self._replicas)
        return Placement(founders, replicas, frozenset(table.nodes), table.least_term, dict(self._moving_from))

    def update_host_from_cluster_state(self) -> None:
        """Tell the host where the other nodes are, which of them live, and whether this node's files are old."""
        state = self._around.state
        nodes = self._around.table.nodes
        others = {id: node for id, node in nodes.items() if id != self.node_id}
        if state.url:
            urls = topology.urls(state.topology)
            urls_by_id = {id: state.driver.transport.url(id) or urls[node["tag"]] for id, node in others.items()}
            peers = {id: url for id, url in urls_by_id.items() if others[id]["address"]}
            if peers != self._peers:
                self._peers = peers
                self.links.set_peers(peers)
        for id in others.keys() | self._alive.keys():
            sight = state.gossip.sight(id)
            is_alive = id in others and bool(others[id]["address"]) and (not sight or sight.state != Liveness.FAILED)
            if is_alive != self._alive.get(id, True):
                self.host.set_alive(id, is_alive)
            self._alive[id] = is_alive
        if not self.is_outdated:  # otherwise its positions are of an earlier history
            self._identify()
        drained = topology.drained(state.topology)
        # With another node down or drained, some shard may have no other replica that can lead.
        is_drained = drained == [state.node_tag] and bool(others) and all(self._alive[id] for id in others)
        if is_drained != self._is_drained:
            self._is_drained = is_drained
            self.host.hand_over(is_drained)
        self.recovery.follow_cluster_state()

    def _identify(self) -> None:
        """Tell the host which cluster it belongs to, and the histories of the shards."""
        state = self._around.state
        table = self._around.table
        cluster = f"{state.cluster_id}@{table.reformed_at}" if table.reformed_at else state.cluster_id
        self.host.identify(cluster, table.histories)

    def _wall_ms(self) -> int | None:
        """Return the Unix time in milliseconds: 0 if the clock is in doubt, None if it is not yet compared."""
        doubt = self._around.state.gossip.clock_watch.doubt()
        if doubt == NOT_COMPARED:
            return None
        return 0 if doubt else int(self._around.clock.now().timestamp() * 1_000)
