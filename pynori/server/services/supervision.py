"""Supervises the groups of databases: every node reports its instances to the leader, and the leader decides.

A decision changes a database's topology, for example by promoting an instance that has caught up or demoting one that
has failed. Reports and decisions happen every REPORT_MS, in a cluster of several nodes. `cluster/supervision` computes
the decisions, and this module feeds it the reports and proposes the results to the cluster. The leader keeps the
reports only in memory, so a new leader knows nothing of the other nodes until they report.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from pynori import limits
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.state import ClusterState
from pynori.cluster.supervision import reports
from pynori.cluster.supervision.reports import FAILED, FULL, IDLE, OPEN, OPENING, InstanceReport, NodeHealth, Sender
from pynori.cluster.supervision.supervisor import Change, Periods, decide, is_settled, lives_unheard, others_say
from pynori.config import Settings
from pynori.errors import InvalidArgument, PynoriError
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.strong.standing import comparable_vector

Disk = Callable[[], tuple[int, int]]  # free and total bytes
SUSPENSION_EXPECTED_MS = 3_600_000  # a longer one is a problem, and not only a hint


class Supervision(Service):
    """Sends the reports of this node and, while it leads, makes the decisions. Belongs to one event loop."""

    def __init__(self, state: ClusterState, databases: Databases, disk: Disk, settings: Settings, clock: Clock) -> None:
        self._state = state
        self._databases = databases
        self._disk = disk
        self._clock = clock
        lead_ms = 3 * settings.election_timeout_ms  # A leader that is cut off stops leading within this time.
        rotate_ms = max(settings.rotate_after_seconds * 1_000, lead_ms)
        self._periods = Periods(
            rotate_ms=rotate_ms,
            rehab_ms=max(settings.rehab_after_seconds * 1_000, lead_ms),
            replace_ms=settings.replace_after_seconds * 1_000,
            takeover_ms=rotate_ms,
        )
        self._connection: object = None  # What `_sender` was created for: the leader, its term, and the channel to it.
        self._sender = Sender()
        self._poll = databases.create_poll()
        self._topologies: dict[str, Topology] | None = None  # None: a record has changed since they were read
        self._reports: dict[str, InstanceReport] = {}  # of the last round
        # The databases that the next round reports on, even if they rest or are not open.
        self._outdated_keys = set(state.tables["records"])
        self._reported_tag = state.node_tag
        # The groups that need no decision until their record, a report about them or `_fresh_tags` changes.
        self._settled_keys: set[str] = set()
        self._fresh_tags: set[str] = set()  # of the nodes that have reported lately
        self._verifiable_since_ms: WeakKeyDictionary[OpenDatabase, float] = WeakKeyDictionary()
        self._term = 0  # The term in which this node is the leader, or 0 if it is not.
        self._nodes: dict[str, NodeHealth] = {}  # by tag, while this node leads
        self._unheard: set[str] = set()  # tags of silent nodes that others reach: their databases stay as they are
        self._suspended_since_ms: float | None = None  # as far as this node has seen
        state.listen(self._state_changed)
        state.register_report_receiver(self._take)
        databases.roster.on_remove.append(lambda opened: self._outdated_keys.add(to_lower(opened.name)))
        databases.removal.reports.register_last_vectors(self._last_vectors)

    def _state_changed(self, changed: Changed) -> None:
        if keys := {key for table, key in changed if table == "records"}:
            self._topologies = None
            self._settled_keys -= keys
            self._outdated_keys |= keys

    def _read_topologies(self) -> dict[str, Topology]:
        if self._topologies is None:
            self._topologies = self._state.records.topologies()
        return self._topologies

    async def run(self) -> None:
        """Report and decide every REPORT_MS, until cancelled."""
        while True:
            await sleep_until_tick(limits.REPORT_MS)
            self._databases.look_at_majority()
            if len(topology.nodes(self._state.topology)) > 1:
                try:
                    await self.round()
                except PynoriError as error:
                    log.warn("supervisor", f"a round of supervision failed: {error}")

    def problems(self) -> list[Problem]:
        recovery = self._state.recovery
        return recovery.problems() + recovery.copy_hold.problems() + self._suspension_problems()

    def _suspension_problems(self) -> list[Problem]:
        """Report a suspended supervisor. If it is forgotten, the cluster is left without failover."""
        now_ms = self._clock.monotonic_ms()
        if not self._state.decisions.are_suspended:
            self._suspended_since_ms = None
            return []
        if self._suspended_since_ms is None:
            self._suspended_since_ms = now_ms
        severity = Severity.ERROR if now_ms - self._suspended_since_ms > SUSPENSION_EXPECTED_MS else Severity.HINT
        text = "the supervisor is suspended, so nothing fails over"
        advice = "Run: pynori cluster resume"
        return [Problem("suspended", text, advice, severity=severity)]

    async def round(self) -> None:
        """Send one report, and look once at all groups if this node leads."""
        self._follow_leadership()
        self._report()
        if self._term and not self._state.decisions.are_suspended:
            await self._decide()

    # ------------------------------------------------------------ telling

    def _report(self) -> None:
        """Send this node's report to the leader, or take it directly if this node leads."""
        state = self._state
        driver = state.driver
        channel = None if driver.is_leader else driver.transport.channel(driver.leader_id)
        connection = (driver.leader_id, driver.term, channel)
        if connection != self._connection:
            self._connection = connection
            self._sender = Sender()
        if channel is None and not driver.is_leader:
            return  # nobody to tell
        instances = self._instance_reports()
        frame = self._sender.frame(state.node_tag, self._disk(), instances, limits.REPORT_INSTANCES_MAX)
        if channel is None:
            self._take_report(frame)
        else:
            driver.transport.report(channel, reports.encode(frame))

    def _instance_reports(self) -> dict[str, InstanceReport]:
        """Bring the reports up to date. That of a database which works and rests stays as it is."""
        tag = self._state.node_tag
        topologies = self._read_topologies()
        if tag != self._reported_tag:
            self._reported_tag = tag
            self._outdated_keys.update(topologies)
        keys = self._outdated_keys.union(to_lower(opened.name) for opened in self._poll.take_due())
        self._outdated_keys = set()
        for key in sorted(keys):
            group = topologies.get(key)
            if group is None or tag not in group.instances:
                self._reports.pop(key, None)
                continue
            report = self._reports[key] = self._instance_report(key, group, is_member=tag in group.members)
            if report.state != OPEN:
                self._outdated_keys.add(key)
        return self._reports

    def _instance_report(self, key: str, group: Topology, is_member: bool) -> InstanceReport:
        id = group.group_id
        stamp = group.stamp
        opened, failure = self._databases.look_up(key)
        unloaded = self._databases.unloaded.get(key)
        if unloaded is not None and not self._databases.has_turn(key):
            state, reason = (FAILED, "its node has too few open files") if unloaded.lacks_files else (IDLE, "")
            return InstanceReport(id, state, reason, stamp=stamp)
        if opened is None:
            reason = "" if failure is None else str(failure)[: limits.REPORT_REASON_SIZE_MAX]
            return InstanceReport(id, OPENING if failure is None else FAILED, reason, stamp=stamp)
        if self._state.files.deleted_here(key) is not None:
            return InstanceReport(id, OPENING, "", stamp=stamp)  # these are the files of an earlier instance
        if opened.is_retired and not opened.has_final_vector:
            return InstanceReport(id, OPENING, "", stamp=stamp)  # writes that have begun may still follow
        database = opened.database
        write_failure = database.failure
        state, reason = OPEN, ""
        if write_failure is not None:
            state, reason = FAILED, str(write_failure)[: limits.REPORT_REASON_SIZE_MAX]
        elif disk_problem := opened.disk_failure or opened.files_lost:
            state, reason = FAILED, disk_problem[: limits.REPORT_REASON_SIZE_MAX]
        elif is_member and opened.strong is not None and opened.strong.member.follower.needs_copy:
            state, reason = FAILED, "it needs a copy of another instance"
        elif database.admission.growth_refused is not None and not opened.is_retired:
            state, reason = FULL, "its disk is full"
        last_etag = database.last_etag
        reported_etag = self._reports[key].last_etag if key in self._reports else last_etag
        stale_count = 0 if is_member else self._stale_indexes(opened, reported_etag)
        position = None if opened.strong is None else opened.strong.position_at_retirement
        vector = comparable_vector(database, strong.sequence_of(self._state.records.shared(key)), position)
        follower = None if opened.strong is None or opened.is_retired else opened.strong.member.follower
        if follower is not None and not follower.is_verified:
            follower.verify_soon()
            vector = ""
            if follower.needs_copy:
                reason = reason or "it needs a copy of another instance"
            elif state != FAILED and self._is_verification_overdue(key, opened):
                state = FAILED
                reason = reason or "the log has not confirmed its files"
            elif state != FAILED:
                state = OPENING
        return InstanceReport(id, state, reason, vector, last_etag, opened.stamp_to_report(group), stale_count)

    def _is_verification_overdue(self, key: str, opened: OpenDatabase) -> bool:
        """Return whether a strong instance has had a majority for long enough to compare its files with the log."""
        now_ms = self._clock.monotonic_ms()
        voters = self._state.records.voters(key)
        is_catching_up = key in self._reports and self._reports[key].last_etag != opened.database.last_etag
        if voters is None or is_catching_up or not voters.has_majority_without(self._state.away()):
            self._verifiable_since_ms[opened] = now_ms
        return now_ms - self._verifiable_since_ms.setdefault(opened, now_ms) > limits.STRONG_TIMEOUT_MS

    @staticmethod
    def _stale_indexes(opened: OpenDatabase, etag: int) -> int:
        """The number of indexes at work that have not read everything up to an etag."""
        open_indexes = (index for index in opened.indexes.all() if index.store is not None)
        return sum(index.state in ("Normal", "Idle") and index.is_stale(etag) for index in open_indexes)

    # ------------------------------------------------------------ of the leader

    def _follow_leadership(self) -> None:
        """Discard the nodes' reports when this node gains or loses the leadership, and follow the list of nodes."""
        driver = self._state.driver
        term = driver.term if driver.is_leader else 0
        if term != self._term:
            self._term = term
            self._nodes = {}
            self._settled_keys.clear()
            self._unheard = set()
            self._state.gossip.watch(())
        if not term:
            return
        tags = topology.nodes(self._state.topology)
        now_ms = self._clock.monotonic_ms()
        self._nodes = {tag: self._nodes.get(tag) or NodeHealth(now_ms) for tag in tags}

    def _take(self, payload: bytes) -> None:
        """Take the report of another node."""
        self._take_report(reports.decode(payload))

    def _take_report(self, report: reports.NodeReport) -> None:
        self._follow_leadership()
        node = self._nodes.get(report.tag)
        if node is not None:
            node.take(report, self._clock.monotonic_ms())
        if report.is_first:
            self._settled_keys.clear()
        self._settled_keys.difference_update(report.instances, report.gone)

    def _last_vectors(self, key: str, group: str) -> dict[str, str]:
        """Return what the instances of a database had at their last reports, by tag, while this node leads."""
        instances = {tag: node.instance(key, group) for tag, node in self._nodes.items()}
        return {tag: instance.report.change_vector for tag, instance in instances.items() if instance is not None}

    def _ask_others(self) -> None:
        """Note what the nodes say of each other, and have gossip probe the silent ones."""
        gossip = self._state.gossip
        nodes = topology.nodes(self._state.topology)
        now_ms = self._clock.monotonic_ms()
        silent = [tag for tag, health in self._nodes.items() if now_ms - health.seen_ms > 2 * limits.REPORT_MS]
        gossip.watch(nodes[tag]["id"] for tag in silent)
        for tag, health in self._nodes.items():
            health.sight = gossip.sight(nodes[tag]["id"])
        late = (tag for tag in silent if now_ms - self._nodes[tag].seen_ms > self._periods.rotate_ms)
        unheard = {tag for tag in late if lives_unheard(self._nodes[tag], now_ms, self._periods)}
        for tag in sorted(unheard - self._unheard):
            others = others_say(self._nodes[tag]) or "it responds"
            log.warn(
                "supervisor", f"node {tag} sends no reports, but is alive: {others}. Its databases stay as they are"
            )
        self._unheard = unheard

    async def _decide(self) -> None:
        """Compute the changes of all groups from the reports, and propose them a few at a time."""
        self._ask_others()
        topologies = self._read_topologies()
        now_ms = self._clock.monotonic_ms()
        self._note_settled_groups(now_ms)
        changes = decide(
            topologies,
            self._nodes,
            now_ms,
            self._periods,
            settled=self._settled_keys,
            lacks_vote=self._lacks_vote,
        )
        for start in range(0, len(changes), limits.DECISIONS_STEP):
            step = changes[start : start + limits.DECISIONS_STEP]
            await asyncio.gather(*(self._propose(change, self._term) for change in step))

    def _lacks_vote(self, key: str, tag: str) -> bool:
        voters = self._state.records.voters(key)
        return voters is not None and tag not in voters.tags

    def _note_settled_groups(self, now_ms: float) -> None:
        fresh_tags = {tag for tag, node in self._nodes.items() if node.is_fresh(now_ms)}
        if fresh_tags != self._fresh_tags:
            self._fresh_tags = fresh_tags
            self._settled_keys.clear()
        topologies = self._read_topologies()
        if len(self._settled_keys) == len(topologies):  # The keys are a subset, since a deletion unsettles its own.
            return
        for key in topologies.keys() - self._settled_keys:
            if is_settled(key, topologies[key], self._nodes, now_ms):
                self._settled_keys.add(key)

    async def _propose(self, change: Change, term: int) -> None:
        try:
            await self._state.decisions.propose(change, wire_time(self._clock.now()), term)
        except PynoriError as error:
            log.info("supervisor", f"the cluster did not accept a decision about {change.name}: {error.message}")
            return
        for decision in change.decisions:
            log.info(
                "supervisor", f"{decision.kind} of {decision.tag} in {change.name}: {decision.reason}", db=change.name
            )

    # ------------------------------------------------------------ for people

    def health(self) -> dict[str, Any]:
        """What the leader knows of all nodes and their instances. Raises: InvalidArgument when another node leads."""
        self._follow_leadership()
        if not self._term:
            leader = self._state.leader_tag
            url = topology.urls(self._state.topology).get(leader, "")
            who = f"node {leader} at {url}" if leader else "there is none at present"
            raise InvalidArgument(f"this request must go to the leader: {who}")
        now_ms = self._clock.monotonic_ms()
        return {tag: self._node_shape(tag, node, now_ms) for tag, node in self._nodes.items()}

    def _node_shape(self, tag: str, node: NodeHealth, now_ms: float) -> dict[str, Any]:
        silent_ms = now_ms - node.seen_ms
        return {
            "Status": "OK" if node.number and silent_ms <= limits.REPORT_FRESH_MS else "NotSeen",
            "SilentForMs": int(silent_ms),
            "OthersSay": others_say(node),
            "FreeBytes": node.free_bytes,
            "TotalBytes": node.total_bytes,
            "Report": {
                name: {
                    "State": instance.report.state,
                    "Reason": instance.report.reason,
                    "SinceMs": int(now_ms - instance.since_ms),
                    "ChangeVector": instance.report.change_vector,
                    "LastEtag": instance.report.last_etag,
                    "StaleIndexes": instance.report.stale_indexes,
                }
                for name, instance in node.instances.items()
            },
        }
