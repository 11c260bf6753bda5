"""Takes a node out of the Raft groups of strong databases before it leaves the cluster.

A replica of a log does not go with its instance: the group's leader removes it, and only while a majority remains. So
only the departure of a whole node can cost a group its majority. That node is marked as *leaving*, which keeps it from
being a witness, and stays in the cluster until no group needs it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pynori import limits
from pynori.cluster.model import strong, topology
from pynori.cluster.model.hand_over import Terms
from pynori.cluster.state import ClusterState
from pynori.errors import OperationFailed, PynoriError
from pynori.server.databases.removal import Removal
from pynori.server.strong.service import StrongService

_LOOK_S: Final = 0.05


class Departures:
    """The removals of nodes that one node carries out."""

    def __init__(self, state: ClusterState, removal: Removal, service: StrongService) -> None:
        self._state = state
        self._removal = removal
        self._service = service

    async def vacate(self, tag: str, terms: Terms, silent: frozenset[str], is_dry_run: bool) -> dict[str, str]:
        """Do what `Removal.vacate` does, and take the node out of the Raft groups too."""
        if not self._service.table.entries:
            return await self._removal.vacate(tag, terms, silent, is_dry_run)
        losses = await self._removal.vacate(tag, terms, silent, True)
        endangered = await self._find_endangered(self._remaining_databases(tag), tag, silent, has_moved=False)
        _refuse_unless_forced(tag, endangered, terms)
        if not is_dry_run:
            await self._mark(tag, is_leaving=True)
            try:
                losses = await self._removal.vacate(tag, terms, silent, False)
                endangered += await self._wait_for_moves(tag, silent, given_up=endangered)
                _refuse_unless_forced(tag, endangered, terms)
            except PynoriError:
                with suppress(PynoriError):
                    await self._mark(tag, is_leaving=False)
                raise
        return losses | {
            name: f"the majority of the strong database '{name}', which may need `pynori database recover`"
            for name in endangered
        }

    def _remaining_databases(self, tag: str) -> list[str]:
        records = self._state.records
        names = (name for name in records.names() if strong.is_strong(records.shared(name)))
        return [name for name in names if records.instances(name) != [tag]]

    async def _mark(self, tag: str, is_leaving: bool) -> None:
        await self._state.driver.propose("strong.leave", {"tag": tag, "leaving": is_leaving})

    async def _wait_for_moves(self, tag: str, silent: frozenset[str], given_up: list[str]) -> list[str]:
        """Wait while groups are letting the node go, and return the databases whose groups still need it."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limits.REPAIR_HAND_OVER_MS / 1_000
        waiting = [name for name in self._remaining_databases(tag) if name not in given_up]
        while waiting and loop.time() < deadline:
            await asyncio.sleep(_LOOK_S)
            still_waiting = await self._find_endangered(waiting, tag, silent, has_moved=True)
            if len(still_waiting) < len(waiting):
                deadline = loop.time() + limits.REPAIR_HAND_OVER_MS / 1_000
            waiting = still_waiting
        return waiting

    async def _find_endangered(self, names: list[str], tag: str, silent: frozenset[str], has_moved: bool) -> list[str]:
        results = await asyncio.gather(*(self._can_spare(name, tag, silent, has_moved) for name in names))
        return [name for name, can_spare in zip(names, results, strict=True) if not can_spare]

    async def _can_spare(self, name: str, tag: str, silent: frozenset[str], has_moved: bool) -> bool:
        """Return whether a group keeps its majority without a node. With `has_moved`, a live one must have left."""
        records = self._state.records
        if not records.has(name) or (sequence := strong.sequence_of(records.shared(name))) is None:
            return True
        if (members := await self._service.ask_members(sequence.group_number)) is None:
            return False
        cluster = self._state.topology
        voters = [topology.tag_of(cluster, node_id) for node_id in members.voters]
        if tag in silent:
            return len(set(voters) - silent - {""}) >= topology.quorum(len(voters))
        # A removed voter is listed as a learner until its removal is durable.
        learners = [topology.tag_of(cluster, node_id) for node_id in members.learners]
        return not has_moved or tag not in (*voters, *learners)


def _refuse_unless_forced(tag: str, endangered: list[str], terms: Terms) -> None:
    if endangered and not terms.force:
        raise OperationFailed(
            f"without node {tag}, the strong database {', '.join(endangered)} may have no majority. Start its other "
            "nodes, or run `pynori database recover` if they are lost. To remove the node anyway, add --force."
        )
