"""The work of the cluster's leader for the key-value service.

In each round, the coordinator

- records the state of each node, which goes from alive through suspect and failed to lost;
- computes a new *plan* of where each shard should be, if the set of eligible nodes has changed;
- *revives* the shards whose other replicas were removed by force, by founding them again on one node;
- gives shards that are not where the plan has them a *goal*, which is their set of voters after the next step; and
- removes a leaving node once it has no shards left.

Every decision goes into the cluster's state, so the next leader continues where this one has stopped. Moves begin at a
limited rate, first those of shards that have lost a replica. The shards' own leaders carry them out.
"""

from __future__ import annotations

import asyncio

from pynori import limits
from pynori.cluster.membership.swim_types import Liveness
from pynori.cluster.model import keyvalue
from pynori.cluster.model.keyvalue import ALIVE, FAILED, LOST, SUSPECT, Value, is_stranded
from pynori.cluster.state import ClusterState
from pynori.cluster.state.nodes import Nodes
from pynori.config import Settings
from pynori.errors import PynoriError
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock
from pynori.server.keyvalue.placement import next_goal, place
from pynori.server.keyvalue.table import ShardTable


class Coordinator:
    """Runs on every node, and acts while that leads the cluster."""

    def __init__(self, state: ClusterState, nodes: Nodes, settings: Settings, clock: Clock) -> None:
        self._state = state
        self._nodes = nodes
        self._settings = settings
        self._clock = clock
        self._table = ShardTable(state)
        self._failed_since_ms: dict[int, float] = {}  # as this node has seen it
        self._allowance = 0.0  # How many moves may begin now. It is refilled in each round.
        self._tasks = Tasks()
        self._removal: tuple[int, asyncio.Task[None]] | None = None  # the latest, with the raft id of its node

    async def run(self) -> None:
        try:
            await self._coordinate()
        finally:
            await self._tasks.cancel()

    async def _coordinate(self) -> None:
        while True:
            await asyncio.sleep(limits.SHARD_LOOK_MS / 1_000)
            now_ms = self._clock.monotonic_ms()
            nodes = self._table.nodes
            failed = (id for id, node in nodes.items() if node["state"] in (FAILED, LOST))
            self._failed_since_ms = {id: self._failed_since_ms.get(id, now_ms) for id in failed}
            if self._state.driver.is_leader and nodes:
                try:
                    await self._round(self._state.driver.term)
                except PynoriError as error:
                    log.info("shards", f"the cluster did not accept a decision about shards: {error.message}")

    async def _round(self, term: int) -> None:
        await self._record_node_states(term)
        if self._table.layout is not None:
            await self._update_plan(self._table.layout["factor"])
            await self._revive()
            if not self._state.decisions.are_suspended:
                await self._move(term)
        self._remove_drained()

    async def _record_node_states(self, term: int) -> None:
        nodes = self._table.nodes
        states = [(id, state) for id, node in nodes.items() if (state := self._state_of(id, node)) != node["state"]]
        if states:
            await self._state.driver.propose("shards.set_states", {"states": states, "term": term})
        for id, state in states:
            if state == LOST:
                log.warn("shards", f"node {self._table.label(id)} counts as lost: other nodes may take its shards")

    def _state_of(self, node_id: int, node: Value) -> str:
        """Return the next state of a node. A node that goes down passes through every state, one per round at most."""
        state = self._state
        recorded = str(node["state"])
        sight = state.gossip.sight(node_id)
        liveness = Liveness.ALIVE if sight is None else sight.state
        if not node["address"]:  # It no longer runs the service.
            liveness = Liveness.FAILED
        if liveness is Liveness.ALIVE:
            # Gossip alone is not enough, since a node that has just started takes all others to be alive.
            return ALIVE if sight is None or state.is_connected(node_id) else recorded
        if recorded == ALIVE:
            return SUSPECT
        if recorded == SUSPECT and liveness is Liveness.FAILED:
            return FAILED
        failed_ms = self._clock.monotonic_ms() - self._failed_since_ms.get(node_id, self._clock.monotonic_ms())
        is_late = failed_ms > self._settings.replace_after_seconds * 1_000
        return LOST if is_late and not state.decisions.are_suspended else recorded

    async def _update_plan(self, factor: int) -> None:
        """Propose a new placement of the shards, if the eligible nodes or their zones have changed."""
        table = self._table
        old_plan = table.plan
        zones = keyvalue.eligible(table.nodes, factor)
        if old_plan is None or not zones or zones == keyvalue.zones_of(old_plan):
            return
        replicas = [table.planned(shard) for shard in range(len(old_plan["shards"]))]
        placed = await asyncio.get_running_loop().run_in_executor(None, place, replicas, zones, factor)
        plan = keyvalue.plan_value(zones, placed)
        await self._state.driver.propose("shards.put_plan", {"plan": plan, "etag": old_plan["etag"]})
        log.info("shards", f"the shards are placed on {len(zones)} nodes; {len(table.misplaced())} have to move")

    async def _revive(self) -> None:
        """Have each shard that has lost its majority for good founded again on one node."""
        table = self._table
        if stranded := [shard for shard in table.misplaced() if is_stranded(table.started[shard], table.nodes)]:
            # With the time as the term, fencing tokens keep rising.
            fields = {"shards": stranded, "least_term": int(self._clock.now().timestamp())}
            await self._state.driver.propose("shards.revive", fields)
            text = f"the shards {stranded} have lost their majority, and each goes on from one node"
            log.warn("shards", f"{text}. That node logs those of which it has no replica, and which start empty.")

    async def _move(self, term: int) -> None:
        """Propose the next steps of as many misplaced shards as the rate limit allows."""
        moves_per_round = self._settings.rebalance_shards_per_second * limits.SHARD_LOOK_MS / 1_000
        self._allowance = min(self._allowance + moves_per_round, max(1.0, moves_per_round))
        if moves := choose_moves(self._table, int(self._allowance)):
            self._allowance = max(0.0, self._allowance - len(moves))
            await self._state.driver.propose("shards.move", {"moves": moves, "term": term})

    def _remove_drained(self) -> None:
        """Remove one node at a time beside the rounds, since the hand-over of its databases may take long."""
        table = self._table
        if self._removal is not None and not self._removal[1].done():
            id, removal = self._removal
            if id in table.nodes and not table.nodes[id]["leaving"]:
                removal.cancel()
            return
        for id, node in table.nodes.items():
            if node["leaving"] and not any(id in entry["holders"] for entry in table.started.values()):
                self._removal = (id, self._tasks.start(f"removal of node {node['tag']}", self._remove(node["tag"])))
                return

    async def _remove(self, tag: str) -> None:
        try:
            await self._nodes.remove(tag, drain=False)
        except PynoriError as error:
            log.info("shards", f"node {tag} has no shards left, but cannot be removed now: {error.message}")


def choose_moves(table: ShardTable, count: int) -> list[tuple[int, int, list[int]]]:
    """Return the goals to set, each as (shard, step, voters).

    A shard whose current goal waits for a node that is down gets a different goal. Besides those, at most `count`
    shards begin their next step.
    """
    misplaced = table.misplaced()
    holders = {node for shard in misplaced for node in table.started[shard]["holders"]}
    down = frozenset(filter(table.is_down, holders | table.nodes.keys()))
    redirected = []
    waiting = []
    running_count = 0  # the number of moves under way that can make progress
    for shard in misplaced:
        entry = table.started[shard]
        planned = table.planned(shard)
        replicas = entry["replicas"]
        goal = entry["goal"]
        if 2 * len(down.intersection(replicas)) >= len(replicas) and goal is None:
            continue  # it has no quorum for a change
        if goal is None:
            if goal := next_goal(replicas, planned, down):
                waiting.append((shard, entry["step"], goal))
        elif down.intersection(goal).difference(planned):
            remaining = [node for node in replicas if node not in down or node in planned]
            new_goal = next_goal(replicas, planned, down) or remaining
            if new_goal and set(new_goal) != set(goal):
                redirected.append((shard, entry["step"], new_goal))
        else:
            waits_for_new_replica = bool(down.intersection(goal).difference(replicas))
            has_quorum = 2 * len(down & set(goal)) < len(goal)
            if has_quorum and not waits_for_new_replica:
                running_count += 1
    # The shards with a replica that is down come first.
    waiting.sort(key=lambda move: down.isdisjoint(table.started[move[0]]["replicas"]))
    return redirected + waiting[: max(0, min(count, limits.SHARD_MOVES_RUNNING_MAX - running_count))]
