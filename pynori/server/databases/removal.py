"""Removes instances from their groups without losing writes. Every command that removes an instance uses this.

The procedure is called a *hand-over*. The instance is first *retired*, so that it refuses requests but still
replicates. It is deleted once another instance has all of its writes. If that does not happen in time, the retirement
is undone, unless the removal is forced.

`cluster/model/hand_over.py` decides each step from a *survey*, which is a report from each node of the database
(`copy_reports.py`). This module takes the surveys and proposes the steps to the cluster. Any node can do so. If it
stops halfway, the supervisor finishes the removal of an instance that is already retired.

The parameter `silent` names nodes that are not to be asked.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace

from pynori import limits
from pynori.cluster.model import database_topology as groups
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.hand_over import Delete, LastCopy, Retire, Survey, Terms, Wait, next_step
from pynori.cluster.state import ClusterState
from pynori.errors import (
    DatabaseDoesNotExist,
    OperationFailed,
    OutcomeNotKnown,
    PynoriError,
    RaftConcurrency,
    Unavailable,
)
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.sharding.shard_names import describe_group
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.databases.copy_reports import CopyReports
from pynori.server.databases.instances import Instances
from pynori.server.databases.open_databases import OpenDatabases

FORCED_HAND_OVER_MS = 2_000  # even a forced removal saves what can be sent quickly
LOOK_MS_MIN = 10  # the pause between two surveys doubles from this up to REPLICATION_NEWS_MS
DATABASES_AT_ONCE = 16  # How many databases of a leaving node are handled concurrently.


class Removal:
    """The removals that one node carries out. Belongs to one event loop."""

    def __init__(
        self,
        databases: OpenDatabases,
        instances: Instances,
        state: ClusterState,
        clock: Clock,
        is_damaged: Callable[[str], bool],
    ) -> None:
        self.reports = CopyReports(databases, state, is_damaged)
        self._databases = databases
        self._instances = instances
        self._state = state
        self._clock = clock

    # ------------------------------------------------------------ one instance

    async def preview(self, name: str, tag: str, terms: Terms, silent: frozenset[str] = frozenset()) -> str:
        """Return the writes that `remove` would lose now, or "" for none. Raises OperationFailed if it would refuse."""
        survey = await self.reports.survey(name, silent)
        if tag not in survey.topology.instances:
            return ""
        step = next_step(survey, tag, terms, None, is_late=False)
        if survey.topology.complete_copies == [tag]:
            group = describe_group(survey.name)
            raise LastCopy(f"node {tag} has the only complete copy of {group}. Wait until another is complete.")
        return step.loss if isinstance(step, Delete) else ""

    async def remove(self, name: str, tag: str, terms: Terms, silent: frozenset[str] = frozenset()) -> str:
        """Take the instance on `tag` out of its group, and return the writes that were given up, or "" for none.

        Raises OperationFailed, with the instance as it was, if a write or the last complete copy would be lost.
        """
        records = self._state.records
        loop = asyncio.get_running_loop()
        group = records.group_id(name)
        cluster = self._state.topology_id
        deadline = loop.time() + (FORCED_HAND_OVER_MS if terms.force else limits.REPAIR_HAND_OVER_MS) / 1_000
        before: Topology | None = None  # the topology in which this call has retired the instance
        first_vector = None
        backoff = Backoff(LOOK_MS_MIN, limits.REPLICATION_NEWS_MS)
        try:
            while records.has(name) and records.group_id(name) == group and tag in records.instances(name):
                is_late = loop.time() > deadline
                survey = await self.reports.survey(name, silent)
                first_vector = survey.vector(tag) if first_vector is None else first_vector
                # After these errors, the next survey sees what has changed.
                with contextlib.suppress(RaftConcurrency, DatabaseDoesNotExist):
                    match self._next_step(survey, tag, terms, first_vector, is_late):
                        case Delete() as step:
                            await self._delete(survey, tag, terms, step)
                            return step.loss
                        case Retire() if not (is_late and before):
                            retired = groups.leave(survey.topology, tag, terms.keeps_files, not terms.keeps_factor)
                            await records.replace_topology(name, survey.topology, retired)
                            before = before or survey.topology
                            deadline = max(deadline, loop.time() + FORCED_HAND_OVER_MS / 1_000)
                            backoff.reset()
                        case Retire():
                            group = describe_group(name)
                            raise OperationFailed(f"the cluster has called node {tag} back into the group of {group}")
                        case Wait(refusal) if is_late:
                            raise OperationFailed(refusal)
                await self._pause(backoff.next_ms())
        except OperationFailed:
            if before is not None:
                await self._undo_retirement(name, tag, before)
            raise
        if self._state.topology_id != cluster:
            raise OutcomeNotKnown("this node has left the cluster; it is not known whether the instance was removed")
        await self._follow_here(name, tag, terms)
        return ""

    def _next_step(
        self, survey: Survey, tag: str, terms: Terms, first_vector: str | None, is_late: bool
    ) -> Wait | Retire | Delete:
        """Return the next step of a hand-over. `first_vector` is the instance's change vector as it was first reported.

        Raises RaftConcurrency if the topology changed during the survey, since a refusal must not rest on an old one.
        """
        if self._state.records.topology(survey.name).stamp != survey.topology.stamp:
            raise RaftConcurrency(f"the topology of database '{survey.name}' has changed")
        return next_step(survey, tag, terms, first_vector, is_late)

    async def _pause(self, pause_ms: float) -> None:
        await asyncio.sleep(pause_ms / 1_000)
        if self._databases.is_closing:
            raise Unavailable("the server is stopping")

    async def _delete(self, survey: Survey, tag: str, terms: Terms, step: Delete) -> None:
        reason = f"this gives up {step.loss}" if step.loss else f"node {step.keeper} has all that it had"
        at = wire_time(self._clock.now())
        await self._state.records.remove_instance(survey.name, survey.topology, tag, terms, step, reason, at)
        report = log.warn if step.loss else log.info
        report("databases", f"{describe_group(survey.name)} was removed from node {tag}: {reason}", db=survey.name)
        await self._follow_here(survey.name, tag, terms)

    async def _follow_here(self, name: str, tag: str, terms: Terms) -> None:
        """Have this node's own instance closed, and its files removed, before the caller is told."""
        if tag != self._state.node_tag:
            return
        await self._instances.follow(to_lower(name))
        async with self._databases.turn(name):
            if terms.keeps_files and not self._instances.is_wanted(name):
                await self._databases.files.remove_indexes(name)  # a new database that takes the files rebuilds them

    async def _undo_retirement(self, name: str, tag: str, before: Topology) -> None:
        """Undo a retirement. If the cluster cannot be reached, the supervisor finishes the hand-over instead."""

        def undo(current: Topology) -> Topology:
            if tag in current.leaving and tag in before.members and self._state.records.voters(name) is not None:
                return groups.not_leaving(groups.recall(current, tag), tag)  # It is a member when it votes again.
            return groups.stay(current, tag, before)

        with contextlib.suppress(PynoriError):
            await self._state.records.change_topology(name, undo)

    async def wait_until_sent(self, name: str, tag: str) -> None:
        """Wait until another member has what the instance on `tag` has now. Raises OperationFailed if none gets it."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limits.REPAIR_HAND_OVER_MS / 1_000
        survey = await self.reports.survey(name)
        first_vector = survey.vector(tag)
        while first_vector is not None and not survey.is_disabled:
            others = [other for other in survey.topology.members if other != tag and survey.is_sound(other)]
            if not others or any(survey.has_all(other, first_vector) for other in others):
                return
            standstill = survey.standstill(tag, others)
            if standstill or loop.time() > deadline:
                cause = standstill or "its replication makes no progress"
                group = describe_group(survey.name)
                raise OperationFailed(f"node {tag} has writes to {group} that no other member has, and {cause}")
            await self._pause(LOOK_MS_MIN * 5)
            survey = await self.reports.survey(name)

    # ------------------------------------------------------------ all instances of a node

    async def vacate(self, tag: str, terms: Terms, silent: frozenset[str], is_dry_run: bool) -> dict[str, str]:
        """Remove a node from all groups, and return what is lost, by database. Files and replication factors are kept.

        Nothing changes if the removal from any database would be refused. With `terms.force`, an instance that no other
        can replace is listed among the losses and left in its group, where it disappears together with the node.
        """
        terms = replace(terms, keeps_files=True, keeps_factor=True)
        records = self._state.records
        names = [name for name in records.names() if tag in records.instances(name)]
        replaced = {group.name for shard_map in self._state.sharded.all() for group in shard_map.retired}
        losses: dict[str, str] = {}
        irreplaceable: list[str] = []

        async def preview(name: str) -> None:
            try:
                losses[name] = await self.preview(name, tag, terms, silent)
            except OperationFailed as error:
                if isinstance(error, LastCopy) and name in replaced:
                    losses[name] = (
                        f"any writes to the replaced {describe_group(name)} that node {tag} has not handed over"
                    )
                elif isinstance(error, LastCopy):
                    losses[name] = f"the only complete copy of {describe_group(name)}"
                elif terms.force:
                    losses[name] = f"the only copy of {describe_group(name)} that is available"
                else:
                    raise
                irreplaceable.append(name)

        async def remove(name: str) -> None:
            losses[name] = await self.remove(name, tag, terms, silent)

        await for_databases(names, preview)
        if irreplaceable and not terms.force and replaced.issuperset(irreplaceable):
            groups = ", ".join(map(describe_group, sorted(irreplaceable)))
            raise LastCopy(
                f"node {tag} has yet to hand over {groups}, which a resharding has replaced. "
                "To give up any writes that it took after the switch or had not sent by then, add --force."
            )
        if irreplaceable and not terms.force:
            advice = "" if tag in silent else f"Move it first with `{format_command('cluster spread', without=tag)}`. "
            groups = ", ".join(map(describe_group, sorted(set(irreplaceable) - replaced)))
            raise LastCopy(
                f"node {tag} has the only complete copy of {groups}. {advice}To accept the loss, add --force."
            )
        if not is_dry_run:
            await for_databases((name for name in names if name not in irreplaceable), remove)
        return {name: losses[name] for name in names if losses.get(name)}


async def for_databases[T](names: Iterable[str], work: Callable[[str], Awaitable[T]]) -> None:
    """Do the work for several databases at a time, skip those that are deleted meanwhile, and raise the first error."""
    gate = asyncio.Semaphore(DATABASES_AT_ONCE)

    async def do_one(name: str) -> None:
        async with gate:
            with contextlib.suppress(DatabaseDoesNotExist):
                await work(name)

    for outcome in await asyncio.gather(*map(do_one, names), return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome
