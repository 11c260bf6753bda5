"""Runs one drill: starts a cluster, injects rounds of faults under load, and checks the data after each round."""

from __future__ import annotations

import contextlib
import statistics
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from pynori.drill.callers import OWN_LIBRARIES, Libraries
from pynori.drill.documents import Documents
from pynori.drill.faults import Faults, plan
from pynori.drill.keys import Keys
from pynori.drill.nodes import FAILURES, Nodes
from pynori.drill.peaks import Peaks
from pynori.drill.sharding import Shards
from pynori.drill.strong import Strong
from pynori.drill.subscriptions import Subscriptions
from pynori.drill.workload import Check, Round, Workload
from pynori.errors import PynoriError
from pynori.limits import MIB

QUIET_S = 2.0  # at both ends of a round, so that clients also meet a cluster without a fault
MEMORY_ROUNDS_MIN = 9
MEMORY_GROWTH_MAX, MEMORY_NOISE_BYTES = 1.25, 16 * MIB


@dataclass(slots=True)
class Outcome:
    rounds: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    checked: Counter[tuple[str, str]] = field(default_factory=Counter)  # by workload and claim
    commits: Counter[tuple[str, str]] = field(default_factory=Counter)  # by workload and kind of client
    problems: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    memory: dict[int, list[int]] = field(default_factory=lambda: defaultdict(list))  # bytes by node, after each round
    pauses_s: dict[str, float] = field(default_factory=dict)  # the longest of each kind

    def note(self, workload: str, checks: Iterable[Check]) -> None:
        for check in checks:
            self.checked[workload, check.claim] += check.checked
            if check.problems:
                self.problems.setdefault((workload, check.claim), []).extend(check.problems)


@dataclass(frozen=True, slots=True)
class Drill:
    seed: int
    seconds: float  # after which no new round begins
    node_count: int
    faults: Sequence[str]
    workloads: Sequence[str]
    checks_memory: bool
    say: Callable[[str], None]
    libraries: Libraries = field(default_factory=dict)  # that work beside `pynori.open` on strong databases

    def run(self, folder: Path) -> Outcome:
        """Run the drill in a folder. It ends after the first round with a problem, and no process outlives it."""
        outcome = Outcome()
        with contextlib.ExitStack() as stack:
            nodes = Nodes(folder, self.node_count)
            faults = stack.enter_context(contextlib.closing(Faults(nodes, self.faults)))
            stack.callback(nodes.close)
            try:
                nodes.form()
                with contextlib.ExitStack() as working:
                    workloads = {
                        name: working.enter_context(contextlib.closing(self._workload(name, nodes)))
                        for name in self.workloads
                    }
                    until = time.monotonic() + self.seconds
                    while not outcome.problems and (not outcome.rounds or time.monotonic() < until):
                        outcome.rounds += 1
                        self._round(Round(self.seed, outcome.rounds), nodes, faults, workloads, outcome)
            except (*FAILURES, PynoriError) as error:
                outcome.note("nodes", [Check("the drill runs to its end", 1, [str(error)])])
            outcome.note(
                "nodes", [Check("nodes stop cleanly and leave sound files", len(nodes.processes), nodes.stop_all())]
            )
        if self.checks_memory and outcome.rounds >= MEMORY_ROUNDS_MIN:
            outcome.note("nodes", [Check("memory stays flat", len(outcome.memory), memory_growth(outcome.memory))])
        return outcome

    def _workload(self, name: str, nodes: Nodes) -> Workload:
        libraries = {**OWN_LIBRARIES, **self.libraries}
        workloads: dict[str, Callable[[Nodes], Workload]] = {
            "documents": Documents,
            "subscriptions": Subscriptions,
            "keys": Keys,
            "peaks": Peaks,
            "shards": partial(Shards, libraries=libraries),
            "strong": partial(Strong, libraries=libraries),
        }
        return workloads[name](nodes)

    def _round(
        self, round: Round, nodes: Nodes, faults: Faults, workloads: dict[str, Workload], outcome: Outcome
    ) -> None:
        clients, random = (
            [client for workload in workloads.values() for client in workload.clients(round)],
            round.random_for("faults"),
        )
        with ThreadPoolExecutor(len(clients)) as pool:
            running = [pool.submit(client) for client in clients]
            try:
                _work_quietly(workloads.values())
                for fault in plan(self.faults, nodes.members, random):
                    victims = " and ".join(map(str, fault.victims))
                    self.say(f"round {round.number}: {fault.kind}, node {victims}, {fault.seconds:.1f} s")
                    round.has_fault = True
                    faults.strike(fault, round)
                    round.has_fault = False
                    outcome.faults[fault.kind] += 1
                    time.sleep(random.uniform(0, 2))
                _work_quietly(workloads.values())
            finally:
                round.stop.set()
        for client in running:
            client.result()
        outcome.note(
            "nodes",
            [Check("nodes become healthy by themselves", len(nodes.members), nodes.settle(nodes.unhealthy))],
        )
        for name, workload in workloads.items():
            outcome.note(name, workload.checks(round))
            outcome.commits.update({(name, client): count for client, count in workload.commit_counts().items()})
        for node in nodes.members:
            outcome.memory[node].append(nodes.memory_bytes(node))
        if outcome.problems:
            return
        for workload in workloads.values():
            for kind, pause_s in workload.measure_pauses(self.faults):
                outcome.pauses_s[kind] = max(pause_s, outcome.pauses_s.get(kind, 0.0))


def _work_quietly(workloads: Iterable[Workload]) -> None:
    began = time.monotonic()
    time.sleep(QUIET_S)
    for workload in workloads:
        workload.wait_for_progress(began)


def memory_growth(memory: dict[int, list[int]]) -> list[str]:
    """Describe the nodes whose memory has grown from the middle third of the rounds to the last third.

    The first third is ignored, because caches fill in it.
    """
    problems = []
    for node, sizes in memory.items():
        third = len(sizes) // 3
        before, after = statistics.median(sizes[-2 * third : -third]), statistics.median(sizes[-third:])
        if after > before * MEMORY_GROWTH_MAX + MEMORY_NOISE_BYTES:
            problems.append(f"node {node} has grown from {before / MIB:.0f} MB to {after / MIB:.0f} MB")
    return problems
