"""Runs this node's replicas of the Raft groups of strong databases. It does nothing until the cluster has one."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.consensus.store import Changed
from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.model import topology
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import Forbidden, PynoriError, Unavailable
from pynori.keyvalue.types import Members
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.security.keys import Key
from pynori.server.base.service import Service
from pynori.server.services.disk_watch import DiskSpace
from pynori.server.strong.groups import GroupTable
from pynori.server.strong.log_problems import problems_of_logs
from pynori.server.strong.surroundings import Surroundings
from pynori.strong.messages import End
from pynori.strong.sequence import CallKind, Sequences

if TYPE_CHECKING:
    from pynori.keyvalue.host import Host
    from pynori.server.strong.hosting import Hosting

_LOOK_S: Final = 0.25
_RETRY_S: Final = 2.0  # after the logs could not be opened, or a group could not be freed
_HAND_OVER_POLL_S: Final = 0.01
_UNCONFIRMED: Final = "this node has yet to confirm their voters with a majority of its cluster"


class StrongService(Service):
    """Implements `StrongNode`. It must outlive the databases, whose last writes need it, so `close` ends it."""

    def __init__(
        self, state: ClusterState, settings: Settings, clock: Clock, rand: Rand, directory: Path | None, key: Key | None
    ) -> None:
        self.sequences = Sequences(rand, limits.STRONG_TIMEOUT_MS / 1_000)
        self.converted: set[str] = set()
        self.table = GroupTable(state)
        self.hosting: Hosting | None = None
        self._state = state
        self._around = Surroundings(state, self.table, self.sequences, settings, clock, directory, key, set())
        self._around.earlier_groups.update(self.table.entries)
        self._node_id = state.driver.node_id
        self._guarded_groups: set[int] = set()  # see `_forgotten_groups`
        self._has_caught_up = False  # with the cluster, since this node has started or joined
        self._vanished: Hosting | None = None  # whose files are gone
        self._fetch_copy: Callable[[str], None] = lambda name: None
        self._disk_space: Callable[[], DiskSpace | None] = lambda: None
        self._enforce_budget: Callable[[int | None], None] = lambda spare_bytes: None
        self._failure: Problem | None = None
        self._changed = asyncio.Event()
        self._switching = asyncio.Lock()
        self._freeing: set[int] = set()
        self._tasks = Tasks()
        state.listen(self._state_changed)

    @property
    def host(self) -> Host | None:
        return None if self.hosting is None else self.hosting.host

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node's replicas talk to this node's. Raises Forbidden or Unavailable."""
        self._state.driver.transport.check(hello)
        if topology.is_removed(self._state.topology, hello.get("id")):
            raise Forbidden(f"node {hello.get('node')} was removed from the cluster")
        if self.hosting is None or self.hosting.node_id != self._state.driver.node_id or self._forgotten_groups():
            raise Unavailable("the logs of this node's strong databases are not open yet")
        self.hosting.recovery.follow_cluster_state()  # This very hello may have shown that the files are old.
        return self.hosting.links.accept(hello)

    def announced(self) -> None:
        """Connect to the other nodes, now that this one has its address."""
        self._changed.set()

    def list_shared_logs(self) -> list[str]:
        """Return the names of the databases and shards in whose logs this node votes together with others."""
        own_id = self._state.driver.node_id
        records = self._state.tables["records"]
        shared = (entry for entry in self.table.entries.values() if {own_id} < set(entry["voters"]))
        return sorted(records[entry["database"]]["DatabaseName"] for entry in shared if entry["database"] in records)

    def problems(self) -> list[Problem]:
        if self._failure is not None:
            return [self._failure]
        if self.host is not None:
            return problems_of_logs(self.host, self.table, self._state)
        driver = self._state.driver
        if self.table.entries and driver.is_cut_off and driver.failure is None:
            text = f"the logs of the strong databases are not open: {_UNCONFIRMED}"
            advice = "Start or reconnect most members of the cluster. If they are lost, run: pynori cluster reform"
            return [Problem("strong-logs", text, advice)]
        return []

    def absent_tags(self) -> list[str]:
        """Return the nodes that are away. Without the cluster's majority, add those whose logs cannot open."""
        state = self._state
        away = state.away()
        if not state.driver.is_cut_off:
            return away
        nodes = topology.nodes(state.topology)
        if self.hosting is None:
            return list(nodes)
        is_linked = self.hosting.links.connected() | {self.hosting.node_id: True}
        return [tag for tag, node in nodes.items() if tag in away or not is_linked.get(node["id"])]

    def register_copies(self, fetch_copy: Callable[[str], None]) -> None:
        self._fetch_copy = fetch_copy

    def register_disk(self, disk_space: Callable[[], DiskSpace | None]) -> None:
        self._disk_space = disk_space

    def register_budget(self, enforce_budget: Callable[[int | None], None]) -> None:
        self._enforce_budget = enforce_budget

    def request_copy(self, name: str) -> None:
        self._fetch_copy(name)

    def note_lag(self, group_number: int, is_lagging: bool) -> None:
        if self.host is not None:
            self.host.note_lag(group_number, is_lagging)

    async def ask_members(self, group_number: int, timeout_ms: float = 0) -> Members | None:
        """Return the members of a group as a majority confirms them, or None if none does."""
        if self.host is None:
            return None
        response: asyncio.Future[Members | PynoriError] = asyncio.get_running_loop().create_future()
        self.host.members(group_number, response.set_result, timeout_ms or limits.STRONG_TIMEOUT_MS)
        members = await shield(response)
        return members if isinstance(members, Members) else None

    # ---- life

    async def open(self) -> None:
        self._tasks.start("logs of the strong databases", self._keep_hosting())

    async def hand_over(self, wait_s: float) -> None:
        """Give away the lead of every group that has other voters, because this node is about to stop."""
        if (host := self.host) is None:
            return
        host.hand_over()
        own_id = self._state.driver.node_id
        deadline = asyncio.get_running_loop().time() + min(wait_s, self._around.settings.election_timeout_ms / 1_000)
        shared = [number for number, voters in self.table.voters.items() if len(voters) > 1]
        while own_id in map(host.leader_of, shared) and asyncio.get_running_loop().time() < deadline:
            await asyncio.sleep(_HAND_OVER_POLL_S)

    async def close(self) -> None:
        async with self._switching:
            await self._tasks.cancel()
            await self._close_hosting("this node is stopping")

    def _state_changed(self, changed: Changed) -> None:
        if not self.table.follow(changed):
            return
        hosting = self.hosting
        if hosting is not None and hosting.node_id == self._state.driver.node_id and not self._forgotten_groups():
            hosting.follow_groups()
        self._changed.set()

    async def _keep_hosting(self) -> None:
        while True:
            self._changed.clear()
            async with self._switching:
                await self._close_if_outdated()
            if self.hosting is None and self.table.entries and await self._catch_up():
                async with self._switching:
                    await self._open_hosting()
            if self.hosting is not None:
                self.hosting.follow_nodes()
                self._free_ended_groups()
            pause_s = _RETRY_S if self._failure else _LOOK_S
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s if self.table.entries else None):
                    await self._changed.wait()

    def _forgotten_groups(self) -> set[int]:
        """Return the groups in which this node may have voted after its files were copied, and that lack a guard."""
        guard = self._state.driver.guard
        if guard.cause is not Cause.OLD_FILES:
            return set()
        forgotten = {number for number, entry in self.table.entries.items() if guard.may_have_applied(entry["founded"])}
        return forgotten - self._guarded_groups

    def _may_be_snapshot(self) -> bool:
        """Return whether a group is older than a reboot, by which this node may have lost all traces of it."""
        guard = self._state.driver.guard
        if guard.cause is not Cause.REBOOT or guard.floor is None:
            return False
        _, floor_index = guard.floor.log
        return any(entry["founded"] <= floor_index for entry in self.table.entries.values())

    async def _catch_up(self) -> bool:
        """Learn all that the cluster has decided about the groups, and return whether that is done.

        Logs never open without this. Their own voters may be a majority that was replaced while this node was down.
        """
        if self._has_caught_up and self._state.driver.guard.cause is Cause.NONE:
            return True
        self.sequences.obstacle = _UNCONFIRMED
        try:
            await self._note_old_files()
            await self._state.driver.read_barrier()
            await self._note_old_files()  # The other nodes may only now have revealed them.
        except PynoriError:  # first, since a timeout is an OSError too
            return False
        except OSError as error:
            self._note_failure(error)
            return False
        self._has_caught_up = True
        self._guarded_groups |= self._forgotten_groups()
        self._around.earlier_groups.update(self._guarded_groups)
        return True

    async def _note_old_files(self) -> None:
        if self._forgotten_groups() and self._around.directory is not None:
            from pynori.server.keyvalue.recovery import note_old_copy

            await asyncio.to_thread(note_old_copy, self._around.directory)

    async def _close_if_outdated(self) -> None:
        if self._node_id != self._state.driver.node_id:
            self._node_id = self._state.driver.node_id
            self._around.earlier_groups.clear()
            self._guarded_groups.clear()
            self._has_caught_up = False
            await self._close_hosting("this node has changed its cluster")
        if self.hosting is not None and (reason := self._reason_to_reopen(self.hosting)):
            log.warn("replication", f"the logs of the strong databases are opened again, because {reason}")
            self._around.earlier_groups.update(self.table.entries)
            await self._close_hosting(reason)

    def _reason_to_reopen(self, hosting: Hosting) -> str:
        if hosting.host.needs_restart:
            return f"writing them has failed: {hosting.host.failure}"
        if hosting is self._vanished:
            return "their files were deleted, truncated or replaced"
        return "their files are an old copy" if self._forgotten_groups() else ""

    async def _open_hosting(self) -> None:
        from pynori.server.strong.hosting import Hosting  # A node without strong databases starts sooner.

        try:
            self.hosting = await Hosting.open(self._around, self._may_be_snapshot(), self._spare_bytes())
        except (PynoriError, EngineError, OSError) as error:
            self._note_failure(error)
            return
        self._failure = None
        self.sequences.use_engine(self.hosting.host.engine)
        self._tasks.start("files of the strong databases' logs", self._watch_files(self.hosting))

    def _note_failure(self, error: Exception) -> None:
        self.sequences.obstacle = str(error)
        text = f"the logs of this node's strong databases cannot be opened: {error}"
        self._failure = Problem("strong-logs", text, severity=Severity.CRITICAL)
        log.error("replication", text)

    def _spare_bytes(self) -> int | None:
        space = self._disk_space()
        return None if space is None else max(0, space.free_bytes - space.refuse_bytes)

    async def _watch_files(self, hosting: Hosting) -> None:
        """Tell a host of its free space, and act on the loss of its files, for as long as it is open."""
        host = hosting.host
        was_full = False
        while self.hosting is hosting:
            if (space := self._disk_space()) is not None:
                host.set_spare_space(max(0, space.free_bytes - space.refuse_bytes))
                if space.refuses != was_full:
                    was_full = space.refuses
                    host.refuse_writes(f"the disk of node {self._state.node_tag} is nearly full" if was_full else "")
            self._enforce_budget(self._spare_bytes())
            with suppress(PynoriError, OSError):
                if host.waits_for_files() and not all(entry["database"] for entry in self.table.entries.values()):
                    await self._state.driver.propose("strong.abandon", {})  # Nobody would recover an unused group.
                if await asyncio.to_thread(hosting.has_lost_files):
                    self._vanished = hosting
            await sleep_until_tick(limits.DISK_WATCH_MS)

    async def _close_hosting(self, reason: str) -> None:
        hosting = self.hosting
        self.hosting = None
        self.sequences.obstacle = reason
        self.sequences.use_engine(None)
        if hosting is None:
            return
        try:
            await hosting.close()
        except (PynoriError, EngineError, OSError) as error:  # The next opening recovers from the journal.
            log.error("replication", f"closing the logs of the strong databases failed: {error}")

    # ---- groups that no database uses

    def _free_ended_groups(self) -> None:
        if not self._state.driver.is_leader:
            return
        for number, epoch in self.table.ended().items():
            if number not in self._freeing:
                self._freeing.add(number)
                self._tasks.start(f"end of group {number}", self._free_group(number, epoch))

    async def _free_group(self, number: int, epoch: int) -> None:
        try:
            await self.sequences.call(number, CallKind.SHRINK, End(epoch, drops=True))
            await self._state.driver.propose("strong.free", {"group": number, "epoch": epoch})
        except PynoriError:
            await asyncio.sleep(_RETRY_S)
        finally:
            self._freeing.discard(number)
