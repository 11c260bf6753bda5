"""Knows whether an instance is *complete*, which means that it has had all documents of its group at some time.

Only a complete instance may check a cluster-wide write, or stand in for an instance that is removed. Being a Member
proves nothing here, because an operator can promote an empty instance.

There are two ways to become incomplete, and both are stored in the database:

- An instance *joins late* if it is added beside others that may have documents, or is first opened after the cluster's
  state has dropped transactions. It gets the earlier documents only by replication.
- An instance is *recovering* if its files may be an old copy, or were lost (`replication/lineage.py`).

Both wait in the same way, until one of these holds:

1. The instance has caught up with a Member or Rehab that was complete when it opened its link.
2. It has caught up with all its siblings, of any role, so that it has every document of which a copy is left.

The second conclusion holds only within one topology, because an instance that has left may have filled another one
first. So the hello of an incomplete sender has the stamp of its topology, and promises that the sender takes nothing
more from instances outside it. A Promotable or Rehab sends nothing until it is promoted, which does not depend on this
wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from pynori import limits
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.state import ClusterState
from pynori.documents.database import Batch, Database
from pynori.errors import PynoriError
from pynori.replication.incoming import IncomingLink
from pynori.replication.lineage import Lineage, counts_of
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks

_JOINED_LATE: Final = "joined late"  # a position of the database, with one of the next three values
_NEVER_WAITED: Final = 0
_WAITING: Final = 1
_FINISHED: Final = 2


def has_joined_late(database: Database) -> bool:
    """Return whether the files of an instance say that it has joined late, and has not caught up yet."""
    return database.position(_JOINED_LATE) == _WAITING


@dataclass(frozen=True, slots=True)
class _Sender:
    """What a sibling said in the hello of a link on which it has sent everything."""

    is_complete: bool
    stamp: int | None  # of the topology for which its hello holds; None if the sender is complete, so that any will do


class Completeness:
    """The wait of one instance. Belongs to its event loop."""

    def __init__(
        self,
        database: Database,
        lineage: Lineage,
        state: ClusterState,
        tell_again: Callable[[], None],
        joins_late: bool,
    ) -> None:
        """Set `joins_late` if the instance is new, and its group may have documents that only replication can bring.

        `tell_again` ends the links to the other instances, so that new hellos are sent.
        """
        self._database = database
        self._lineage = lineage
        self._state = state
        self._tell_again = tell_again
        self._topology = Topology({})  # It has no instances until `follow` is called.
        self._senders: dict[str, _Sender] = {}  # by tag, the siblings that this instance has caught up with
        self._writes = Tasks()
        self._ending = Tasks()
        self._is_ending = False
        self._is_closed = False
        position = database.position(_JOINED_LATE)
        self._is_late = position == _WAITING
        if joins_late and (position == _NEVER_WAITED or state.files.is_unmade(database.name)):
            self._is_late = True
            self._writes.start(f"late start of {database.name}", self._store(_WAITING))

    async def close(self) -> None:
        self._is_closed = True
        await self._ending.cancel()
        await self._writes.finish()

    @property
    def is_complete(self) -> bool:
        """Whether this instance has had all documents of its group at some time."""
        return self._is_holder(self._state.node_tag) and not self.is_waiting and not self._lineage.is_set_back

    @property
    def is_waiting(self) -> bool:
        """Whether this instance has joined late or is recovering, and has not caught up yet."""
        return self._is_late or self._lineage.is_recovering

    @property
    def waits_only_for_absent_nodes(self) -> bool:
        """Whether some siblings have sent everything, and all the others are on nodes that are down."""
        return bool(self._senders and self.awaited) and set(self.awaited) <= set(self._state.away())

    @property
    def awaited(self) -> list[str]:
        """The tags of the siblings that have not sent everything yet."""
        return sorted(self._siblings - self._senders.keys())

    @property
    def _siblings(self) -> set[str]:
        return set(self._topology.instances) - {self._state.node_tag}

    def _is_holder(self, tag: str) -> bool:
        return tag in self._topology.members or tag in self._topology.rehabs

    def hello_fields(self) -> dict[str, Any]:
        """Return what a hello of this instance says about its wait."""
        return {"late": self.is_waiting or self._lineage.is_set_back, "stamp": self._topology.stamp}

    def follow(self, topology: Topology) -> None:
        """Wait for the instances of this topology. No link from a former instance may still be open."""
        has_changed = bool(self._topology.instances) and topology.stamp != self._topology.stamp
        self._topology = topology
        self._senders = {tag: sender for tag, sender in self._senders.items() if tag in topology.instances}
        if self.is_waiting and has_changed:
            self._tell_again()
        self._end_if_caught_up()

    def note_position(self, link: IncomingLink) -> None:
        """Note how far a link from a sibling has come, and end the wait if it is over."""
        if not self.is_waiting or not self._has_sent_everything(link):
            return
        hello = link.hello
        is_complete = not hello.get("late") and not hello.get("recovering")
        self._senders[link.source_node] = _Sender(is_complete, None if is_complete else hello.get("stamp", 0))
        self._end_if_caught_up()

    def _has_sent_everything(self, link: IncomingLink) -> bool:
        """Return whether this instance has all that the sender had when it opened the link.

        The position does not prove that, because it passes rows that were replaced. Nor does the vector, because it
        counts the documents of cluster-wide transactions that an old copy had yet to apply.
        """
        etag = link.hello.get("etag")
        if not isinstance(etag, int) or link.position < etag:
            return False
        return counts_of(self._database.change_vector).get(link.source, 0) >= etag

    def _has_complete_sender(self) -> bool:
        return any(sender.is_complete and self._is_holder(tag) for tag, sender in self._senders.items())

    def _has_all_senders(self) -> bool:
        valid_stamps = (None, self._topology.stamp)
        senders = {tag for tag, sender in self._senders.items() if sender.stamp in valid_stamps}
        return bool(self._topology.instances) and self._siblings <= senders

    def _end_if_caught_up(self) -> None:
        if self.is_waiting and not self._is_ending and not self._is_closed:
            self._is_ending = True
            self._ending.start(f"end of the wait of {self._database.name}", self._try_to_end())

    async def _try_to_end(self) -> None:
        """End the wait if it is over, and retry while the cluster has no leader or the disk refuses the write."""
        try:
            while self.is_waiting and (self._has_complete_sender() or self._has_all_senders()):
                try:
                    if self._has_complete_sender() or (await self._is_topology_current() and self._has_all_senders()):
                        await self._end()
                        return
                except PynoriError:
                    pass
                await asyncio.sleep(limits.REPLICATION_RETRY_MS_MIN / 1_000)
        finally:
            self._is_ending = False

    async def _is_topology_current(self) -> bool:
        """Ask the leader, because this node's copy of the cluster's state may be as old as the instance's files."""
        await self._state.driver.read_barrier()
        records = self._state.records
        name = self._database.name
        return not records.has(name) or records.topology(name).stamp == self._topology.stamp

    async def _end(self) -> None:
        if self._is_late:
            await self._store(_FINISHED)
            self._is_late = False
        if self._lineage.is_recovering:
            await self._lineage.finish_recovery()
        self._senders.clear()
        self._tell_again()
        log.info("replication", "this instance has caught up", db=self._database.name)

    async def _store(self, value: int) -> None:
        batch = Batch()
        batch.set_position(_JOINED_LATE, value)
        await self._database.submit_here(batch, is_accepted=True)
