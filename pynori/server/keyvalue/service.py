"""The key-value service of a node that has an RpcAddress. The handlers of gRPC and HTTP reach everything through it.

The node first joins its cluster, and waits until all nodes support the service's commands. It then opens its *host*,
which runs this node's replicas of the shards (`hosting.py`), and *registers* its gRPC address in the cluster's state.
From then on it serves keys. A background loop reopens the host when it is outdated or has failed, and tells it about
the free disk space.

`_obstacle` lists the conditions under which the host stays closed. `Doubt` decides whether an open one serves.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterator
from pathlib import Path
from typing import Any

from prometheus_client.metrics_core import Metric
from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.model import topology
from pynori.cluster.recovery.claims import CLAIM_ADVICE, CLAIMED, Claim
from pynori.cluster.recovery.only_copies import KEYS
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import Forbidden, OperationFailed, PynoriError, Unavailable
from pynori.keyvalue.host import Host
from pynori.keyvalue.keys import Keys
from pynori.rpc.messages import ClusterView, ShardInfo
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import Clock
from pynori.security.key_ring import KeyRing
from pynori.server.base.service import Service
from pynori.server.keyvalue import health, metrics
from pynori.server.keyvalue.files import has_former_files
from pynori.server.keyvalue.hosting import Hosting, Surroundings
from pynori.server.keyvalue.recovery import note_old_copy
from pynori.server.keyvalue.schedules import Schedules
from pynori.server.keyvalue.snapshots import Snapshots
from pynori.server.keyvalue.table import ShardTable
from pynori.server.keyvalue.transfers import transfer
from pynori.server.keyvalue.views import Views
from pynori.server.services.disk_watch import DiskWatch
from pynori.server.services.seeds import Seeds

_OLDER_THAN_CLUSTER = "this node was started from a copy of its files that is older than the other nodes"
_HAS_LEFT = "this node has the shards of a cluster that it has left"
_NOT_OPEN = "the shards of this node were not open. Repeat the command if they do not start to vote."
_LOST_FOLDER = "node {} has lost its folder Shards. See /health there for what to do."


class KvService(Service):
    """The key-value service of one node. Belongs to one event loop."""

    def __init__(
        self, state: ClusterState, settings: Settings, clock: Clock, rand: Rand, directory: Path | None,
        ring: KeyRing | None, seeds: Seeds, claim: Claim, disk_watch: DiskWatch | None,
    ) -> None:  # fmt: skip
        self._state = state
        self._loop = asyncio.get_running_loop()
        self._settings = settings
        self._seeds = seeds
        self._disk_watch = disk_watch
        self.table = ShardTable(state)
        views = Views(self.table, settings)
        key = None if ring is None else ring.system
        self._around = Surroundings(state, self.table, views, settings, clock, rand, directory, key)
        self._claim = claim
        self._hosting: Hosting | None = None
        self._address = ""  # of gRPC, once the server listens there
        self._failure: Problem | None = None  # why the host is not open
        self._refusal: Problem | None = None  # why this node is not registered
        self._writes_refused = ""
        self.files_lost = ""  # why it stores no puts until the next start; set by `FileWatch`
        self.confirm_files: Callable[[], Awaitable[None]] | None = None  # has `FileWatch` update `files_lost` now
        self._earlier_leader_changes = 0  # of hosts that were closed
        self._changed = asyncio.Event()
        self._may_register = asyncio.Event()
        self._serves = asyncio.Event()
        self._switching = asyncio.Lock()
        self._is_stopping = False
        self._has_former_files = False  # of shards that it had under another raft id
        # An old copy of the cluster's state may lack shards in which this node has voted.
        self._is_behind = state.driver.guard.is_active
        self._superseded_count = 0  # that of `Incarnations` when the shards were last guarded for it
        self.snapshots = Snapshots(self._around, self.hosting, None if ring is None else ring.master)
        self.schedules = Schedules(self._around, self.snapshots)
        self.table.listeners.add(self._table_changed)
        state.recovery.doubt.listen(lambda: self._table_changed((), is_general=True))

    # ------------------------------------------------------------ for handlers

    @property
    def store(self) -> Keys:
        """The keys of all shards. Raises Unavailable if this node does not serve them."""
        return self.hosting().host.keys

    def hosting(self) -> Hosting:
        """Return the open host. Raises Unavailable, with the reason, if this node cannot serve keys."""
        if self._hosting is None or not self._serves.is_set():
            problem = self._failure or self._refusal
            reason = self._state.recovery.doubt.refusal() or self._obstacle()
            reason = reason or (problem.text if problem else "this node is starting")
            raise Unavailable(f"the key-value service is not available: {reason}")
        return self._hosting

    async def wait_until_serving(self, timeout_ms: float) -> None:
        """Wait up to `timeout_ms` for this node to serve, as while it joins its cluster. A timeout raises nothing."""
        doubt = self._state.recovery.doubt
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1_000):
                await doubt.wait()
                if not doubt.refusal(KEYS):
                    await self._serves.wait()

    def ready_host(self) -> Host | None:
        """Return the host if a call can begin at once."""
        if self._hosting is None or not self._serves.is_set():
            return None
        return self._hosting.host

    async def wait_for_host(self, timeout_ms: float) -> Host:
        """Return the host, waiting up to `timeout_ms` for the node to serve. Raises Unavailable."""
        if (host := self.ready_host()) is not None:
            return host
        await self.wait_until_serving(timeout_ms)
        return self.hosting().host

    def view(self) -> ClusterView:
        """Return the cluster view by which clients route. It is the same object for as long as nothing changes."""
        return self._around.views.view()

    def listen_view(self, changed: Callable[[], None]) -> None:
        self.table.listeners.add(lambda shards, is_general: changed())

    async def snapshot_shard(self, shard: int, destination: str) -> ShardInfo:
        """Write a snapshot of one shard into `destination`, a folder of this node, or "" for the default folder."""
        path = await self.snapshots.of_one_shard(shard, destination)
        return ShardInfo(shard, self.view().shards[shard].replicas, path)

    async def restore_shard(self, shard: int, source: str) -> ShardInfo:
        """Restore one shard from `source`.

        That is the path of a snapshot, or a folder whose newest snapshot of the shard is used. "" is the default
        folder.
        """
        restored = await self.snapshots.restore_one_shard(shard, source)
        return ShardInfo(shard, self.view().shards[shard].replicas, restored)

    async def transfer_shard(self, wanted: ShardInfo) -> ShardInfo:
        await transfer(self._around, self.hosting(), wanted)
        return self.view().shards[wanted.id]

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node's shards talk to this node's. Raises Forbidden or Unavailable."""
        self._state.driver.transport.check(hello)
        if topology.is_removed(self._state.topology, hello.get("id")):
            raise Forbidden(f"node {hello.get('node')} was removed from the cluster")
        if self._hosting is None or self._hosting.is_outdated:
            raise Unavailable("the shards of this node are not open yet")
        self._guard_if_superseded(self._hosting)
        if self._superseded_count and self._state.driver.guard.is_silent:  # The shards follow the cluster's state.
            raise Unavailable("this node's files are an old copy, and it has not caught up with its cluster yet")
        return self._hosting.links.accept(hello)

    def _guard_if_superseded(self, hosting: Hosting) -> None:
        if self._superseded_count != self._state.recovery.incarnations.superseded_count:
            self._superseded_count = self._state.recovery.incarnations.superseded_count
            hosting.host.guard_until_caught_up()

    @property
    def folder(self) -> Path | None:
        """The folder of the shards while they are open."""
        return None if self._hosting is None else self._hosting.folder

    def reconnect(self) -> None:
        """Reopen the links to the other nodes, because this node has a new certificate."""
        if self._hosting is not None:
            self._hosting.links.open_anew()

    def shards_in_doubt(self) -> list[int]:
        """Return the shards whose replicas on this node may be old or lost, and have not caught up."""
        return [] if self._hosting is None else self._hosting.host.summary().in_doubt

    def resume_voting(self) -> bool:
        """Take the files as they are, without telling watchers, and return whether a shard was abstaining."""
        if (hosting := self._hosting) is None:
            return False
        was_abstaining = bool(self.shards_in_doubt())
        hosting.recovery.resume_voting()
        self._look_at_disk(hosting)
        return was_abstaining

    async def accept_files(self) -> str:
        """Record that shards may lose writes, and resume voting. Return a warning, or an empty string."""
        await self._keep_hosting()  # The same command may just have ended the doubt that kept them closed.
        if (hosting := self._hosting) is None:
            return _NOT_OPEN if self._is_behind else ""
        warning = await hosting.recovery.accept_files()
        if hosting is not self._hosting:
            return _NOT_OPEN
        self._look_at_disk(hosting)
        return warning

    # ------------------------------------------------------------ life

    async def open(self) -> None:
        if self._seeds.is_settled and not self._state.has_left:
            await self._state.found()
        if (directory := self._around.directory) is not None:
            if self._is_behind and self._state.driver.guard.cause is Cause.OLD_FILES:
                await asyncio.to_thread(note_old_copy, directory)
            self._has_former_files = await asyncio.to_thread(has_former_files, directory, self._state.driver.node_id)
        await self._keep_hosting()

    async def announce(self, address: str) -> None:
        """Take the address at which the server now listens for gRPC. A single node serves keys when this returns."""
        self._claim.note_address(address)  # The settings may have left its host or port open.
        self._address = address
        self._may_register.set()
        self._changed.set()
        if self._seeds.is_settled and self._state.driver.is_alone:
            await self._register()

    async def run(self) -> None:
        await asyncio.gather(self._follow(), self._stay_registered(), self.schedules.run())

    async def stop(self) -> None:
        await self.schedules.stop()
        async with self._switching:
            self._is_stopping = True
            if self._hosting is not None and len(self.table.nodes) > 1:
                self._hosting.host.hand_over()
                await asyncio.sleep(limits.SHARD_LOOK_MS / 1_000)
            await self._close_hosting()

    async def _follow(self) -> None:
        """Keep the host open and informed, until cancelled. A node whose state may be old first catches up."""
        while self._is_behind:
            try:
                await self._state.driver.read_barrier()
                self._is_behind = False
            except PynoriError:
                await asyncio.sleep(limits.SHARD_LOOK_MS / 1_000)
        backoff = Backoff(2 * limits.SHARD_LOOK_MS, limits.DISK_RECOVERY_MS_MAX)
        while True:
            await self._keep_hosting()
            if self._hosting is not None:
                self._update_serving()
                self._hosting.update_host_from_cluster_state()
                self._look_at_disk(self._hosting)
            if self._failure:
                pause_ms = backoff.next_ms()
            else:
                backoff.reset()
                pause_ms = limits.SHARD_LOOK_MS
            await _wait_for_event(self._changed, pause_ms if self._seeds.is_settled else limits.SHARD_REPORT_MS)
            self._changed.clear()

    def _table_changed(self, shards: Collection[int], is_general: bool) -> None:
        if self._state.recovery.doubt.closes_keys:  # The end of the doubt is a general change, so none is missed.
            self._changed.set()
        elif self._hosting is not None:
            self._hosting.changed(shards, is_general)
        if is_general:
            self._update_serving()
            self._changed.set()

    def _update_serving(self) -> None:
        hosting = self._hosting
        serves = hosting is not None and not hosting.is_outdated and hosting.node_id in self.table.nodes
        if serves and not self._obstacle() and not self._state.recovery.doubt.refusal():
            self._serves.set()
        else:
            self._serves.clear()

    def _obstacle(self) -> str:
        """Return why this node must not open its shards, or "" if it may. They vote before the node is confirmed."""
        state = self._state
        doubt = state.recovery.doubt
        if doubt.suspects_files or doubt.needs_operator:
            return doubt.refusal()
        if doubt.closes_keys:
            return doubt.refusal(KEYS)
        if self._is_behind:
            return "this node's files may be an old copy, and it has not caught up with its cluster yet"
        if state.recovery.is_older_than_cluster:
            return _OLDER_THAN_CLUSTER
        if self._has_former_files and state.driver.is_alone and self.table.layout is None:
            return _HAS_LEFT
        if state.driver.node_id in self.table.nodes:
            return ""
        if state.has_left:
            return "this node was removed from its cluster"
        if not self._seeds.is_settled or state.node_tag not in topology.nodes(state.topology) or not state.topology_id:
            return "this node has not joined its cluster yet"
        return ""

    async def _keep_hosting(self) -> None:
        """Close the host if it must be reopened, and open it if nothing prevents that."""
        async with self._switching:
            hosting = self._hosting
            recovery = self._state.recovery
            is_too_old = recovery.is_older_than_cluster or recovery.doubt.closes_keys
            if hosting and (hosting.is_outdated or is_too_old or await self._should_reopen(hosting)):
                await self._close_hosting()
            if self._hosting is not None or self._obstacle() or self._is_stopping:
                return
            try:
                self._hosting = await Hosting.open(self._around)
                self._guard_if_superseded(self._hosting)
                self._failure = None
                self._writes_refused = ""
            except (PynoriError, EngineError, OSError) as error:
                text = f"the shards of this node cannot be opened: {error}"
                self._failure = Problem("shards-files", text, health.REPAIR, severity=Severity.CRITICAL)
                log.error("shards", text)
                return
            self._look_at_disk(self._hosting)
            self._update_serving()
            self._may_register.set()

    async def _should_reopen(self, hosting: Hosting) -> bool:
        """Return whether a write has failed in a way that opening the files again can repair.

        Files that have vanished stay open. Closing them would hide the loss, and drop what can still be read.
        """
        if not hosting.host.needs_restart:
            return False
        if self.confirm_files is not None:
            await self.confirm_files()
        return not self.files_lost

    async def _close_hosting(self) -> None:
        hosting, self._hosting = self._hosting, None
        self._update_serving()
        if hosting is not None:
            self._earlier_leader_changes += hosting.host.counters()["leader_changes"]
            await hosting.close()

    async def _stay_registered(self) -> None:
        while True:
            await self._register()
            await _wait_for_event(self._may_register, limits.PEER_RETRY_MS_MAX)
            self._may_register.clear()

    async def _register(self) -> None:
        """Record this node's name, gRPC address and zone in the cluster's state, unless they are there."""
        hosting = self._hosting
        settings = self._settings
        if hosting is None or hosting.is_outdated or not self._address:
            return
        registration = {"name": settings.node_id or "", "address": self._address, "zone": settings.zone or ""}
        if registration.items() <= self.table.nodes.get(hosting.node_id, {}).items():
            return
        try:
            await self._state.driver.propose("shards.register", {"id": hosting.node_id, **registration})
            self._refusal = None
        except OperationFailed as error:
            self._refusal = Problem("shards-name", error.message, "Give each node its own name, and restart this one.")
        except PynoriError as error:
            log.debug("shards", f"this node cannot register for the key-value service now: {error.message}")

    def _look_at_disk(self, hosting: Hosting) -> None:
        """Tell the host how much disk space it has, and whether it has to refuse writes."""
        space = None if self._disk_watch is None else self._disk_watch.last
        reason = ""
        if space is not None:
            hosting.host.set_spare_space(space.free_bytes - space.refuse_bytes)
        if space is not None and space.refuses:
            reason = (
                f"the disk of node {self.table.label(hosting.node_id)} has less than {space.refuse_bytes:,} bytes free "
                "(Storage.FreeSpaceRefusePercent, Storage.FreeSpaceRefuseInMb); reads and deletions continue"
            )
        waits_for_files = hosting.host.waits_for_files()
        if waits_for_files:  # puts to other shards would be lost when the folder is put back
            reason = _LOST_FOLDER.format(self.table.label(hosting.node_id))
        reason = self.files_lost or reason
        if reason != self._writes_refused:
            self._writes_refused = reason
            hosting.host.refuse_writes(reason, has_lost_files=waits_for_files or bool(self.files_lost))

    # ------------------------------------------------------------ for operators

    def is_ready(self) -> bool:
        """Return whether this node should get requests."""
        host = None if self._hosting is None else self._hosting.host
        if host is not None and (host.should_be_avoided or host.waits_for_files() or host.last_replicas()):
            return False
        return self._serves.is_set() and self._reaches_quorum()

    def _reaches_quorum(self) -> bool:
        """Whether the cluster has a leader, or this node is in touch with enough nodes to elect one."""
        state = self._state
        driver = state.driver
        if driver.is_cut_off or driver.is_leader or driver.hears_leader:
            return not driver.is_cut_off
        voters = driver.membership.voters
        connected = driver.transport.connected()
        sights = (state.gossip.sight(voter) for voter in voters if connected.get(voter))
        live_count = sum(sight is not None and sight.state is Liveness.ALIVE for sight in sights)
        own_vote = driver.node_id in voters
        return own_vote + live_count >= topology.quorum(len(voters))

    def problems(self) -> list[Problem]:
        problems = [problem for problem in (self._failure, self._refusal) if problem is not None]
        if self._obstacle() == _HAS_LEFT:
            advice = (
                "Add it to a cluster. To use it by itself, move its folder Shards away, restart it, and run: "
                "pynori cluster resume-voting"
            )
            problems.append(Problem("shards-left", _HAS_LEFT, advice))
        if self._claim.holds:
            text = f"this node serves no keys: {CLAIMED}"
            problems.append(Problem("shards-claimed", text, CLAIM_ADVICE, severity=Severity.CRITICAL))
        has_lost_files = self.files_lost or (self._hosting is not None and self._hosting.host.waits_for_files())
        if self._writes_refused and not has_lost_files:
            advice = "Free disk space. Meanwhile puts succeed in the shards whose other replicas are a majority."
            problems.append(Problem("shards-disk", f"this node stores no puts: {self._writes_refused}", advice))
        return problems + health.problems(self._around, self._hosting) + self.schedules.problems()

    def shards_health(self, first: dict[str, Any]) -> dict[str, Any]:
        """Return the fields of `/health` about shards. `first` stands in for shard 0 if there is no replica here."""
        return health.shards_health(self._around, self._hosting, first)

    def placement(self) -> dict[str, Any]:
        return health.placement(self._around)

    def leader_changes(self) -> int:
        hosting = self._hosting
        return self._earlier_leader_changes + (0 if hosting is None else hosting.host.counters()["leader_changes"])

    def families(self) -> Iterator[Metric]:
        yield from metrics.families(self._around, self._hosting)
        yield from self.schedules.families()


async def _wait_for_event(event: asyncio.Event, timeout_ms: float) -> None:
    """Wait until the event is set, or the time is over."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_ms / 1_000):
            await event.wait()
