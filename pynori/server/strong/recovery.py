"""Continues a strong database from one instance, the *survivor*, when its majority is lost for good.

1. An operator's command, or a re-formation of the cluster, names the survivor in the entry of the Raft group. Each node
   that learns of this *freezes* its replica, which never votes again.
2. The survivor takes its whole log as committed, since any of it may have been acknowledged, and writes those commits.
3. It begins a new sequence on its files, in a new group. The old one is dropped, and the other instances take copies.

The first step is stored in the cluster's state, so the others are repeated after a crash.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import sharding, strong
from pynori.cluster.state import ClusterState
from pynori.errors import DiskFull, InvalidArgument, OperationFailed, PynoriError, RequestTimeout, Unavailable
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.new_ids import require_space_for_copy
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.parts.strong.standing import comparable_vector, is_of_sequence, source_name
from pynori.server.strong.service import StrongService
from pynori.strong.follower import Follower
from pynori.strong.host import NeedsCopy
from pynori.strong.messages import Command, Query, encode
from pynori.strong.sequence import CallKind, CommitSequence, Sequences

if TYPE_CHECKING:
    from pynori_core.keyvalue import Engine

_LOOK_S: Final = 0.2


class _FrozenSequences(Sequences):
    """Serves calls from this node's frozen replicas, without asking any other."""

    def __init__(self, sequences: Sequences, engine: Engine) -> None:
        super().__init__(sequences.rand, sequences.timeout_s)
        self.machine = sequences.machine
        self._frozen_engine = engine

    async def call(self, group_number: int, kind: CallKind, message: Command | Query) -> bytes:
        group = self._frozen_engine.group(group_number)
        if isinstance(message, Query):
            return self.machine.query(group, encode(message), 0, True)
        outcome = self.machine.apply_command(group, group.applied, message)
        self._frozen_engine.touch(group)
        return outcome or b""


class StrongRecovery(Service):
    """Carries out the recoveries in which this node is the survivor."""

    def __init__(self, databases: Databases, state: ClusterState, service: StrongService) -> None:
        self._databases = databases
        self._state = state
        self._service = service
        self._has_work = asyncio.Event()
        state.listen(self._state_changed)

    # ---- the operator's command

    async def recover(self, name: str, force: bool, is_dry_run: bool) -> str:
        """Continue a database from this node's instance, and return what may be lost. Raises OperationFailed."""
        state = self._state
        await state.driver.read_barrier()
        async with self._databases.loading.borrowed(name) as opened:
            if opened.strong is None:
                raise InvalidArgument(f"database '{opened.name}' is not strong, so it needs no majority")
            sequence = opened.strong.sequence
            loss = await self._check_survivor(opened, opened.strong, force)
            if sharding.is_shard(opened.record):
                loss += ". A batch among them stays in the other shards, and is then incomplete"
            await _check_space(opened)
        if is_dry_run:
            return loss
        await state.driver.propose("strong.freeze", {"name": name, "epoch": sequence.epoch, "node": state.node_tag})
        log.warn("replication", f"the database continues from this node, which gives up {loss}", db=opened.name)
        try:
            async with asyncio.timeout(limits.REPAIR_HAND_OVER_MS / 1_000):
                while not self._has_left(name, sequence):
                    await asyncio.sleep(_LOOK_S)
        except TimeoutError:
            raise RequestTimeout(f"the recovery of database '{name}' has begun, and goes on by itself") from None
        with suppress(TimeoutError):  # A node that cannot join must not fail the recovery.
            async with asyncio.timeout(limits.STRONG_TIMEOUT_MS / 1_000):
                while self._awaits_running_nodes(name):
                    await asyncio.sleep(_LOOK_S)
        return loss

    def _awaits_running_nodes(self, name: str) -> bool:
        """Return whether a running node has yet to vote in the survivor's new group, or to become a member again."""
        records = self._state.records
        if (voters := records.voters(name)) is None:
            return False
        group = records.topology(name)
        copying = {tag for tag in strong.staying_instances(group) if not group.is_drained(tag)} - set(group.members)
        return bool(copying.union(voters.joining).difference(self._state.away()))

    def _has_left(self, name: str, sequence: strong.Sequence) -> bool:
        """Return whether a database is open here, and no longer follows a sequence."""
        opened, _ = self._databases.look_up(to_lower(name))
        return opened is not None and (opened.strong is None or opened.strong.sequence != sequence)

    async def _check_survivor(self, opened: OpenDatabase, instance: StrongInstance, force: bool) -> str:
        """Refuse a recovery that is needless, or loses more than it must. Return what it may lose."""
        tag = self._state.node_tag
        name = opened.name
        if self._service.host is None:
            raise Unavailable(f"the logs of node {tag} are not open: {self._service.sequences.obstacle}")
        is_served_here = await _passes_barrier(instance)
        own_vector = comparable_vector(opened.database, instance.sequence)
        survey = await self._databases.removal.reports.survey(name)
        confirmed = [other for other, report in survey.reports.items() if report.is_confirmed]
        if force:  # A majority that lacks commits of this node was set back, and may be overruled.
            confirmed = [other for other in confirmed if survey.has_all(other, own_vector)]
        if is_served_here or confirmed:
            raise OperationFailed(f"database '{name}' has its majority, so there is nothing to recover")
        own_reach = instance.reach if own_vector else -1
        ahead = sorted(other for other, report in survey.reports.items() if report.reach > own_reach)
        closed = (other for other, report in survey.reports.items() if report.reach < 0)
        ahead += [other for other in closed if not survey.has_all(tag, survey.vector(other) or "")]
        if ahead and not force:
            raise OperationFailed(
                f"node {', '.join(ahead)} has later commits of database '{name}' than node {tag}. "
                "Recover it from there. To give them up, add --force."
            )
        if survey.vector(tag) and _has_complete_copy(instance):
            if instance.member.follower.is_ahead_of_log and len(survey.topology.instances) > 1:
                return f"all writes to database '{name}' that other nodes have accepted since its log was set back"
            return f"any writes to database '{name}' after commit {own_reach} that have not reached node {tag}"
        if not force:
            raise OperationFailed(
                f"node {tag} has no complete copy of database '{name}'. Use another node, or restore a backup. "
                "To continue from its files anyway, add --force."
            )
        return f"all documents of database '{name}' that node {tag} lacks, because it had no complete copy"

    # ---- the survivor's work

    def _state_changed(self, changed: Changed) -> None:
        if self._service.table.survivors:
            self._has_work.set()

    def _names_to_continue(self) -> list[str]:
        table = self._service.table
        own_id = self._state.driver.node_id
        return [table.entries[number]["database"] for number, node_id in table.survivors.items() if node_id == own_id]

    async def run(self) -> None:
        while True:
            self._has_work.clear()
            if not (names := self._names_to_continue()):
                await self._has_work.wait()
            for name in names:
                # The database or the logs may not be open yet, or the cluster may lack a leader.
                with suppress(PynoriError, EngineError):
                    async with self._databases.loading.borrowed(name) as opened:
                        await self._continue_from(opened)
            await asyncio.sleep(_LOOK_S)

    async def _continue_from(self, opened: OpenDatabase) -> None:
        instance = opened.strong
        host = self._service.host
        state = self._state
        if instance is None or host is None:
            return
        sequence = instance.sequence
        if self._service.table.survivors.get(sequence.group_number) != state.driver.node_id:
            return
        await instance.member.close()
        host.apply_whole_log(sequence.group_number)
        await self._write_remaining_commits(opened, instance, host.engine)
        fields = {"name": opened.name, "epoch": sequence.epoch, "node": state.node_tag}
        await state.driver.propose("strong.restart", fields | {"source": source_name(opened.database)})

    async def _write_remaining_commits(self, opened: OpenDatabase, instance: StrongInstance, engine: Engine) -> None:
        """Write what the frozen replica has beyond the files, unless a gap lies between them."""
        database = opened.database
        sequence = instance.sequence
        await database.finish_writes()
        head = instance.head()
        if head is None or not is_of_sequence(database, sequence):
            return
        if not head.trimmed <= instance.member.position <= head.last_number:
            return
        frozen = _FrozenSequences(self._service.sequences, engine)
        follower = Follower(
            database, CommitSequence(frozen, sequence.group_number, sequence.epoch, str), instance, True
        )
        try:
            with suppress(NeedsCopy):  # The log was restored from old disks, and has gone on without these files.
                await follower.catch_up()
        finally:
            await follower.close()


async def _check_space(opened: OpenDatabase) -> None:
    """Raise OperationFailed if the survivor could not take its new id, while the recovery can still be refused."""
    if opened.database.directory is None:
        return
    try:
        await asyncio.to_thread(require_space_for_copy, opened.name, opened.database.directory)
    except DiskFull as error:
        raise OperationFailed(f"the survivor needs free disk space of the size of database '{opened.name}'") from error


def _has_complete_copy(instance: StrongInstance) -> bool:
    """Return whether the files and the log of this node are known to hold the database as it once was."""
    follower = instance.member.follower
    if follower.is_forked:  # Continuing from such files drops the commits that the log has instead of theirs.
        head = instance.head()
        return follower.has_ungated_writes and (head is None or head.last_number <= follower.position)
    if follower.needs_copy:
        return False
    if (head := instance.head()) is not None:
        return follower.position >= head.trimmed
    return bool(follower.position or instance.sequence.sources)  # Otherwise it is empty, and has never seen the log.


async def _passes_barrier(instance: StrongInstance) -> bool:
    try:
        await instance.member.read_barrier()
    except PynoriError:
        return False
    return True
