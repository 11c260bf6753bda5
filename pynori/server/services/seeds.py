"""Lets a new node find its cluster through *seed nodes*, whose addresses are in its settings.

A node without data is *seeking*. It asks its seeds, and then their seeds, until it finds a member of a cluster. It then
asks that cluster's leader to add it.

If no seed has a cluster yet, exactly one node must found it. Every node reveals its own seeds, so all of them see the
same graph of who names whom. A node founds the cluster only if every node that it reaches in that graph has responded,
all of them reach it in turn, and its id is the lowest. A seed that is down may belong to the real cluster, so the
others wait for it. A node whose address another cluster claims founds none (`cluster/recovery/claims.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.model import keyvalue, topology
from pynori.cluster.recovery.claims import Claim
from pynori.cluster.state import ClusterState
from pynori.cluster.state.nodes import SEED_OPERATION, Nodes
from pynori.cluster.state.questions import ask_node, serve_question
from pynori.errors import OperationFailed, PynoriError, Unavailable
from pynori.runtime.net.address import with_scheme
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.base.service import Service


class _SeedResponse(msgspec.Struct):
    """What a node tells a seeking node about itself."""

    id: str  # of the server
    seeds: list[str] = []
    is_seeking: bool = False
    leader: str = ""  # the URL of the node that adds others; "": none is known now
    error: str = ""  # why the caller was not added
    obstacle: str = ""  # why this node cannot join the caller's cluster
    shards_in_doubt: list[int] = []  # its replicas of these may be old or lost


class Seeds(Service):
    """Joins this node to the cluster of its seeds, and responds to nodes that name this one."""

    def __init__(
        self,
        state: ClusterState,
        nodes: Nodes,
        claim: Claim,
        seeds: tuple[str, ...],
        shards_in_doubt: Callable[[], list[int]],
    ) -> None:
        """`shards_in_doubt` returns the key-value shards whose replicas on this node may be old or lost."""
        self._shards_in_doubt = shards_in_doubt
        self._state = state
        self._nodes = nodes
        self._claim = claim
        self._seeds = seeds
        self._is_seeking = bool(seeds) and not self._has_cluster()
        self.is_settled = not self._is_seeking  # it is in the cluster in which it stays
        self._obstacle = ""  # Why this node cannot join. It is set only after SEED_PATIENCE_MS.
        self._adding = asyncio.Lock()  # two at once would get the same tag
        self._tasks = Tasks()
        state.records.register_creation_check(self._refuse_own_cluster)

    def _has_cluster(self) -> bool:
        tables = self._state.tables
        has_data = bool(tables["records"]) or keyvalue.LAYOUT in tables["cluster"]
        return has_data or len(topology.nodes(self._state.topology)) > 1

    def _refuse_own_cluster(self) -> None:
        """Raise Unavailable while this node seeks. A database would make it a cluster of its own."""
        if self._is_seeking and not self._has_cluster():
            raise Unavailable(f"{self._describe_search()}. Start all seed nodes, or correct Cluster.SeedNodes.")

    def _describe_search(self) -> str:
        return f"this node has not joined the cluster of its seed nodes: {self._obstacle or 'it has just started'}"

    def is_ready(self) -> bool:
        return self.is_settled

    def problems(self) -> list[Problem]:
        if self.is_settled:
            return []
        text = self._describe_search()
        return [Problem("seeds", text, "Start all seed nodes, or correct Cluster.SeedNodes." if self._obstacle else "")]

    async def stop(self) -> None:
        await self._tasks.cancel()

    # ------------------------------------------------------------ this node seeks

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        patient_until = loop.time() + limits.SEED_PATIENCE_MS / 1_000
        while self._is_seeking and not self._has_cluster():
            try:
                if self._state.url:
                    await self._seek()
            except PynoriError as error:
                if loop.time() > patient_until and error.message != self._obstacle:
                    self._obstacle = error.message
                    log.warn("cluster", f"this node cannot join the cluster of its seed nodes yet: {error.message}")
            if self._is_seeking and not self._has_cluster():
                await asyncio.sleep(limits.SEED_RETRY_MS / 1_000)
        self._is_seeking = False
        self.is_settled = True

    async def _seek(self) -> None:
        """Make one attempt to join or found a cluster. Raises a PynoriError that says what prevents it."""
        responses: dict[str, _SeedResponse | PynoriError] = {}
        unasked = list(self._seeds)
        while unasked and len(responses) < 4 * limits.CLUSTER_NODES_MAX:
            responses |= zip(unasked, await asyncio.gather(*map(self._ask_seed, unasked)), strict=True)
            responding = [
                seed_response for seed_response in responses.values() if isinstance(seed_response, _SeedResponse)
            ]
            if members := [seed_response for seed_response in responding if not seed_response.is_seeking]:
                await self._join(max(seed_response.leader for seed_response in members))
                return
            unasked = sorted({seed for seed_response in responding for seed in seed_response.seeds} - responses.keys())
        ids = {}
        for address, response in responses.items():
            if isinstance(response, PynoriError):
                raise OperationFailed(f"seed node {address} does not respond: {response.message}")
            ids[address] = response.id
        seed_graph = {
            seed_response.id: {ids.get(seed, "") for seed in seed_response.seeds} for seed_response in responding
        }
        self._claim.refuse_other_nodes()
        if not is_founder(self._state.server_id, seed_graph):
            raise OperationFailed("another seed node is to found the cluster, and has not done so")
        await self._found_cluster(len(seed_graph))

    async def _ask_seed(self, address: str) -> _SeedResponse | PynoriError:
        try:
            return await self._ask(with_scheme(address), {})
        except PynoriError as error:
            return error

    async def _ask(self, url: str, hello: dict[str, Any]) -> _SeedResponse:
        try:
            return msgspec.convert(await ask_node(url, SEED_OPERATION, hello, self._state.tls), _SeedResponse)
        except msgspec.ValidationError as error:
            raise OperationFailed(f"the response is not that of a node: {error}") from None

    async def _join(self, leader: str) -> None:
        if not leader:
            raise OperationFailed("the cluster has no leader")
        if error := (await self._ask(leader, {"url": self._state.url})).error:
            raise OperationFailed(error)

    async def _found_cluster(self, count: int) -> None:
        """Found the cluster, and wait for a while until it has `count` nodes.

        The first shards of the key-value service should be placed on all nodes that have started together.
        """
        await self._state.found()
        self._is_seeking = False
        log.info("cluster", "no seed node has a cluster, so this node founds one")
        for _ in range(limits.SEED_PATIENCE_MS // limits.MEMBERSHIP_POLL_MS):
            if len(topology.nodes(self._state.topology)) >= count:
                return
            await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)

    # ------------------------------------------------------------ another node seeks

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node asks for this one's state or, if it gives its `url`, to be added."""
        return serve_question(
            partial(self._respond, hello.get("url"), hello.get("topology")), self._tasks, "response to a new node"
        )

    async def _respond(self, url: object, topology_id: object) -> dict[str, Any]:
        state = self._state
        is_alone = len(topology.nodes(state.topology)) == 1 and state.driver.is_alone
        leader = state.url if is_alone or state.driver.is_leader else state.driver.transport.url(state.driver.leader_id)
        is_seeking = self._is_seeking and not self._has_cluster()
        response = _SeedResponse(state.server_id, list(self._seeds), is_seeking, leader or "")
        if isinstance(topology_id, str):
            response.obstacle = self._nodes.obstacle_to_joining(topology_id)
        else:
            response.obstacle = state.obstacle_to_joining()
        response.shards_in_doubt = self._shards_in_doubt()
        if state.was_removed or state.has_left:  # its cluster is elsewhere
            response.leader = ""
        if isinstance(url, str):
            try:
                await self._add(url, is_leader=response.leader == state.url and not is_seeking)
            except PynoriError as error:
                response.error = error.message
        return dict(msgspec.to_builtins(response))

    async def _add(self, url: str, is_leader: bool) -> None:
        if not is_leader:
            raise OperationFailed("the cluster's leader has changed")
        async with self._adding:
            voters = topology.urls(self._state.topology, topology.MEMBER, topology.PROMOTABLE)
            await self._nodes.add(url, is_watcher=len(voters) >= limits.SEED_VOTERS_MAX)


def is_founder(own: str, named: dict[str, set[str]]) -> bool:
    """Return whether the node `own` is the one that must found the cluster.

    `named` maps the id of each node that this one reaches through its seeds to the ids of that node's seeds.
    """
    reaching = {own}  # the nodes that reach this one through their seeds
    while newly_reaching := {node for node, seeds in named.items() if seeds & reaching} - reaching:
        reaching |= newly_reaching
    return reaching == named.keys() and own == min(named)
