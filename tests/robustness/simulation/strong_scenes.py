"""Scripted runs of strong_world.py, for the situations that random faults seldom bring about.

The seed chooses the scene and its timing. The judge is that of the random runs. In addition no member may have needed a
new copy, since none loses its files.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from dataclasses import replace
from itertools import chain, repeat

from pynori import limits
from pynori.drill.strong_clients import Request
from tests.robustness.simulation import world
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.strong_world import SHORT_LOGS, StrongWorld, Tuning
from tests.robustness.simulation.world import DB, QUIET_S, Result

PLAIN = replace(
    Plan.draw_strong(random.Random(0), {}),
    machines=3,
    nodes=3,
    factor=3,
    armed=(),
    is_operated=False,
    mishap="",
    is_strong=True,
)
FAILOVER_S = 4.0
REQUEST_S = 0.15  # more than a request takes, and less than an election timeout


class _LastChoices(random.Random):
    """Makes all transfers use the same accounts, and repeat their puts most often."""

    def choice(self, population):
        return population[-1]

    def sample(self, population, count):
        return population[-count:]


class Scenes(StrongWorld):
    """One run of one scene."""

    def _choose_tuning(self) -> Tuning:
        return Tuning(SHORT_LOGS, 1_500, limits.STRONG_BACKLOG_SIZE_BYTES_MAX, forwards_writes=False)

    def _work(self) -> None:
        self._wait(FAILOVER_S)  # The lead moves to the preferred member.
        self._first_ids = self._instance_ids()
        tag = self.nodes[0].find(DB).strong.leader_tag
        leader, follower, _ = sorted(self.nodes, key=lambda node: node.tag != tag)
        self._finish("patch transfer", leader)
        SCENES[self.result.seed % len(SCENES)](self, leader, follower)

    def _instance_ids(self) -> list[str]:
        return [node.find(DB).database.id for node in self.nodes]

    def _problems(self) -> list[str]:
        return super()._problems() + ([] if self._instance_ids() == self._first_ids else ["a member has needed a copy"])

    # ---- steps

    def _begin(self, name: str, choose_node: Callable[[], Node]) -> None:
        act = self._present.acts[name](_LastChoices())
        label = f"{name} {next(self.clients.work.numbers)}"
        self.clients.outside_acts[label] = lambda node, db: self._perform(act, choose_node)
        self.clients.start(self.nodes[0], label, DB)

    def _finish(self, name: str, *nodes: Node) -> None:
        """Run an act whose requests go to these nodes in turn, and then to the last one."""
        self._begin(name, chain(nodes, repeat(nodes[-1])).__next__)
        self._wait_for_clients()

    def _wait_for_clients(self) -> None:
        self._until("the clients have their responses", lambda: not self.clients.pending, QUIET_S)

    def _wait(self, duration_s: float) -> None:
        self._go_on(self.time.now + duration_s)

    def _ways_to(self, node: Node) -> set[tuple[str, str]]:
        return {(other.name, node.name) for other in self.nodes if other is not node}

    # ---- scenes

    def isolate_leader(self, leader: Node, follower: Node) -> None:
        """A deposed leader gets a write, a read, and a write whose condition holds only for the majority."""
        mend = self.faults._split({leader.name})
        self._finish("register", leader)
        self._wait(FAILOVER_S)
        for _ in range(20):  # It will need a snapshot of the log.
            self._finish("patch transfer", follower)
        self._finish("audit", leader)
        self._finish("put transfer", follower, leader)
        mend()

    def hide_verdict(self, leader: Node, follower: Node) -> None:
        """An offer is agreed, but its author hears nothing and rolls it back. Later it writes the same documents."""
        mends = []

        def cut_after_load():
            yield follower
            mends.append(self.faults._cut(self._ways_to(follower)))
            yield from repeat(follower)

        self._begin("put transfer", cut_after_load().__next__)
        self._wait_for_clients()
        mends.pop()()
        self._wait(FAILOVER_S)
        self._finish("claim", follower)
        for _ in range(6):
            self._finish("audit", follower)
            self._finish("patch transfer", follower)

    def delay_barrier(self, leader: Node, follower: Node) -> None:
        """While the response to a barrier is on its way, a member gets a read and a put that follow a later write."""
        mend = self.faults._cut(self._ways_to(follower))
        for name, node in (("audit", follower), ("patch transfer", leader), ("audit", follower)):
            self._begin(name, repeat(node).__next__)
            self._wait(REQUEST_S)
        self._begin("put transfer", chain([leader], repeat(follower)).__next__)
        self._wait(REQUEST_S)
        mend()
        self._wait_for_clients()

    def race_pending_commit(self, leader: Node, follower: Node) -> None:
        """Another member writes at various times during a cluster-wide batch."""
        for delay_ms in range(0, 30, 3):
            self._begin("cluster transfer", lambda: leader)
            self._wait(delay_ms / 1_000)
            self._finish("patch transfer", follower)


SCENES = (Scenes.isolate_leader, Scenes.hide_verdict, Scenes.delay_barrier, Scenes.race_pending_commit)


class LateTransfers(Scenes):
    """Two transfers of a history arrive after a conversion to multi-master, and conflict. Then it is converted back."""

    def _work(self) -> None:
        self._first_ids = self._instance_ids()
        first, second, _ = self.nodes
        self._finish("patch transfer", first)
        transfers = [next(self._present.acts["patch transfer"](random.Random(seed))) for seed in (0, 1)]
        self._convert_and_wait()
        mend = self.faults._split({first.name})
        for node, transfer in zip((first, second), transfers, strict=True):
            self._send(node, transfer)
        mend()
        self._until("the conflict is resolved", lambda: not self._not_well(), QUIET_S, self._not_well)
        accounts = filter(None, map(first.find(DB).database.get, self._histories[0].accounts()))
        assert sum(json.loads(account.json)["Balance"] for account in accounts), "no half of a transfer was lost"
        self._convert_and_wait()
        self._finish("patch transfer", second)
        self._finish("sum", first)
        assert self._present.total_count == 1

    def _send(self, node: Node, request: Request) -> None:
        self.clients.outside_acts["late transfer"] = lambda node, db: self._ask(node, request)
        self.clients.start(node, "late transfer", DB)
        self._wait_for_clients()

    def _convert_and_wait(self) -> None:
        was_strong = self._present is not None
        self.clients.start(self.nodes[0], "convert", DB)
        self._until("the conversion", lambda: (self._present is None) == was_strong and not self._not_well(), QUIET_S)


def run(seed: int, is_traced: bool = False) -> Result:
    return world.run(seed, PLAIN, is_traced, Scenes)
