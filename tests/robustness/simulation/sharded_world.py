"""Simulates shards with one copy that are resharded under faults: `ci/soak resharding [MINUTES] [--seed N]`.

The nodes and the faults are those of world.py, and the clients are in transfers.py. Further faults are aimed at fences
and commits, which last only milliseconds. In the end each transfer must be whole, and nothing of a batch or of an old
shard may be left. A run without faults must not have had a failed request.
"""

from __future__ import annotations

import json
import random
import sys
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from pynori import limits
from pynori.cluster.model import database_topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.sharding import SHARD, ShardMap, State
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.sharding.balancing import SPLIT_SIZE
from pynori.sharding.resharding import Resharding
from pynori.sharding.strong import notes
from pynori.sharding.strong.coordinator import Coordinator
from tests.robustness.simulation import judge, soak, world
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.requests import simulated_logs
from tests.robustness.simulation.transfers import Transfers
from tests.robustness.simulation.watch import Broken
from tests.robustness.simulation.world import DB, QUIET_S, SETUP_S, Result, World

AIMED_SHARE = 0.3  # of the fences, switches, moves and bursts, during which a fault begins
FENCE_S = 0.04  # about as long as an undisturbed fence lasts
PROPOSAL_S = 0.005  # and as long as the cluster takes to agree on a command
COMMIT_S = 0.015  # or a batch over several shards from its request to its response
CRASHED_DECISIONS_SHARE = 0.03
BURSTS_PER_S = 1.5
BURST_ACTS = 8
ISOLATION_S = 12.0  # at least, so that the isolated node is left to itself with its fence
ISOLATED_ACTS_PER_S = 8.0  # while a run goes on only for its isolation


class ShardedWorld(World):
    """One run."""

    def __init__(self, seed: int, directory: Path, plan: Plan | None = None, is_traced: bool = False) -> None:
        chance = random.Random(f"sharded/{seed}")
        super().__init__(seed, directory, plan or Plan.draw_sharded(chance), is_traced)
        self.transfers = Transfers(self, chance)
        self._seen_map: dict[str, ShardMap | None] = {}  # by node
        self._is_working = False  # the database has been set up
        self._isolated_until = 0.0  # a run has at most one isolation
        self._events: set[tuple[str, Any]] = set()  # that have been counted

    def machine(self, name: str, chance: random.Random, observe: Callable[[Node], None]) -> Node:
        def observe_both(node: Node) -> None:
            observe(node)
            self._observe_map(node)

        return super().machine(name, chance, observe_both)

    def _observe_map(self, node: Node) -> None:
        """Count the fences and switches, and aim faults at the fences."""
        shard_map = self._map(node)
        if shard_map is None or shard_map is self._seen_map.get(node.name):
            return
        assert node.server is not None
        self._seen_map[node.name] = shard_map
        for group in shard_map.groups:
            since = node.server.state.records.shared(group.name)[SHARD]["Since"]
            if group.state is State.FENCED and self._count("fence", since):
                self._aim(FENCE_S)
        if (last := shard_map.settings["LastResharding"]) and last["Outcome"] == "Completed":
            self._count("switch by size" if SPLIT_SIZE in last["Reason"] else "switch", last["Id"])

    def _count(self, kind: str, id: Any) -> bool:
        """Count an event, and return whether it is new."""
        if (kind, id) in self._events:
            return False
        self._events.add((kind, id))
        self.clients.work.counts[kind] += 1
        self.note("", f"{kind} {id}")
        return True

    def _aim(self, within_s: float) -> None:
        """Sometimes begin a fault soon."""
        if self._is_working and self._chance.random() < AIMED_SHARE:
            self.time.after(self._chance.random() * within_s, lambda: None if self.is_quiet else self.faults.strike())

    def _hand_over(self, tag: str) -> None:
        """The leader is about to propose that a node loses a shard to another."""
        giver = next((node for node in self.nodes if node.tag == tag), None)
        may_isolate = self._is_working and self.plan.isolates and not self.is_quiet and not self._isolated_until
        if giver is None or not may_isolate:
            self._aim(PROPOSAL_S)
            return
        self._isolated_until = self.time.now + ISOLATION_S
        self.faults.isolate(giver, 2 * ISOLATION_S)

    def _decided(self, tag: str) -> None:
        """Sometimes crash a coordinator between its decision and the moment at which the others hear of it."""
        may_crash = self._is_working and {"kill", "power"} & set(self.plan.armed)
        if may_crash and self._chance.random() < CRASHED_DECISIONS_SHARE:
            for node in self.nodes:
                if node.tag == tag:
                    self.time.after(0.0, partial(self.faults.crash_now, node))

    # ---- the run

    def run(self) -> Result:
        plain_command = Resharding._command
        plain_retire = database_topology.retire
        plain_apply_all = Coordinator._apply_all

        def apply_all(coordinator: Coordinator, *arguments: Any) -> Awaitable[Any]:
            self._decided(coordinator.own.node)
            return plain_apply_all(coordinator, *arguments)

        def command(resharding: Resharding, name: str, **fields: Any) -> Awaitable[int]:
            if name == "switch":
                source_name = next(iter(fields["instance_ids"]))
                self._hand_over(fields["members"][source_name][0])
            return plain_command(resharding, name, **fields)

        def retire(topology: Topology, tag: str) -> Topology:
            self.clients.work.counts["move"] += 1
            self._hand_over(tag)
            return plain_retire(topology, tag)

        with (
            mock.patch.object(Resharding, "_command", command),
            mock.patch.object(database_topology, "retire", retire),
            mock.patch.object(Coordinator, "_apply_all", apply_all),
        ):
            return super().run()

    async def _create(self, server: Server) -> None:
        plan = self.plan
        record = plan.record(DB) | {"Settings": {SPLIT_SIZE: "1"} if plan.imbalance == "size" else {}}
        placed = {"Members": list("BC"[: plan.factor])}  # not on the first leader, which hears of a switch at once
        if not plan.shard_count:
            await server.databases.create(record | {"Topology": placed}, plan.factor)
            return
        shards = {str(number): placed if plan.imbalance == "nodes" else None for number in range(plan.shard_count)}
        await server.sharding.changes.create(record | {"Sharding": {"Shards": shards}}, plan.factor)

    def _set_up(self) -> None:
        super()._set_up()
        self._until("the database is ready", lambda: not self._not_well(), SETUP_S, self._not_well)
        self._perform("open accounts", self.nodes[:1])
        self._until("the accounts are replicated", lambda: not judge.not_well(self), SETUP_S)

    def _perform(self, act: str, nodes: list[Node]) -> None:
        """Have each node serve an act, which must succeed."""
        failure_count = len(self.transfers.failures)
        tasks = [self.clients.start(node, act, DB) for node in nodes]
        self._until(act, lambda: all(task.done() for task in tasks), QUIET_S)
        for task in tasks:
            task.result()
        if failures := self.transfers.failures[failure_count:]:
            raise Broken(f"without a fault, '{act}' fails: {failures[0]}")

    def _work(self) -> None:
        self._is_working = True
        self._again(BURSTS_PER_S, self.time.now + self.plan.active_s, self._burst)
        super()._work()
        self._again(ISOLATED_ACTS_PER_S, self._isolated_until, self.clients.act)
        self._go_on(self._isolated_until)

    def _burst(self) -> None:
        """Begin several acts at once, so that batches meet each other's locks, and a fault meets their commits."""
        for _ in range(BURST_ACTS):
            self.clients.act()
        self._aim(COMMIT_S)

    def _quieten(self) -> None:
        self._end_faults()
        began = self.time.now
        if "hang" in self.plan.armed:  # a channel has yet to time out
            self._go_on(self.time.now + 1.5 * limits.CHANNEL_SILENCE_MS / 1_000)
        self._until("all is well", lambda: not self._not_well(), QUIET_S, self._not_well)
        self.result.healed_s = self.time.now - began
        for act in ("patch transfer", "put transfer", "cluster transfer"):
            self._perform(act, self.nodes)
        self._until("all is well again", lambda: not self._not_well(), QUIET_S, self._not_well)

    def _verify(self) -> None:
        """`judge.not_well` has compared the instances of each group."""

    # ---- the judge

    def _map(self, node: Node) -> ShardMap | None:
        return None if node.server is None else node.server.state.sharded.get(DB)

    def _not_well(self) -> list[str]:
        """Return what the cluster has yet to finish or repair."""
        return list(self._unfinished()) or judge.not_well(self)

    def _unfinished(self) -> Iterator[str]:
        for node in self.nodes:
            shard_map = self._map(node)
            for group in () if shard_map is None else shard_map.groups:
                if group.state is not State.SERVING or group.topology.moves:
                    yield f"{group.name} on {group.members} is {group.state} or moves, as {node.name} knows it"
            for opened in () if node.server is None else node.server.databases.open_databases():
                yield from (f"{opened.name} at {node.name} {text}" for text in _leftovers(opened))

    def _problems(self) -> list[str]:
        problems = list(self.transfers.problems(self._load))
        if not self.plan.armed:
            problems += [f"without a fault, a request has failed {text}" for text in self.transfers.failures]
        return problems

    def _load(self, id: str) -> dict[str, Any] | None:
        shard_map = self._map(self.nodes[0])
        name = DB if shard_map is None else shard_map.shard_of(id).name
        opened = next(instance for node in self.nodes if (instance := node.find(name)) is not None)
        document = opened.database.get(id)
        return None if document is None else json.loads(document.json)


def _leftovers(opened: OpenDatabase) -> Iterator[str]:
    """Yield a message for each trace of an unfinished batch in an instance."""
    instance = opened.shard.instance
    if instance is not None and not instance.is_settled:
        yield "has a running batch"
    for id in (notes.LOCKS, notes.INTENTS, notes.DECISIONS, notes.CONDITIONS):
        if instance is not None and instance.notes.names(id):
            yield f"has notes in {id}"


def run(seed: int, plan: Plan | None = None, is_traced: bool = False) -> Result:
    with simulated_logs():  # A shard has a log while it moves.
        return world.run(seed, plan, is_traced, ShardedWorld)


if __name__ == "__main__":
    sys.exit(soak.main("resharding", run, __doc__))
