"""The replicas of this node as one member of one cluster: the host with its files and links, fed from the table.

The files are in a folder named by the node's raft id and the number of shards. A node that leaves its cluster gets a
new id, so it keeps those files and never takes them for another cluster's.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from pynori import limits
from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.model import topology
from pynori.cluster.model.keyvalue import held_by
from pynori.cluster.recovery.folder_marks import Origin, read_mark, write_mark
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import PynoriError, Unavailable
from pynori.keyvalue.disk import LsmDisk
from pynori.keyvalue.host import Host
from pynori.keyvalue.links import Links
from pynori.keyvalue.reforming import Revival, end_old_groups, is_in_doubt, reach_of
from pynori.keyvalue.types import HostOptions, Placement
from pynori.keyvalue.used_shards import Then
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.runtime.time.clock_watch import NOT_COMPARED
from pynori.security.keys import Key
from pynori.server.keyvalue.reports import Reports
from pynori.server.keyvalue.table import ShardTable
from pynori.server.keyvalue.upgrade import is_upgraded
from pynori.server.keyvalue.views import Views

IDENTITY_LEVEL = 4  # of the nodes that read resume tokens which name their cluster, and let a shard skip terms
_OLD_COPY = "old-copy"
_CLOCK_WAIT_PROBES = 3  # the probes between nodes carry their clocks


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
    started_ms: float  # when the node started

    @property
    def shard_count(self) -> int:
        return self.settings.total_shards if self.table.layout is None else int(self.table.layout["shards"])


class Hosting:
    """Open with `open`. It ends with another node id or number of shards, and when a shard is founded again."""

    def __init__(
        self,
        around: Surroundings,
        node_id: int,
        shard_count: int,
        folder: Path | None,
        disk: LsmDisk,
        revival_count: int,
    ) -> None:
        state, settings = around.state, around.settings
        self.node_id = node_id
        self.shard_count = shard_count
        self.folder = folder
        self.disk = disk
        self._around = around
        self._revival_count = revival_count
        self._founders: list[tuple[int, ...]] = [()] * self.shard_count
        self._replicas: list[tuple[int, ...]] = [()] * self.shard_count
        self._moving_from: dict[int, tuple[int, ...]] = {}
        self._read(() if self.is_outdated else around.table.started)
        self._peers: dict[int, str] = {}
        self._alive: dict[int, bool] = {}
        self._was_used = not self.is_outdated and around.table.layout is not None
        self._knows_rollback = self._is_drained = False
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
        self._is_upgraded = False
        self._tasks = Tasks()
        self.host.catch_up_with(lambda then: self._tasks.start("a read of unused shards", self._catch_up(then)))

    @classmethod
    async def open(cls, around: Surroundings) -> Hosting:
        """Raises: StorageFailed, EngineError, OSError."""
        node_id, count = around.state.driver.node_id, around.shard_count
        folder = None if around.directory is None else folder_of(around.directory, node_id, count)
        has_replicas = held_by(around.state.tables["cluster"], node_id) > 0
        was_used = around.table.layout is not None
        disk, origin = await asyncio.to_thread(_open_files, around, folder, has_replicas, around.state.driver.is_alone)
        try:
            table, revival_count = around.table, around.table.revival_count
            if revived := table.revived():
                await asyncio.to_thread(_end_old_groups, disk, origin, node_id, revived, table.revived_earlier)
            hosting = cls(around, node_id, count, folder, disk, revival_count)
        except BaseException:
            await disk.close()
            raise
        hosting._was_used |= was_used
        hosting._doubt(origin)
        hosting.reports.start()
        hosting.look()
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
        if self.folder is not None and self._has_other_identity and not self._was_used:
            await asyncio.to_thread(shutil.rmtree, self.folder, ignore_errors=True)

    # ------------------------------------------------------------ from the cluster's state

    def changed(self, shards: Collection[int], is_general: bool) -> None:
        """The table has changed."""
        if self.is_outdated:
            return
        table = self._around.table
        self._was_used |= table.layout is not None
        if self._read(table.started if is_general else shards) or is_general:
            self.host.place(self._placement())
        if is_general:
            self.look()
        self.reports.changed(shards, is_general)

    async def _catch_up(self, then: Then) -> None:
        """Call back when the host knows of every shard that the cluster had founded before."""
        try:
            await self._around.state.driver.read_barrier()
        except PynoriError as error:
            then(error)
        else:
            then(Unavailable("this node is reopening its shards") if self.is_outdated else None)

    def _read(self, shards: Collection[int]) -> bool:
        """Returns whether the host has to hear of it."""
        table, has_changed = self._around.table, False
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

    def look(self) -> None:
        """Tell the host where the other nodes are, which of them live, and whether this node's files are old."""
        state, nodes = self._around.state, self._around.table.nodes
        others = {id: node for id, node in nodes.items() if id != self.node_id}
        if state.url:
            urls = topology.urls(state.topology)
            reached = {id: state.driver.transport.url(id) or urls[node["tag"]] for id, node in others.items()}
            if (peers := {id: url for id, url in reached.items() if others[id]["address"]}) != self._peers:
                self._peers = peers
                self.links.set_peers(peers)
        for id in others.keys() | self._alive.keys():
            sight = state.gossip.sight(id)
            is_alive = id in others and bool(others[id]["address"]) and (not sight or sight.state != Liveness.FAILED)
            if is_alive != self._alive.get(id, True):
                self.host.set_alive(id, is_alive)
            self._alive[id] = is_alive
        if not self._is_upgraded and is_upgraded(state):
            self._is_upgraded = True
            self.host.upgrade_format()
        if not self.is_outdated:  # otherwise its positions are of an earlier history
            self._identify()
        drained = topology.drained(state.topology)
        # With another node down or drained, some shard may have no other replica that can lead.
        is_drained = drained == [state.node_tag] and bool(others) and all(self._alive[id] for id in others)
        if is_drained != self._is_drained:
            self._is_drained = is_drained
            self.host.hand_over(is_drained)
        is_rolled_back = state.driver.guard.active_cause is Cause.OLD_FILES
        if is_rolled_back and not self._knows_rollback:
            self.host.guard_until_caught_up()
        self._knows_rollback = is_rolled_back

    def _identify(self) -> None:
        state, table = self._around.state, self._around.table
        cluster = f"{state.topology_id}@{table.reformed_at}" if table.reformed_at else state.topology_id
        self.host.identify(cluster, self._are_all_upgraded(), table.histories)

    def _are_all_upgraded(self) -> bool:
        """Return whether all nodes have IDENTITY_LEVEL. One that is down counts with the level that it last told."""
        state = self._around.state
        return state.is_known_to_support(IDENTITY_LEVEL) or state.were_all_upgraded()

    def _wall_ms(self) -> int | None:
        doubt = self._around.state.gossip.clock_watch.doubt()
        if doubt == NOT_COMPARED:
            return None
        return 0 if doubt else int(self._around.clock.now().timestamp() * 1_000)

    # ------------------------------------------------------------ files that may be an old copy

    def _doubt(self, origin: Origin) -> None:
        if origin is Origin.COPIED:
            log.warn("shards", "the files of the shards were copied or lost; each shard votes when it has caught up")
            self.host.guard_until_caught_up()
            self.host.engine.after_sync(self._doubt_stored)
        elif origin is Origin.REBOOTED:
            waited_ms = self._around.clock.monotonic_ms() - self._around.started_ms  # for the cluster's state
            wait_ms = min(limits.REBOOT_VOTE_WAIT_MS - waited_ms, self._around.state.recovery.power_cut_wait_ms())
            self.host.guard_for(max(0.0, wait_ms))  # also one that ends at once makes the shards skip terms

    def resume_voting(self) -> None:
        """Lift the recovery guards of all shards."""
        now_s = int(self._around.clock.now().timestamp())
        self.host.resume_voting(now_s if self._are_all_upgraded() else 0)

    async def accept_files(self) -> str:
        """Take the files as they are. Shards that may lose writes by this begin a new history, in a later term.

        Return a warning if the new history cannot be recorded.
        """
        noted: set[int] = set()
        obstacle = ""
        while not obstacle and (shards := set(self.host.shards_at_risk()) - noted):  # a node may fail meanwhile
            obstacle = await self._note_loss(sorted(shards))
            noted |= shards
        self.resume_voting()
        if not obstacle:
            return ""
        warning = f"writes may be lost, and watchers are not told, so they must read their keys again: {obstacle}"
        log.warn("shards", warning)
        return warning

    async def _note_loss(self, shards: list[int]) -> str:
        """Return why the cluster has not recorded it, if so."""
        if not self._are_all_upgraded():
            return "a node may run an older version. Fencing tokens may therefore fall too."
        try:
            await self._around.state.driver.propose("shards.note_loss", {"shards": shards})
        except PynoriError as error:
            return error.message
        return ""

    def _doubt_stored(self) -> None:
        if self.folder is not None:
            with contextlib.suppress(OSError):
                forget_old_copy(self.folder.parent)


def folder_of(directory: Path, node_id: int, shard_count: int) -> Path:
    return directory / f"{node_id:014x}-{shard_count}"


def forget_old_copy(directory: Path) -> None:
    (directory / _OLD_COPY).unlink(missing_ok=True)


def has_former_files(directory: Path, node_id: int) -> bool:
    """Whether a node has shards from the time before it got this raft id. Blocks."""
    return any(each.is_dir() and not each.name.startswith((".", f"{node_id:014x}-")) for each in directory.glob("*"))


def note_old_copy(directory: Path) -> None:
    """Keep a doubt about the shards across restarts, until the host has stored it. Blocks."""
    directory.mkdir(exist_ok=True)
    (directory / _OLD_COPY).touch()
    sync_directory(directory)


def _open_files(
    around: Surroundings, folder: Path | None, has_replicas: bool, is_alone: bool
) -> tuple[LsmDisk, Origin]:
    """A node that is alone may run on a copy of its files, but must not take missing ones for empty. Blocks."""
    options = _lsm_options(around.settings)
    if folder is None:
        return LsmDisk.open(None, around.key, **options), Origin.SAME
    is_member = has_replicas and not is_alone
    high_water = HighWater(folder, "")
    if has_replicas and not folder.exists():
        origin = Origin.COPIED
    else:
        origin = read_mark(folder).origin if is_member else Origin.SAME
    if origin is Origin.COPIED:
        note_old_copy(folder.parent)
    folder.parent.mkdir(exist_ok=True)
    sync_directory(folder.parent.parent)
    disk = LsmDisk.open(folder, around.key, **options)
    if is_member and (high_water.read() or 0) > disk.round_number:
        note_old_copy(folder.parent)
    disk.on_durable = high_water.note
    write_mark(folder)
    return disk, Origin.COPIED if (folder.parent / _OLD_COPY).exists() else origin


def _end_old_groups(
    disk: LsmDisk, origin: Origin, node_id: int, revived: dict[int, Revival], earlier: dict[int, Revival]
) -> None:
    """Call `end_old_groups`, but not for shards that were revived earlier and have lost their files since. Blocks."""
    if origin is Origin.COPIED or is_in_doubt(disk):
        lost = {shard: term for shard, (term, _) in earlier.items() if reach_of(disk, shard) is None}
        revived = {shard: (term, replicas) for shard, (term, replicas) in revived.items() if term != lost.get(shard)}
    end_old_groups(disk, node_id, revived)


def _lsm_options(settings: Settings) -> dict[str, int]:
    return {
        "memory_bytes": (settings.lsm_memory_megabytes or 0) * limits.MIB,
        "flush_bytes": (settings.lsm_flush_megabytes or 0) * limits.MIB,
        "runs_throttle": settings.lsm_runs_throttle,
        "runs_stall": settings.lsm_runs_stall,
        "compaction_threads": settings.lsm_compaction_threads,
        "compaction_bytes_per_s": settings.lsm_compaction_megabytes_per_second * limits.MIB,
        "garbage_percent": settings.lsm_garbage_percent,
    }
