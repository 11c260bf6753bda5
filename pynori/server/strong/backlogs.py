"""Keeps the commits that absent instances lack within one budget of disk space for the whole node.

The *backlog* of a database is what its log keeps until all instances have stored it. When the backlogs of a node exceed
the budget together, the largest are trimmed to a common size, and an instance that lacks those commits takes a copy.
Any voter may ask for that, so the node with the least space decides.

A commit is never trimmed before a majority of the voters has it in an instance. Where a witness makes that majority,
the backlog is the second copy. Once it is larger than the database, the absent instance is moved to the witness.
Only an operator sends the key of an encrypted database to a witness. Without that key, the database refuses writes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pynori import limits
from pynori.cluster.model import sharding, strong, topology
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.parts.strong.instance import report_of
from pynori.server.strong.service import StrongService
from pynori.strong.member import Member
from pynori.strong.messages import Head
from pynori.strong.sequence import CallKind

# The backlogs take at most this fraction of the space that there would be without them. Their files, with the entries
# of Raft and the garbage that awaits a merge, take a few times as much.
_SPACE_SHARE: Final = 8
_BUDGET_BYTES_MIN: Final = 4 * limits.MIB  # however short space is
_MOVE_RETRY_S: Final = 10.0
_OVERFLOW_KEPT_S: Final = 15.0  # for which another voter's share counts after its last report, which a retry may delay


class Backlogs(Service):
    """The budget of one node."""

    def __init__(self, databases: Databases, state: ClusterState, service: StrongService) -> None:
        self._databases = databases
        self._state = state
        self._service = service
        self._oversized: dict[int, Head] = {}  # by group, the backlogs that exceeded their share at the last look
        self._busy: set[int] = set()  # the groups that are being trimmed or moved
        self._lent_shares: dict[int, tuple[int, float]] = {}  # by group, a voter's share and until when it counts
        self._refusing: dict[int, Member] = {}  # by group, the members that take no writes
        self._tasks = Tasks()
        service.register_budget(self.look)

    async def stop(self) -> None:
        self._service.register_budget(lambda spare_bytes: None)
        await self._tasks.cancel()

    def look(self, spare_bytes: int | None) -> None:
        """Enforce the budget. `spare_bytes` is the free space above the level at which writes are refused."""
        from pynori.keyvalue.retention import fair_share  # The logs are open by now, so this loads nothing.

        heads = self._heads()
        sizes = [head.size_bytes for head in heads.values()]
        budget_bytes = budget_of(sum(sizes), spare_bytes)
        share_bytes = fair_share(sizes, budget_bytes) if sizes else 0
        shares = dict.fromkeys(heads, share_bytes) | self._smaller_shares(share_bytes)
        self._oversized = {number: head for number, head in heads.items() if head.size_bytes > shares[number]}
        for number in self._refusing.keys() - self._oversized.keys():
            self._accept_writes(number)
        for number in sorted(self._oversized.keys() - self._busy):
            self._busy.add(number)
            shrinking = self._shrink(number, heads[number], shares[number], is_own_share=shares[number] == share_bytes)
            self._tasks.start(f"backlog of group {number}", shrinking)

    def _smaller_shares(self, own_bytes: int) -> dict[int, int]:
        """Return, by group, the share of a voter that has less space than this node. A witness can only ask."""
        now_s = asyncio.get_running_loop().time()
        overflows = self._service.sequences.machine.overflows
        self._lent_shares |= {number: (size, now_s + _OVERFLOW_KEPT_S) for number, size in overflows.items()}
        overflows.clear()
        self._lent_shares = {number: lent for number, lent in self._lent_shares.items() if lent[1] > now_s}
        return {number: size for number, (size, _) in self._lent_shares.items() if size < own_bytes}

    def _accept_writes(self, number: int) -> None:
        if (member := self._refusing.pop(number, None)) is not None:
            member.backlog_refusal = ""

    def _heads(self) -> dict[int, Head]:
        """Return the state of each sequence of which this node keeps commits."""
        table = self._service.table
        own_id = self._state.driver.node_id
        return {
            number: head
            for number, head in self._service.sequences.machine.backlogs.items()
            if own_id in table.voters.get(number, ()) and table.entries[number]["epoch"] == head.epoch
        }

    def _name_of(self, number: int) -> str:
        """Return the name of a group's database, or "" if it has none any more."""
        key = self._service.table.entries.get(number, {}).get("database", "")
        return str(self._state.tables["records"].get(key, {}).get("DatabaseName", ""))

    async def _shrink(self, number: int, head: Head, share_bytes: int, is_own_share: bool) -> None:
        state = self._state
        try:
            if name := self._name_of(number):
                report = report_of(state.records.topology(name), state, head.epoch, "", 0, share_bytes)
                with suppress(PynoriError):  # The next look repeats it.
                    if is_own_share:  # To repeat that of another voter would keep it in force.
                        await self._service.sequences.call(number, CallKind.SHRINK, report)
                    if head.size_bytes > share_bytes:
                        await self._replace(number, name, head)
        finally:
            self._busy.discard(number)

    def _absent_tags(self, name: str, head: Head) -> list[str]:
        """Return the instances that hold a backlog up, and whose nodes are away."""
        away = self._state.away()
        instances = strong.staying_instances(self._state.records.topology(name))
        return [tag for tag in instances if tag in away and head.positions.get(tag, 0) < head.last_number]

    async def _replace(self, number: int, name: str, head: Head) -> None:
        """Stop the growth of a backlog that cannot be trimmed, once it is larger than its database."""
        state = self._state
        opened, _ = self._databases.look_up(to_lower(name))
        witness = self._needed_witness(name, head) if state.records.has(name) else ""
        if opened is None or not witness or head.size_bytes <= await asyncio.to_thread(opened.database.size_bytes):
            self._accept_writes(number)
            return
        plain_name = sharding.plain_name(name)
        if state.records.is_encrypted(name) and not await self._databases.keys.is_on(witness, plain_name):
            if opened.strong is not None:
                self._refusing[number] = opened.strong.member
                opened.strong.member.backlog_refusal = _no_room(plain_name, self._absent_tags(name, head), witness)
            return
        self._accept_writes(number)
        if state.records.topology(name).members[:1] == [state.node_tag]:
            await self._move_to_witness(name, self._absent_tags(name, head), witness)

    def _needed_witness(self, name: str, head: Head) -> str:
        """Return the witness whose log stands in for an absent instance, or "" if there is none."""
        state = self._state
        group = state.records.topology(name)
        witness = strong.witness_of(group, state.topology)
        absent_tags = self._absent_tags(name, head)
        if not witness or witness in state.away() or not absent_tags:
            return ""
        present_count = len(strong.staying_instances(group)) - len(absent_tags)
        return witness if present_count < topology.quorum(len(strong.wanted_voter_tags(group, state.topology))) else ""

    async def _move_to_witness(self, name: str, absent_tags: list[str], witness: str) -> None:
        if not absent_tags:
            return
        move = f"the instance of node {absent_tags[0]} to node {witness}"
        log.warn("replication", f"moving {move}, because its backlog is larger than the database", db=name)
        try:
            await self._databases.add_instance(name, witness, None, source=absent_tags[0])
        except PynoriError as error:
            log.warn("replication", f"moving {move} has failed: {error}", db=name)
            await asyncio.sleep(_MOVE_RETRY_S)

    def problems(self) -> list[Problem]:
        problems = []
        for number, head in self._heads().items() if self._service.host is not None else ():
            name = self._name_of(number)
            tags = ", ".join(self._absent_tags(name, head)) if name else ""
            if (member := self._refusing.get(number)) is not None:
                problems.append(
                    Problem("strong-backlog", f"it takes no writes: {member.backlog_refusal}", database=name)
                )
            elif tags and (number in self._oversized or head.size_bytes >= _BUDGET_BYTES_MIN):
                size = f"{head.size_bytes // limits.MIB:,} MB"
                text = f"its log in the folder StrongLogs keeps {size} of commits for node {tags}, which is away"
                advice = "Start, replace or remove that node. It takes a copy if the commits are dropped for space."
                problems.append(Problem("strong-backlog", text, advice, severity=Severity.HINT, database=name))
        return problems


def _no_room(name: str, absent_tags: list[str], witness: str) -> str:
    return (
        f"the log of '{name}' has no more room for the commits that node {', '.join(absent_tags)} lacks. Start that "
        f"node, or let node {witness} have a copy and the key: {format_group_command('add-node', name, witness)}"
    )


def budget_of(backlog_bytes: int, spare_bytes: int | None) -> int:
    """Return how many bytes all backlogs of a node may take, if they take `backlog_bytes` now."""
    if spare_bytes is None:
        return limits.STRONG_BACKLOG_SIZE_BYTES_MAX
    affordable_bytes = max(_BUDGET_BYTES_MIN, (spare_bytes + backlog_bytes) // _SPACE_SHARE)
    return min(limits.STRONG_BACKLOG_SIZE_BYTES_MAX, affordable_bytes)
