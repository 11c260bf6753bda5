"""Reports the consistency of a database, its leader and the lag of its members, on request and as metrics."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec
from prometheus_client.core import GaugeMetricFamily, Metric

from pynori.cluster.model import strong
from pynori.cluster.model.sharding import ShardMap, plain_name
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.net.calls import Items
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock
from pynori.server.base.conditions import lost_majority
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.calls import ShardCalls
from pynori.server.strong.service import StrongService
from pynori.server.strong.steps import find_instance
from pynori.sharding.shards import Instance, Network, together

_CALL: Final = "consistency"
_RESPONSE_S_MAX: Final = 2.0
_CONFIRMATION_MS_MAX: Final = 5_000  # long enough for an election
_JOINING_EXPECTED_MS: Final = 60_000  # after which a running node that has not become a voter is reported
_GAUGES: Final = {
    "leader": "1 if this node leads the strong database, else 0.",
    "majority": "1 if this node is connected to a majority of the strong database's voters, else 0.",
    "position": "The number of the last commit that this instance of the strong database has.",
    "lag_commits": "How many agreed commits this instance is known to lack.",
}


class _Report(msgspec.Struct):
    """What one instance says about itself."""

    state: str
    consistency: str | None = None
    leader: str = ""
    position: int | None = None
    last_number: int = 0  # of the sequence, as far as its node knows


def _report_of(opened: OpenDatabase) -> _Report:
    state = "Converting" if opened.mode.is_switching else "Ready"
    if opened.files_lost:
        state = "Unavailable"
    if (instance := opened.strong) is None:
        return _Report(state, strong.EVENTUAL)
    follower = instance.member.follower
    head = instance.head()
    last_number = max(follower.known_number, 0 if head is None else head.last_number)
    if follower.needs_copy:
        return _Report("NeedsCopy", strong.STRONG, instance.leader_tag, None, last_number)
    if follower.is_ahead_of_log:
        state = "NeedsRecovery"
    position = follower.position
    return _Report(state, strong.STRONG, instance.leader_tag, position, max(position, last_number))


def describe_local_members(databases: Databases) -> dict[str, dict[str, Any]]:
    """Return the leader, and this node's position and lag, of each open strong database. No other node is asked."""
    members = {}
    for opened in databases.open_databases():
        if opened.strong is not None:
            with suppress(PynoriError):  # A database reports its own failure.
                report = _report_of(opened)
                lag = report.last_number - (report.position or 0)
                members[opened.name] = {
                    "leader": report.leader or None,
                    "position": report.position,
                    "lag_commits": lag,
                }
    return members


def describe_missing_failover(state: ClusterState) -> list[str]:
    """Return a sentence that names the strong databases with two voters, if there are any."""
    records = state.records
    names = {
        plain_name(name)
        for name in records.names()
        if (voters := records.voters(name)) is not None and len(voters.tags) > 1 and not voters.has_failover
    }
    return [f"{', '.join(sorted(names))}: {strong.NO_FAILOVER}"] if names else []


class ConsistencyStatus(Service):
    def __init__(
        self,
        databases: Databases,
        state: ClusterState,
        service: StrongService,
        network: Network,
        calls: ShardCalls,
        clock: Clock,
    ) -> None:
        self._databases = databases
        self._state = state
        self._service = service
        self._network = network
        self._clock = clock
        self._unsettled_since_ms: dict[int, float] = {}  # by group, as far as `problems` has seen
        calls.register_for_node(_CALL, self._serve)

    async def _serve(self, name: str, group_id: str, input: Items | None) -> _Report:
        return _report_of(await find_instance(self._databases, name, group_id))

    async def _ask(self, instance: Instance) -> _Report:
        with suppress(PynoriError, TimeoutError):
            async with asyncio.timeout(_RESPONSE_S_MAX):
                return msgspec.convert(await self._network.send(instance, _CALL, ()), _Report)
        return _Report("Unavailable")

    async def describe(self, name: str) -> dict[str, Any]:
        """Ask the instances of a database, and return its status as docs/strong-conversion.md describes it."""
        voters = self._state.records.voters(name)
        record = self._state.records.shared(name)
        group = self._state.records.topology(name)
        is_strong = strong.is_strong(record)
        mode = strong.STRONG if is_strong else strong.EVENTUAL  # as instances report it
        instances = [Instance(tag, name, group.group_id) for tag in group.instances]
        reports, has_majority = await asyncio.gather(
            together(map(self._ask, instances)), self._has_majority(strong.sequence_of(record), voters)
        )
        last_number = max(report.last_number for report in reports)
        reported_positions = self._reported_positions(name)
        members = []
        for tag, report in zip(group.instances, reports, strict=True):
            position = report.position if report.consistency else reported_positions.get(tag)
            lag = None if position is None or not has_majority else max(0, last_number - position)
            state = report.state if report.consistency in (mode, None) else "Converting"
            members.append({"NodeTag": tag, "Role": group.role(tag), "State": state, "Position": position, "Lag": lag})
        conversion = strong.conversion_of(record)
        witnesses = [] if voters is None else [tag for tag in voters.tags if tag not in group.instances]
        leaders = [report.leader for report in reports if report.leader]
        return {
            "Name": record["DatabaseName"],
            "Consistency": strong.mode_of(record),
            "Wanted": strong.wanted_mode_of(record),
            "IsConverting": strong.is_converting(record) or any(member["State"] == "Converting" for member in members),
            "Stage": conversion.stage,
            "WaitsFor": conversion.waits_for or None,
            "Leader": max(leaders, key=leaders.count, default=None) if has_majority else None,
            "Witness": next(iter(witnesses), None),
            "Voters": None if voters is None else voters.tags,
            "Joining": None if voters is None else voters.joining,
            "WantedVoters": sorted(strong.wanted_voter_tags(group, self._state.topology)) if is_strong else None,
            "HasMajority": has_majority if is_strong else None,
            "HasFailover": None if voters is None else voters.has_failover,
            "Awaited": sorted(group.awaited),
            "LastCommit": last_number if is_strong else None,
            "Members": members,
        }

    async def describe_shards(self, shard_map: ShardMap) -> dict[str, Any]:
        """Return the status of a sharded database, with that of each shard in `Shards`."""
        statuses = await together(self.describe(shard.name) for shard in shard_map.shards)
        logged = [status for status in statuses if status["Voters"] is not None]
        is_strong = not any(shard.awaits_log for shard in shard_map.shards)
        return {
            **dict.fromkeys(("Leader", "Witness", "Voters", "Joining", "WantedVoters", "LastCommit")),
            "Name": shard_map.name,
            "Consistency": strong.STRONG if is_strong else strong.EVENTUAL,
            "Wanted": strong.STRONG,
            "IsConverting": any(status["IsConverting"] for status in statuses),
            "Stage": next(filter(None, (status["Stage"] for status in statuses)), None),
            "WaitsFor": next(filter(None, (status["WaitsFor"] for status in statuses)), None),
            "HasMajority": all(status["HasMajority"] for status in logged) if logged else None,
            "HasFailover": all(status["HasFailover"] for status in statuses) if logged else None,
            "Awaited": [],
            "Members": [],
            "Shards": [
                {"Number": shard.number, **status} for shard, status in zip(shard_map.shards, statuses, strict=True)
            ],
        }

    async def _has_majority(self, sequence: strong.Sequence | None, voters: strong.Voters | None) -> bool:
        """Return whether a majority confirms a leader. That voters run is not enough, since their logs may be lost."""
        if sequence is None or voters is None:
            return False
        away = self._service.absent_tags()
        if self._service.host is None:  # This node can neither vote nor ask.
            return voters.has_majority_without([*away, self._state.node_tag])
        if not voters.has_majority_without(away):
            return False
        return await self._service.ask_members(sequence.group_number, _CONFIRMATION_MS_MAX) is not None

    def _reported_positions(self, name: str) -> dict[str, int]:
        """Return what the instances last told the sequence, which stands in for those that do not respond."""
        opened, _ = self._databases.look_up(to_lower(name))
        head = None if opened is None or opened.strong is None else opened.strong.head()
        return {} if head is None else head.positions

    def _strong_databases(self) -> Iterator[tuple[OpenDatabase, strong.Voters]]:
        """Yield each open strong database with its voters."""
        for opened in self._databases.open_databases():
            if opened.strong is not None and (voters := self._state.records.voters(opened.name)) is not None:
                yield opened, voters

    def is_ready(self) -> bool:
        """Return False if this node is cut off from the cluster, and a strong database refuses requests for that.

        The nodes with the cluster's majority stay ready, so that one database cannot take them all out of service.
        """
        if not self._state.driver.is_cut_off:
            return True
        away = self._service.absent_tags()
        return all(voters.has_majority_without(away) for _, voters in self._strong_databases())

    def problems(self) -> list[Problem]:
        away = self._service.absent_tags()
        now_ms = self._clock.monotonic_ms()
        table = self._service.table
        self._unsettled_since_ms = {number: self._unsettled_since_ms.get(number, now_ms) for number in table.unsettled}
        if self._state.node_tag in away:  # The service reports why this node's logs are closed.
            return []
        if not away and not table.unsettled:
            return []
        overdue_names = {
            table.entries[number]["database"]
            for number, since_ms in self._unsettled_since_ms.items()
            if now_ms - since_ms > _JOINING_EXPECTED_MS
        }
        problems = []
        for opened, voters in self._strong_databases():
            if problem := _problem_of(voters, away, is_overdue=to_lower(opened.name) in overdue_names):
                problems.append(problem.of(opened.name))
        return problems

    def families(self) -> Iterator[Metric]:
        gauges = {
            name: GaugeMetricFamily(f"pynori_strong_{name}", sentence, labels=["database"])
            for name, sentence in _GAUGES.items()
        }
        away = self._service.absent_tags()
        for opened, voters in self._strong_databases():
            with suppress(PynoriError):  # A database reports its own failure.
                report = _report_of(opened)
                position = report.position or 0
                gauges["leader"].add_metric([opened.name], report.leader == self._state.node_tag)
                gauges["majority"].add_metric([opened.name], voters.has_majority_without(away))
                gauges["position"].add_metric([opened.name], position)
                gauges["lag_commits"].add_metric([opened.name], report.last_number - position)
        yield from gauges.values()


def _problem_of(voters: strong.Voters, away: list[str], is_overdue: bool) -> Problem | None:
    if problem := lost_majority(voters, away):
        return problem
    if absent := ", ".join(tag for tag in voters.joining if is_overdue or tag in away):
        needed = f"{voters.quorum} of the nodes {', '.join(voters.tags)}"
        text = f"node {absent} has not become a voter. Until it has, the database needs {needed}"
        return Problem("strong-voters", text, "Start, repair or replace that node before you stop another.")
    return None
