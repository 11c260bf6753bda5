"""Runs this node's replicas of the Raft groups of strong databases. It does nothing until the cluster has one."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from pynori_core.base import EngineError
from pynori_core.keyvalue import SHRINK

from pynori import limits
from pynori.cluster.consensus.store import Changed
from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.model import topology
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import Forbidden, PynoriError, Unavailable
from pynori.keyvalue.host import Host
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.security.keys import Key
from pynori.server.base.service import Service
from pynori.server.keyvalue.recovery import note_old_copy
from pynori.server.strong.groups import GroupTable
from pynori.server.strong.hosting import Hosting, Surroundings
from pynori.strong.messages import End
from pynori.strong.sequence import Sequences

_LOOK_S: Final = 0.25
_RETRY_S: Final = 2.0  # after the logs could not be opened, or a group could not be freed
_HAND_OVER_POLL_S: Final = 0.01


class StrongService(Service):
    """Implements `StrongNode`. It must outlive the databases, whose last writes need it, so `close` ends it."""

    def __init__(
        self, state: ClusterState, settings: Settings, clock: Clock, rand: Rand, directory: Path | None, key: Key | None
    ) -> None:
        self.sequences = Sequences(rand, limits.STRONG_TIMEOUT_MS / 1_000)
        self.table = GroupTable(state)
        self.hosting: Hosting | None = None
        self._state = state
        self._around = Surroundings(
            state, self.table, self.sequences, settings, clock, directory, key, clock.monotonic_ms(), set()
        )
        self._around.earlier_groups.update(self.table.entries)
        # An old copy of the cluster's state may lack groups in which this node has voted.
        self._is_behind = state.driver.guard.is_active
        self._has_old_state = self._is_behind and state.driver.guard.cause is Cause.OLD_FILES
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
        if self.hosting is None or self.hosting.node_id != self._state.driver.node_id:
            raise Unavailable("the logs of this node's strong databases are not open yet")
        return self.hosting.links.accept(hello)

    def announced(self) -> None:
        """Connect to the other nodes, now that this one has its address."""
        self._changed.set()

    def problems(self) -> list[Problem]:
        return [] if self._failure is None else [self._failure]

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
        if self.hosting is not None and self.hosting.node_id == self._state.driver.node_id:
            self.hosting.host.place(self.table.placement())
        self._changed.set()

    async def _keep_hosting(self) -> None:
        while True:
            self._changed.clear()
            if self._is_behind and self.table.entries:
                await self._catch_up()
            async with self._switching:
                await self._switch_hosting()
            if self.hosting is not None:
                self.hosting.follow_nodes()
                self._free_ended_groups()
            pause_s = _RETRY_S if self._failure else _LOOK_S
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s if self.table.entries else None):
                    await self._changed.wait()

    async def _catch_up(self) -> None:
        self.sequences.obstacle = "this node's files may be an old copy, and it has not caught up with its cluster yet"
        with suppress(PynoriError, OSError):
            if self._has_old_state and self._around.directory is not None:
                await asyncio.to_thread(note_old_copy, self._around.directory)
            await self._state.driver.read_barrier()
            self._is_behind = False

    async def _switch_hosting(self) -> None:
        """Close the host if it must be reopened, and open it if there is a group."""
        hosting = self.hosting
        if hosting is not None and hosting.node_id != self._state.driver.node_id:
            self._around.earlier_groups.clear()
            await self._close_hosting("this node has left its cluster")
        elif hosting is not None and hosting.host.needs_restart:
            self._around.earlier_groups.update(self.table.entries)
            await self._close_hosting(f"writing them has failed: {hosting.host.failure}")
        if self.hosting is not None or self._is_behind or not self.table.entries:
            return
        try:
            self.hosting = await Hosting.open(self._around)
        except (PynoriError, EngineError, OSError) as error:
            self.sequences.obstacle = str(error)
            text = f"the logs of this node's strong databases cannot be opened: {error}"
            self._failure = Problem("strong-logs", text, severity=Severity.CRITICAL)
            log.error("replication", text)
            return
        self._failure = None
        self.sequences.use_engine(self.hosting.host.engine)

    async def _close_hosting(self, reason: str) -> None:
        hosting = self.hosting
        self.hosting = None
        self.sequences.obstacle = reason
        self.sequences.use_engine(None)
        if hosting is not None:
            await hosting.close()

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
            await self.sequences.call(number, SHRINK, End(epoch, drops=True))
            await self._state.driver.propose("strong.free", {"group": number, "epoch": epoch})
        except PynoriError:
            await asyncio.sleep(_RETRY_S)
        finally:
            self._freeing.discard(number)
