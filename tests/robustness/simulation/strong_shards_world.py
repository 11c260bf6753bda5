"""Simulates strong shards under faults: `ci/soak strong-shards [MINUTES] [--seed N | --seeds N]`.

The clients, the faults and the checker are those of strong_world.py. Meanwhile shards are split, merged and moved, or
an operator works on the first one. Some runs begin unsharded. Faults are aimed at decisions and at switches.
"""

from __future__ import annotations

import random
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest import mock

from pynori.cluster.model import sharding, strong
from pynori.cluster.model.sharding import State
from pynori.errors import OperationFailed
from pynori.server.server import Server
from pynori.sharding.resharding import Resharding
from pynori.sharding.strong import notes
from pynori.sharding.strong.participant import Participant
from tests.robustness.simulation import soak, world
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.operating import COMMANDS
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.strong_world import COMMIT_S, StrongWorld
from tests.robustness.simulation.transfers import Transfers
from tests.robustness.simulation.world import DB, Result

AIMED_DECISIONS_SHARE = 0.02
AIMED_COMMANDS_SHARE = 0.3


def draw_plan(seed: int) -> Plan:
    chance = random.Random(f"strong shards/{seed}")
    plan = Plan.draw_strong(chance, COMMANDS)
    weights = {name: weight for name, weight in plan.weights.items() if name != "convert"}
    if not plan.is_operated:
        weights |= {"reshard": 0.3, "move": 0.2}
    shard_count = 3 if plan.is_operated else chance.choice((0, 3, 3, 3))
    may_be_single = shard_count and not plan.is_operated and set(plan.armed) <= {"kill", "power", "partition", "pause"}
    factor = 1 if may_be_single and chance.random() < 0.5 else min(plan.factor, 3)
    return replace(plan, weights=weights, shard_count=shard_count, factor=factor, is_strong=True)


class StrongShardsWorld(StrongWorld):
    """One run."""

    groups_max = 64

    def __init__(self, seed: int, directory: Path, plan: Plan | None = None, is_traced: bool = False) -> None:
        super().__init__(seed, directory, plan or draw_plan(seed), is_traced)
        acts = dict(self.clients.outside_acts)
        self.clients.outside_acts = acts | {"reshard": Transfers(self, self._chance).reshard}
        self.clients.acts["move"] = self._move
        if self.plan.is_operated:
            self.db = sharding.group_name(DB, 0)
        self._begin_history()

    def _observe_record(self, node: Node) -> None:
        """The database is strong all the time, and so has one history."""

    def _holders(self) -> list[Node]:
        return [node for node in self.nodes if node.server and any(node.server.databases.open_databases())]

    async def _move(self, node: Node, db: str) -> None:
        shard_map = node.server.state.sharded.get(DB)
        if shard_map is None:
            raise OperationFailed("the database is not sharded")
        shard = self._chance.choice(shard_map.shards)
        if not (free := sorted(node.server.state.node_urls("").keys() - set(shard.topology.instances))):
            raise OperationFailed("every node has the shard")
        source = self._chance.choice(shard.members)
        await node.server.databases.add_instance(shard.name, self._chance.choice(free), None, source)

    # ---- the run

    def _aim(self, share: float) -> None:
        if self.plan.armed and self._chance.random() < share:
            self.time.after(self._chance.random() * COMMIT_S, lambda: None if self.is_quiet else self.faults.strike())

    def run(self) -> Result:
        plain_decide = Participant.decide
        plain_command = Resharding._command

        def decide(*arguments, **keywords):
            self._aim(AIMED_DECISIONS_SHARE)
            return plain_decide(*arguments, **keywords)

        async def command(resharding, name, **fields):
            self._aim(AIMED_COMMANDS_SHARE)
            index = await plain_command(resharding, name, **fields)
            self.clients.work.counts[name] += 1
            return index

        with mock.patch.object(Participant, "decide", decide), mock.patch.object(Resharding, "_command", command):
            return super().run()

    async def _create(self, server: Server) -> None:
        if not self.plan.shard_count:
            await super()._create(server)
            return
        shards = dict.fromkeys(map(str, range(self.plan.shard_count)))
        record = self.plan.record(DB) | {"Settings": {strong.SETTING: strong.STRONG}, "Sharding": {"Shards": shards}}
        await server.sharding.changes.create(record, self.plan.factor)

    # ---- the judge

    def _unfinished(self) -> Iterator[str]:
        if self.operator.is_tidying:
            yield "a command of the operator has not ended"
        state = next(node.server.state for node in self.nodes if node.is_member)
        for name, record in state.tables["records"].items():
            if sharding.state_of(record) is not State.SERVING:
                yield f"{name} is {sharding.state_of(record)} on {record['Topology']['Members']}"
            else:
                yield from (f"{name}: {text}" for text in self._unfinished_group(record))
        for node in self._holders():
            for opened in node.server.databases.open_databases():
                for id in (notes.LOCKS, notes.INTENTS, notes.DECISIONS, notes.CONDITIONS):
                    if opened.database.failure is None and (names := notes.AgreedNotes(opened.database).names(id)):
                        yield f"{opened.name} on {node.tag} has {id} {names}"

    def _group_of(self, id: str) -> str:
        shard_map = self._holders()[0].server.state.sharded.get(DB)
        return DB if shard_map is None else shard_map.shard_of(id).name


run = partial(world.run, kind=StrongShardsWorld)

if __name__ == "__main__":
    sys.exit(soak.main("strong-shards", run, __doc__))
