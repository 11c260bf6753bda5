"""Makes an open database a member of the sequence that its record names, and is that member's link to the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol

from pynori_core.base import EngineError

from pynori.cluster.model import sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.state import ClusterState, pending_commits
from pynori.documents import shared_ids
from pynori.documents.database import Database
from pynori.documents.numbers import unique_id_tag
from pynori.errors import PynoriError, Unavailable
from pynori.parts.part import Part, Record
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.parts.strong.marks import has_seal_of
from pynori.server.parts.strong.standing import is_of_sequence, is_source
from pynori.sharding.instance import ShardInstance
from pynori.sharding.strong.fences import FenceLifter
from pynori.strong.host import Decision, MemberHost
from pynori.strong.member import Member
from pynori.strong.messages import Head, Pending, Report
from pynori.strong.output_route import AgreedRoute
from pynori.strong.sequence import CommitSequence, Sequences

if TYPE_CHECKING:
    from pynori.keyvalue.host import Host

_OUTPUT_RETRY_S = 1.0
_ANY_SIZE_BYTES = 1 << 62  # The node limits the backlogs of all its databases together.


class StrongNode(Protocol):
    """What the instances of strong databases need of their node."""

    sequences: Sequences
    converted: set[str]  # the lower-case names of the databases whose mode has begun to change since the start

    @property
    def host(self) -> Host | None: ...

    def request_copy(self, name: str) -> None: ...

    def note_lag(self, group_number: int, is_lagging: bool) -> None: ...


def issuer_of(record: Record) -> str:
    """Return the issuer of a strong group's request ids, or "" for any other group."""
    if (sequence := strong.sequence_of(record)) is None:
        return ""
    is_shard = sharding.SEPARATOR in record["DatabaseName"]
    return shared_ids.issuer_of(sequence.epoch, sequence.group_number if is_shard else 0)


def report_of(
    group: Topology, state: ClusterState, epoch: int, tag: str, position: int, backlog_bytes_max: int
) -> Report:
    """Return a report that lets a sequence trim only what a majority of its voters have in their instances."""
    instances = strong.staying_instances(group)
    majority = topology.quorum(len(strong.wanted_voter_tags(group, state.topology)))
    return Report(epoch, tag, position, instances, min(majority, len(instances)), backlog_bytes_max)


class StrongInstance(Part, MemberHost):
    """One instance of a strong database. Create it before anything writes to the database."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, node: StrongNode, on_activity: Callable[[], None]
    ) -> None:
        sequence = strong.sequence_of(record)
        assert sequence is not None
        self.sequence = sequence
        self.issuer = issuer_of(record)
        # No later commit is trimmed on the word of this instance, so others need only this much to take its place.
        self.position_at_retirement: int | None = None
        self._database = database
        self._state = state
        self._node = node
        self._on_activity = on_activity  # called after commits, and while this instance lacks some
        self._noted_position = 0
        self._topology = Topology.of_record(record)
        self._record_index = 0  # of the record that the parts follow
        self._has_new_record = asyncio.Event()
        self._tasks = Tasks()
        self._fences = FenceLifter(database, record, self._tasks, state.records.read_latest)
        self._is_reporting = False
        self._is_source = is_source(database, sequence, self._topology) and has_seal_of(database, sequence)
        commits = CommitSequence(node.sequences, sequence.group_number, sequence.epoch, self._explain_silence)
        self.member = Member(database, commits, self)
        database.contents.share(is_swept_here=False)
        database.output_routes.latest.close()

    async def open(self) -> None:
        if self._is_source and not is_of_sequence(self._database, self.sequence):
            await self.member.adopt_files()
        await self.member.share_entry(self._topology.group_id)

    def follow(self, record: Record) -> None:
        if not self._record_index:
            self.member.follower.catch_up_soon()
        has_new_topology = not self._record_index or Topology.of_record(record).stored != self._topology.stored
        self._topology = Topology.of_record(record)
        if not self._topology.is_retired(self._state.node_tag):
            self.position_at_retirement = None
        elif self.position_at_retirement is None and self._database.failure is None:
            self.position_at_retirement = self.member.position
        self._record_index = record["Etag"]
        self._has_new_record.set()
        self._fences.follow(record)
        self.member.sequence.request_head()
        self._database.contents.share(is_swept_here=self._topology.members[:1] == [self._state.node_tag])
        if has_new_topology:  # Even if this member is still the first, another one may have been in between.
            self._renew_output_route()

    def _renew_output_route(self) -> None:
        routes = self._database.output_routes
        routes.latest.close()
        if self._topology.members[:1] == [self._state.node_tag]:
            routes.open(AgreedRoute(self.member, self._record_index, self._note_output_failure))

    def _note_output_failure(self) -> None:
        self._tasks.start(f"index output of {self._database.name}", self._resume_output())

    async def _resume_output(self) -> None:
        """Open a new route when the majority is back. Until then, it would only hold up the threads of indexes."""
        routes = self._database.output_routes
        failed_route = routes.latest
        while routes.latest is failed_route:
            await asyncio.sleep(_OUTPUT_RETRY_S)
            with suppress(PynoriError):
                await self.member.read_barrier()
                self._renew_output_route()
                return

    async def close(self) -> None:
        self._database.output_routes.latest.close()
        await self._tasks.cancel()
        await self.member.close()

    def problems(self) -> list[Problem]:
        follower = self.member.follower
        if follower.is_ahead_of_log and not follower.needs_copy:
            text = "this instance refuses requests, because it has commits that the log has lost"
            recover = format_group_command("recover", self._database.name, self._state.node_tag)
            advice = f"Put the current folders StrongLogs back, or run: {recover}"
            return [Problem("strong-logs", text, advice, severity=Severity.CRITICAL)]
        if follower.write_failure is None or follower.needs_copy:
            return []
        text = f"this instance cannot store an agreed commit, and refuses reads: {follower.write_failure}"
        repair = format_group_command("repair", self._database.name, self._state.node_tag)
        return [Problem("strong-copy", text, f"If its disk is in order, run: {repair}")]

    @property
    def leader_tag(self) -> str:
        """The node that leads the Raft group as far as this one knows, or "". It may be a witness."""
        host = self._node.host
        if host is None:
            return ""
        if host.leads(self.sequence.group_number):
            return self._state.node_tag
        return topology.tag_of(self._state.topology, host.leader_of(self.sequence.group_number))

    def is_held_back(self, tag: str) -> bool:
        """Return whether a node is kept from leading, because it has failed lately or is unfit."""
        host = self._node.host
        node = topology.nodes(self._state.topology).get(tag)
        return host is not None and node is not None and host.is_held_back(node["id"])

    @property
    def shard(self) -> ShardInstance | None:
        """What connects this instance to the other shards, if it is one."""
        neighbours = self._database.neighbours
        return neighbours if neighbours is not None and isinstance(neighbours, ShardInstance) else None

    @property
    def hilo_tag(self) -> str:
        """The tag with which HiLo ids end, whichever member gives out the range."""
        tag = min(self._topology.members, default=self._database.id_tag)
        return unique_id_tag(tag, self._topology.group_id.encode()) if self._database.is_restored else tag

    def head(self) -> Head | None:
        """Return the state of the sequence as this node's replica has it, or None if it has none."""
        if self._node.host is None:
            return None
        try:
            return self._node.sequences.machine.head_of(self.sequence.group_number, self.sequence.epoch)
        except EngineError:
            return None

    @property
    def reach(self) -> int:
        """The number of the last commit that is in the files, or that this node's log is known to have after them."""
        position = self.member.position
        head = self.head()
        if head is None or position < head.trimmed or self.member.follower.is_forked:
            return position
        return max(position, head.last_number)

    @property
    def _is_frozen(self) -> bool:
        return "survivor" in self._state.tables["cluster"].get(strong.group_key(self.sequence.group_number), ())

    def refuse_during_recovery(self) -> None:
        """Raise Unavailable while the log is frozen, until the survivor has begun a new one."""
        if self._is_frozen:
            raise Unavailable(f"nothing was read or written: {self._explain_recovery()}")

    def _explain_recovery(self) -> str:
        name = self._database.name
        return f"database '{name}' is getting a new log, as after a re-forming or a recovery. Try again in a moment."

    def _explain_silence(self) -> str:
        state = self._state
        name = self._database.name
        if (voters := state.records.voters(name)) is None:
            return f"database '{name}' was deleted or converted before a majority responded"
        if self._is_frozen or strong.sequence_of(state.records.shared(name)) != self.sequence:
            return self._explain_recovery()
        silence = f"no majority of the nodes {', '.join(voters.tags)} responds to node {state.node_tag}"
        joining = f" Node {', '.join(voters.joining)} does not vote yet." if voters.joining else ""
        return f"{silence}, which the strong database '{name}' needs. See /health of those nodes.{joining}"

    # ---- for the member

    def has_record(self, record_index: int) -> bool:
        return record_index <= self._record_index

    async def decide(self, pending: Pending) -> Decision | None:
        decision = await pending_commits.decide(self._state, self.sequence, pending.id, pending.condition)
        return None if decision is None else Decision(not decision["violations"], decision)

    async def wait_for_record(self, record_index: int) -> None:
        try:
            async with asyncio.timeout(self._node.sequences.timeout_s):
                while not self.has_record(record_index):
                    self._has_new_record.clear()
                    await self._has_new_record.wait()
        except TimeoutError:
            name = self._database.name
            raise Unavailable(f"node {self._state.node_tag} lacks the latest settings of database '{name}'") from None

    def request_copy(self) -> None:
        self._on_activity()
        self._node.request_copy(self._database.name)

    def note_lag(self, is_lagging: bool) -> None:
        self._node.note_lag(self.sequence.group_number, is_lagging)

    def note_head(self, head: Head, position: int) -> bool:
        is_unfenced = self._fences.note_position(position)
        if head.last_number != self._noted_position:
            self._noted_position = position
            self._on_activity()
        self._report_position(head, position)
        return is_unfenced

    def _report_position(self, head: Head, position: int) -> None:
        """Report the position of this instance if the sequence has another one, so that it can be trimmed."""
        if head.trimmed == head.last_number == position or self._is_reporting:
            return
        tag = self._state.node_tag
        instances = strong.staying_instances(self._topology)
        if tag not in instances or (head.positions.get(tag) == position and head.positions.keys() == set(instances)):
            return
        report = report_of(self._topology, self._state, head.epoch, tag, position, _ANY_SIZE_BYTES)
        self._is_reporting = True
        self._tasks.start(f"position of {self._database.name}", self._send_report(report))

    async def _send_report(self, report: Report) -> None:
        try:
            with suppress(PynoriError):  # The next `note_head` repeats it.
                await self.member.sequence.apply(report)
        finally:
            self._is_reporting = False
