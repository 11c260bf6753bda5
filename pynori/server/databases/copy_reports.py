"""Exchanges reports about the instances of a database between nodes, so that one can be removed without losing writes.

A `CopyReport` describes one node's instance: its change vector, and whether it is still opening, damaged, recovering or
*sealed*. A sealed instance can take no more writes, so its change vector is final. A `Survey` is the set of reports
from all nodes of the database. `removal.py` uses surveys to decide whether another instance has everything that the
departing one has.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.model import strong, topology
from pynori.cluster.model.hand_over import CopyReport, Survey
from pynori.cluster.state import ClusterState
from pynori.cluster.state.questions import ask_node, ask_while_connected, serve_question
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.net.channel import Channel
from pynori.runtime.net.sockets import only_nodes
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.databases.open_databases import OpenDatabases
from pynori.server.parts.strong.standing import comparable_vector

OPERATION = "copy"
_CONFIRMATION_WAIT_S = 0.5  # well within NODE_QUESTION_MS. A removal that needs the confirmation asks again.


class CopyReports:
    """Collects reports from other nodes, and serves this node's own. Belongs to one event loop."""

    def __init__(self, databases: OpenDatabases, state: ClusterState, is_damaged: Callable[[str], bool]) -> None:
        self.check_files: Callable[[OpenDatabase], Awaitable[None]] | None = None  # set by `FileWatch`
        self._is_damaged = is_damaged
        self._last_vectors: Callable[[str, str], dict[str, str]] = lambda key, group: {}
        self._databases = databases
        self._state = state
        self._tasks = Tasks()

    def register_last_vectors(self, last_vectors: Callable[[str, str], dict[str, str]]) -> None:
        """Register the supervisor's function that supplies `CopyReport.last_vectors`.

        Its arguments are a database's lower-case name and the id of its group.
        """
        self._last_vectors = last_vectors

    async def close(self) -> None:
        """Wait for the reports in progress, which may have opened the files of a database."""
        await self._tasks.finish()

    # ------------------------------------------------------------ asking

    async def survey(self, name: str, silent: frozenset[str] = frozenset()) -> Survey:
        """Collect reports from the nodes of a database and from the leader, skipping the nodes in `silent`.

        A node that does not respond is missing from the result. Raises DatabaseDoesNotExist.
        """
        record = self._state.records.shared(name)
        group_topology = self._state.records.topology(name)
        tags = sorted({*group_topology.instances, self._state.leader_tag} - {""} - silent)
        hello = {"database": name, "group": group_topology.group_id, "index": group_topology.stamp}
        responses = await asyncio.gather(*(self._ask(tag, hello) for tag in tags))
        reports = {tag: report for tag, report in zip(tags, responses, strict=True) if report is not None}
        return Survey(
            record["DatabaseName"], group_topology, bool(record["Disabled"]), reports, strong.is_strong(record)
        )

    async def ask_members(self, name: str) -> str | None:
        """Return the change vector of a complete member on another node, or None if none responds."""
        survey = await self.survey(name, silent=frozenset({self._state.node_tag}))
        return next((survey.vector(tag) for tag in survey.topology.members if survey.is_complete(tag)), None)

    async def _ask(self, tag: str, question: dict[str, Any]) -> CopyReport | None:
        """Return the report of one node, which may be this one, or None if it does not respond."""
        state = self._state
        if tag == state.node_tag:
            return await self._report(to_lower(question["database"]), question["group"])
        node = topology.nodes(state.topology).get(tag)
        if node is None:
            return None
        hello = state.driver.transport.hello() | question | {"to": node["id"]}

        async def ask_once() -> CopyReport | None:
            try:
                async with asyncio.timeout(limits.NODE_QUESTION_MS / 1_000):
                    return await self._ask_at(node["url"], hello)
            except PynoriError, TimeoutError, msgspec.ValidationError:
                return None

        return await ask_while_connected(ask_once, lambda: tag in state.away())

    async def _ask_at(self, url: str, hello: dict[str, Any]) -> CopyReport:
        return msgspec.convert(await ask_node(url, OPERATION, hello, only_nodes(self._state.tls)), CopyReport)

    # ------------------------------------------------------------ being asked

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node asks for a report. Raises Forbidden for a node of another cluster."""
        self._state.driver.transport.check(hello)

        async def respond() -> dict[str, Any]:
            report = await self._report(to_lower(str(hello.get("database"))), str(hello.get("group")))
            return dict(msgspec.to_builtins(report))

        return serve_question(respond, self._tasks, "report of an instance")

    async def _report(self, key: str, group: str) -> CopyReport:
        """Return the report on this node's instance. The files of a disabled database are opened briefly for it."""
        records = self._state.records
        databases = self._databases
        confirmed, _ = await asyncio.gather(self._confirm_strong(key), self._confirm_files(key))
        last_vectors = self._last_vectors(key, group)
        if not records.has(key) or records.group_id(key) != group or not records.is_here(key):
            return CopyReport(is_opening=True, last_vectors=last_vectors)  # this node is behind the asker
        record = records.shared(key)
        group_topology = records.topology(key)
        stamp = group_topology.stamp
        opened, failure = databases.look_up(key)
        is_replaced = self._state.files.deleted_here(key) is not None  # the files are those of an earlier instance
        vector = None
        is_sealed = is_opening = is_recovering = False
        if opened is not None and opened.group_id == group and not is_replaced:
            stamp = opened.stamp_to_report(group_topology)
            is_sealed = opened.has_final_vector
            is_recovering = opened.replication.completeness.is_waiting or opened.replication.lineage.is_set_back
            is_recovering |= opened.strong is not None and opened.strong.member.follower.needs_copy
            if opened.database.failure is None:
                position = None if opened.strong is None else opened.strong.position_at_retirement
                vector = comparable_vector(opened.database, strong.sequence_of(record), position)
        elif record["Disabled"] and not databases.has_turn(key) and not databases.is_closing and not is_replaced:
            is_sealed = group_topology.is_retired(self._state.node_tag)
            async with databases.turn(key):
                vector, is_recovering = await databases.files.read_standing(record["DatabaseName"])
            is_recovering |= self._state.files.is_unmade(key) and not group_topology.is_founder(self._state.node_tag)
        else:
            is_opening = failure is None
        is_damaged = self._is_damaged(key) or (opened is not None and bool(opened.files_lost or opened.disk_failure))
        is_confirmed = opened is not None and opened is confirmed
        instance = None if opened is None else opened.strong
        is_unverified = instance is not None and not instance.member.follower.is_verified
        reach = instance.reach if instance is not None and vector else -1
        return CopyReport(
            stamp,
            vector,
            is_opening,
            is_sealed,
            is_damaged,
            last_vectors,
            is_recovering,
            is_confirmed,
            is_unverified,
            reach,
        )

    async def _confirm_files(self, key: str) -> None:
        """Have the files of this node's instance checked. If that takes long, the report has an earlier stamp."""
        opened, _ = self._databases.look_up(key)
        if opened is None or opened.disk_failure or self.check_files is None:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(_CONFIRMATION_WAIT_S):
                await self.check_files(opened)

    async def _confirm_strong(self, key: str) -> OpenDatabase | None:
        """Return this node's instance if it is strong and passes a read barrier soon."""
        opened, _ = self._databases.look_up(key)
        if opened is None or opened.strong is None or opened.is_retired:
            return None
        try:
            async with asyncio.timeout(_CONFIRMATION_WAIT_S):
                await opened.strong.member.read_barrier()
        except PynoriError, TimeoutError:
            return None
        return opened
