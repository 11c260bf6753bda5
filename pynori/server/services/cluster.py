"""The service that looks after this node's membership in its cluster.

It reports the cluster's problems as this node sees them, such as a missing majority, failed nodes or wrong clocks.
While this node is the leader, it removes expired compare-exchange values, and gives up the leadership if the node has
been drained for maintenance.

It also runs the `Claim`, which notices that a cluster counts this node as a member although the node has lost that
cluster's state.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

from prometheus_client.core import GaugeMetricFamily, Metric

from pynori import limits
from pynori.cluster.consensus.store import Changed
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.model import keyvalue, topology
from pynori.cluster.recovery.claims import CLAIM_ADVICE, Claim
from pynori.cluster.state import ClusterState
from pynori.cluster.state.replica import HAS_LEFT, HAS_LEFT_ADVICE
from pynori.errors import Forbidden, PynoriError, lacks_space
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.reporting.problems import ALL_DATABASES, Problem, Severity
from pynori.runtime.time.clock_watch import NOT_COMPARED, distance
from pynori.server.base.service import Service

NO_MAJORITY = (
    "cluster: this node can reach no majority; eventually consistent documents are served, but databases, indexes, "
    "identities and compare-exchange values cannot be changed"
)
SET_CLOCKS = "Synchronize the clocks, for example with NTP."


class ClusterService(Service):
    def __init__(self, state: ClusterState, expiry_seconds: int, claim: Claim) -> None:
        self._state = state
        self._clock_watch = state.gossip.clock_watch
        self._expiry_seconds = expiry_seconds
        self._claim = claim

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open a Raft channel, as `ClusterState.accept` does. A refused caller is reported to the `Claim`."""
        try:
            return self._state.accept(hello)
        except Forbidden:
            self._claim.note_dial(hello.get("topology"), hello.get("url"))
            raise

    async def open(self) -> None:
        self._state.listen_to_nodes(self._claim.note_membership)
        self._state.listen(self._note_rpc_addresses)
        self._claim.note_membership()

    def _note_rpc_addresses(self, changed: Changed) -> None:
        if ("cluster", keyvalue.NODES) in changed:
            self._claim.note_membership()

    async def stop(self) -> None:
        self._claim.close()

    async def run(self) -> None:
        await asyncio.gather(self._expire_values(), self._yield_lead(), self._claim.run())

    @property
    def is_drained(self) -> bool:
        return self._state.node_tag in topology.drained(self._state.topology)

    async def _yield_lead(self) -> None:
        """Whenever this node is drained and is the leader, hand the leadership to a member that is not drained."""
        state = self._state
        changed = asyncio.Event()
        state.listen_to_nodes(changed.set)
        while True:
            changed.clear()
            if self.is_drained and state.driver.is_leader:
                nodes = topology.nodes(state.topology).values()
                state.driver.step_down({node["id"] for node in nodes if not node.get(topology.DRAINED)})
                await asyncio.sleep(limits.PEER_RETRY_MS_MAX / 1_000)
            else:
                await changed.wait()

    async def _expire_values(self) -> None:
        """Remove the compare-exchange values that have expired, while this node leads."""
        while True:
            await asyncio.sleep(self._expiry_seconds)
            if not self._clock_watch.doubt() and self._state.driver.is_leader:
                try:
                    await self._state.compare_exchange.expire()
                except PynoriError as error:
                    log.warn("cluster", f"expired compare-exchange values stay until the next sweep: {error}")

    def is_ready(self) -> bool:
        return not self._claim.holds

    def problems(self) -> list[Problem]:
        driver = self._state.driver
        problems = [Problem("majority", NO_MAJORITY, database=ALL_DATABASES)] if driver.is_cut_off else []
        if driver.failure is not None and not self._state.has_lost_files:  # `FileWatch` reports that
            advice = "Free disk space; the node then recovers." if lacks_space(driver.failure) else "Restart the node."
            text = f"the cluster's state cannot be changed on this node: {driver.failure}"
            problems.append(Problem("cluster-state", text, advice, severity=Severity.CRITICAL))
        if self._claim.holds:
            text = "a cluster counts this node as a member, but it lacks the state of that cluster"
            problems.append(Problem("lost-state", text, CLAIM_ADVICE, severity=Severity.CRITICAL))
        if self._state.has_left and (names := self._state.not_handed_over):
            text = (
                f"this node was removed without a hand-over, and may have the only copy of writes to {', '.join(names)}"
            )
            advice = "Export the documents that you need from its files before you empty it."
            problems.append(Problem("removed", text, advice))
        if self._state.has_left:
            problems.append(Problem("left-cluster", HAS_LEFT, HAS_LEFT_ADVICE, severity=Severity.HINT))
        if self.is_drained:
            advice = f"When its maintenance is over, run: {format_command('cluster undrain', self._state.node_tag)}"
            problems.append(Problem("drained", "this node is drained", advice, severity=Severity.HINT))
        failed = [tag for tag, sight in self._state.gossip.sights().items() if sight.state is Liveness.FAILED]
        advice = "Start it, or repair the network. If it is lost for good, run `pynori cluster replace`."
        mismatches = driver.transport.mismatches()
        for tag, node in topology.nodes(self._state.topology).items():
            if mismatch := mismatches.get(node["id"]):
                problems.append(Problem(f"protocol/{tag}", f"node {tag} is refused: {mismatch}"))
            elif tag in failed:
                problems.append(Problem(f"node/{tag}", f"node {tag} does not respond", advice))
        return problems + self._clock_problems(failed) + self._name_problems()

    def _name_problems(self) -> list[Problem]:
        return [
            Problem(
                f"node-id/{tag}",
                f"node {tag} is called by its tag, because its NodeId '{node_id}' looks like the tag of another node",
                "Restart it with another --node-id.",
                severity=Severity.HINT,
            )
            for node_id, tag in self._state.naming.names.ambiguous.items()
        ]

    def _clock_problems(self, failed: list[str]) -> list[Problem]:
        if (doubt := self._clock_watch.doubt()) not in ("", NOT_COMPARED):
            text = f"{doubt}, so this node deletes nothing by time"
            advice_if_alone = (
                f"Correct the clock. If it is right, wait {limits.CLOCK_JUMP_DISTRUST_MS // 60_000} minutes or restart."
            )
            return [
                Problem(
                    "clock",
                    text,
                    advice_if_alone if self._state.driver.is_alone else SET_CLOCKS,
                    database=ALL_DATABASES,
                )
            ]
        return [
            Problem(f"clock/{tag}", f"the clock of node {tag} is {distance(ahead_ms)} that of this node", SET_CLOCKS)
            for tag, ahead_ms in self._clock_watch.differences_ms().items()
            if abs(ahead_ms) > limits.CLOCK_SKEW_MS_MAX and tag not in failed
        ]

    def families(self) -> Iterator[Metric]:
        sentence = "1 while this node trusts its clock, and deletes by time; else 0."
        yield GaugeMetricFamily("pynori_clock_trusted", sentence, value=int(not self._clock_watch.doubt()))
        offsets = GaugeMetricFamily(
            "pynori_clock_offset_seconds", "How far the clock of another node is ahead of this one.", labels=["node"]
        )
        for tag, ahead_ms in self._clock_watch.differences_ms().items():
            offsets.add_metric([tag], ahead_ms / 1_000)
        yield offsets
