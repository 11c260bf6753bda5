"""Accidents that happen to machines in simulations with an operator, such as a hanging disk or a cloned node.

A run has at most one such mishap, which begins BEGIN_S into it. A fault of faults.py ends after a random time, but a
mishap lasts until the cluster has reacted as it promises. If that takes too long, the run fails.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import TYPE_CHECKING

from pynori.cluster.model import topology
from pynori.documents.database import Database
from pynori.errors import CannotStart
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.operating import FIRST_DOCUMENT

if TYPE_CHECKING:
    from tests.robustness.simulation.world import World

BEGIN_S = 1.0
LOOK_S = 0.1
HANG_NOTICED_S = 30.0
SERVED_AFTER_REBOOT_S = 15.0
CLONE_START_S = 10.0
CLONE_RUNS_S = 4.0
CLONE = "x"


class Mishaps:
    """The mishap of one run."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self.clone: Node | None = None
        self._task: asyncio.Task[None] | None = None
        self._world = world
        self._chance = chance
        self._kinds = {
            "hanging disk": self._hang_disk,
            "clone": self._start_clone,
            "clone behind a firewall": self._run_clone_behind_firewall,
            "emptied node": self._empty_node,
            "reboot without one node": self._reboot_without,
        }
        world.clients.outside_acts["mishap"] = self._befall

    def begin(self) -> None:
        """Start the mishap of the plan. The operator gives no command before it has struck."""
        world = self._world
        if world.plan.mishap:
            world.operator.is_away = True
            victim = self._chance.choice(world.nodes[: world.plan.nodes])
            self._task = world.clients.start(victim, "mishap", world.db)

    @property
    def is_under_way(self) -> bool:
        return self._task is not None and not self._task.done()

    async def _befall(self, node: Node, db: str) -> None:
        world = self._world
        await asyncio.sleep(BEGIN_S)
        world.operator.is_away = False
        world.note(node.name, f"mishap: {world.plan.mishap}")
        world.faults.counts[world.plan.mishap] += 1
        await self._kinds[world.plan.mishap](node)

    async def _comes_true(self, condition: Callable[[], bool], within_s: float) -> bool:
        """Poll a condition for up to `within_s` virtual seconds, and return whether it holds."""
        end = self._world.time.now + within_s
        while not condition() and self._world.time.now < end:
            await asyncio.sleep(LOOK_S)
        return condition()

    async def _hang_disk(self, node: Node) -> None:
        """Hang a node's disk. The node must stop reporting ready, and give up the lead if another node can take it."""
        world = self._world
        if self._chance.random() < 0.5:  # only a leader has a lead to give up
            node = next((other for other in world.nodes if other.server and other.server.state.driver.is_leader), node)
        server = node.server
        assert server is not None
        node.storage.hang()
        world.clients.start(node, "write value", world.db)

        def has_stepped_back() -> bool:
            if node.server is not server or not node.is_member:
                return True
            assert server.file_watch is not None
            can_be_replaced = len(topology.urls(server.state.topology, topology.MEMBER)) >= 3
            return not server.file_watch.is_ready() and not (can_be_replaced and server.state.driver.is_leader)

        if not await self._comes_true(has_stepped_back, HANG_NOTICED_S):
            world.watch.tell(f"{node.name} is ready or leads, although its disk has hung for {HANG_NOTICED_S:g} s")
        await asyncio.sleep(self._chance.choice((0.0, 4.0)))
        node.storage.respond()

    async def _cloned(self, original: Node) -> Node:
        """Start a server on a snapshot of a node's files, and return it when it is up or has refused."""
        clone = self.clone = self._world.machine(CLONE, random.Random(self._chance.randrange(2**60)), lambda _: None)
        clone.storage.put_back(original.storage.copy(), "copy")
        clone.start()
        await self._comes_true(lambda: clone.is_up or clone.start_error is not None, CLONE_START_S)
        return clone

    async def _start_clone(self, original: Node) -> None:
        """Start a copy of a running node, which must refuse to start."""
        clone = await self._cloned(original)
        if not isinstance(clone.start_error, CannotStart):
            self._world.watch.tell(f"a clone of {original.name} has not refused to start: {clone.start_error!r}")
        clone.crash(False)

    async def _run_clone_behind_firewall(self, original: Node) -> None:
        """Start a copy of a node that cannot reach its original, and therefore does not refuse to start.

        The other nodes must reject the clone, and also the deletion of a document that is made on it.
        """
        world = self._world
        mend = world.faults.separate({CLONE}, {original.name})
        clone = await self._cloned(original)
        if (instance := clone.find(world.db)) is not None:
            clone.run("test at the clone", _delete_first_document(instance.database))

        def has_replaced_original() -> bool:
            states = (node.server.state for node in world.nodes if node.server is not None)
            return any(clone.url in topology.urls(state.topology).values() for state in states)

        if await self._comes_true(has_replaced_original, CLONE_RUNS_S):
            world.watch.tell(f"a clone has taken the place of {original.name}")
        clone.crash(False)
        mend()

    async def _empty_node(self, node: Node) -> None:
        """Restart a node without its files. At the end of the run, the operator adds it in place of its former self."""
        world = self._world
        while node.server is None:  # Another fault has come first.
            await asyncio.sleep(LOOK_S)
        world.operator.emptied[node.server.state.driver.node_id] = node
        node.crash(True)
        node.storage.empty()
        world.clients.work.forgotten.append((node.name, 0.0, world.time.now))
        node.want_up()

    async def _reboot_without(self, missing: Node) -> None:
        """Cut the power of all nodes and restart all but `missing`. They must elect a leader without it."""
        world = self._world
        rebooted = [node for node in world.nodes if node is not missing]
        for node in world.nodes:
            node.crash(True)
        for node in rebooted:
            node.want_up()

        def has_leader() -> bool:
            return any(node.is_member and node.server and node.server.state.driver.is_leader for node in rebooted)

        if not await self._comes_true(has_leader, SERVED_AFTER_REBOOT_S):
            world.watch.tell(f"two nodes of three have no leader {SERVED_AFTER_REBOOT_S:g} s after a power cut")
        missing.want_up()


async def _delete_first_document(database: Database) -> None:
    await database.delete(FIRST_DOCUMENT)
