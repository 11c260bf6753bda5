"""Reports the problems of a database's replication to operators, through `/health` and alerts.

It covers missing copies, instances in rehab, removals that do not finish, paused or failing links, and conflicts.
"""

from __future__ import annotations

from pynori.cluster.model import database_topology as groups
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.supervision.supervisor import BEHIND, INDEXING
from pynori.documents.database import Database
from pynori.errors import PynoriError
from pynori.parts.part import Part, Record
from pynori.replication.replication import Replication
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock

HAND_OVER_EXPECTED_MS = 60_000  # A removal normally finishes or is cancelled within this time.


class ReplicationHealth(Part):
    def __init__(self, database: Database, replication: Replication, clock: Clock) -> None:
        self._database = database
        self._replication = replication
        self._rehabs: dict[str, str] = {}  # by tag, why the instance is not a member
        self._clock = clock
        self._leaving_since_ms: dict[str, float] = {}  # by tag, of the instances that an operator removes
        self._paused: list[str] = []
        self._copies = self._factor = 1

    def follow(self, record: Record) -> None:
        topology = Topology.of_record(record)
        unplanned_rehabs = [tag for tag in topology.rehabs if not _is_planned(topology, tag)]
        self._rehabs = {tag: topology.reasons.get(tag) or "it has to catch up" for tag in unplanned_rehabs}
        now_ms = self._clock.monotonic_ms()
        self._leaving_since_ms = {tag: self._leaving_since_ms.get(tag, now_ms) for tag in topology.leaving}
        self._paused = topology.paused
        self._copies = len(topology.instances)
        self._factor = topology.replication_factor

    def problems(self) -> list[Problem]:
        group_problems = [*self._copy_problems(), *self._rehab_problems(), *self._removal_problems()]
        return [*group_problems, *self._link_problems(), *self._conflict_problems()]

    def _copy_problems(self) -> list[Problem]:
        if self._copies >= self._factor:
            return []
        text = f"it has {self._copies} of the {self._factor} copies that its replication factor asks for"
        advice = (
            "Add nodes if needed, and run `pynori cluster spread`. "
            f"To accept fewer, run: {format_group_command('set-replication-factor', self._database.name, self._copies)}"
        )
        return [Problem("copies", text, advice)]

    def _rehab_problems(self) -> list[Problem]:
        return [
            Problem(f"rehab/{tag}", f"its instance on node {tag} is in rehab: {reason}")
            for tag, reason in self._rehabs.items()
        ]

    def _removal_problems(self) -> list[Problem]:
        name = self._database.name
        now_ms = self._clock.monotonic_ms()
        return [
            Problem(
                f"hand-over/{tag}",
                f"its instance on node {tag} refuses requests, but its removal has not finished",
                f"Run `{format_group_command('remove-node', name, tag)}`, which says what it waits for. "
                f"To keep the instance, run: {format_group_command('promote', name, tag)}",
            )
            for tag, since_ms in self._leaving_since_ms.items()
            if now_ms - since_ms >= HAND_OVER_EXPECTED_MS
        ]

    def _link_problems(self) -> list[Problem]:
        problems = []
        if self._paused:
            nodes = "" if groups.ALL_NODES in self._paused else f" to and from node {', '.join(self._paused)}"
            resume = format_group_command("resume-replication", self._database.name)
            advice = f"Writes are not copied meanwhile. Run: {resume}"
            problems.append(Problem("replication-paused", f"its replication{nodes} is paused", advice))
        for link in self._replication.outgoing:
            if failure := link.lasting_failure:
                to = link.destination
                what = f"replication to node {to.name}" if to.is_internal else f"the external replication '{to.name}'"
                problems.append(Problem(f"link/{to.task_id or to.name}", f"{what} fails: {failure}"))
        return problems

    def _conflict_problems(self) -> list[Problem]:
        problems = [
            Problem(
                f"merge-script/{collection}",
                f"the script that merges conflicts of '{collection}' has failed: {failure}",
                "Correct the script; it then runs on all open conflicts.",
            )
            for collection, failure in self._replication.resolver.failures.items()
        ]
        try:
            count = self._database.conflict_count
        except PynoriError:
            return problems  # a database that cannot be read reports itself
        if count:
            text = "1 document is" if count == 1 else f"{count:,} documents are"
            advice = "Resolve them in the Studio or with `db.resolve_conflict`, or configure a rule that does."
            text += " in conflict: loads get 409, and queries leave them out"
            problems.append(Problem("conflicts", text, advice))
        return problems


def _is_planned(topology: Topology, tag: str) -> bool:
    """Return whether an instance is a Rehab only because of planned maintenance, which needs no alert."""
    if topology.is_drained(tag) or topology.is_retired(tag):
        return True
    is_catching_up = topology.statuses.get(tag) in (groups.WAITING, BEHIND, INDEXING)
    return is_catching_up and topology.reasons.get(tag) == groups.UNDRAINED
