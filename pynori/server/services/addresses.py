"""Keeps track of which node is at which address.

This service has two jobs. The first is to keep a server that was started on a *copy* of a node's data directory from
taking that node's place. A starting server asks at its own recorded address, and asks its peers, whether the node is
already running, and refuses to start if it is.

The second is to find nodes that have *moved* to a new address. While a node is unreachable, this one looks for it at
the seed addresses, and nodes tell each other the new addresses that they know of.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import Any

from pynori import limits
from pynori.cluster.model import topology
from pynori.cluster.recovery.folder_marks import Origin
from pynori.cluster.state import ClusterState
from pynori.cluster.state.identity import identify
from pynori.cluster.state.questions import ask_while_connected, serve_question
from pynori.errors import CannotStart, InvalidArgument, NodesNotReachable, PynoriError
from pynori.runtime.net.address import with_scheme
from pynori.runtime.net.channel import Channel
from pynori.runtime.net.sockets import only_nodes
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service

COPY_REPORTED_MS = 300_000  # after the last sign of a copy
PEERS_ASKED_MS = 1_000  # at a start, for the address from which this node is connected already
DETACH = "To use a copy as a test system, stop it and run: pynori cluster detach DIRECTORY"
_SECOND_SERVER = "a server was started on a copy of this node's data directory, or on its original, and was refused"


class Addresses(Service):
    """The addresses of one node's peers. Belongs to one event loop."""

    def __init__(self, state: ClusterState, seeds: tuple[str, ...], clock: Clock) -> None:
        self._state = state
        self._seeds = seeds
        self._clock = clock
        self._copy_started_ms: float | None = None  # when a copy of this node last tried to start
        self._tasks = Tasks()  # responses, and searches for nodes at the addresses that another node has told

    # ------------------------------------------------------------ copies

    async def refuse_to_be_a_copy(self, own_url: str) -> None:
        """Raise CannotStart if this node runs elsewhere already. Call it before listening."""
        state = self._state
        nodes = topology.nodes(state.topology)
        if len(nodes) < 2 or (tag := topology.tag_of(state.topology, state.driver.node_id)) == "":
            return
        url = nodes[tag]["url"]
        own_url = own_url.rstrip("/")
        # The lock of the data directory has shown that no other process uses these very files.
        is_in_place = state.recovery.origin is Origin.SAME and url == own_url
        if not is_in_place and await self._has_this_node(url):
            raise CannotStart(
                f"the data directory is a copy of that of node {tag}, which is running at {url}. {DETACH}"
            )

        for elsewhere in sorted(await self._addresses_known_to_peers() - {url, own_url}):
            if await self._has_this_node(elsewhere):
                raise CannotStart(
                    f"node {tag} is running at {elsewhere}, on a copy of this data directory or on its original. "
                    f"If this server is the real node {tag}, stop that one and start this one again. {DETACH}"
                )

    async def _addresses_known_to_peers(self) -> set[str]:
        """Return the addresses from which this node is connected to others: a copy may have taken its place."""
        state = self._state
        addresses: set[str] = set()
        hello: dict[str, object] = {"topology": state.topology_id, "starts_as": state.driver.node_id}

        async def ask(url: str) -> None:
            identity = await identify(url, state.tls, hello)
            if identity is not None and identity.asker_at:
                addresses.add(identity.asker_at)

        peers = [node["url"] for node in topology.nodes(state.topology).values() if node["id"] != state.driver.node_id]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PEERS_ASKED_MS / 1_000):
                await asyncio.gather(*map(ask, peers))
        return addresses

    async def _has_this_node(self, url: str) -> bool:
        """Return whether the server at `url` runs as this very node."""
        state = self._state
        ask = partial(identify, url, state.tls, {"starts_as": state.driver.node_id})
        slow_from_ms = self._clock.monotonic_ms() + limits.NODE_QUESTION_MS / 2
        # A refusal comes at once. Silence may be a stall of either process, and is no proof that the original is gone.
        identity = await ask_while_connected(ask, lambda: self._clock.monotonic_ms() < slow_from_ms)
        return identity is not None and identity.id == state.driver.node_id

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which somebody asks who this node is."""
        if hello.get("starts_as") == self._state.driver.node_id:
            self._copy_started_ms = self._clock.monotonic_ms()
            log.warn("cluster", _SECOND_SERVER)
        self._hear_of_moves(hello)

        async def respond() -> dict[str, Any]:
            state = self._state
            asker = hello.get("starts_as")
            standing = {"can_vote": state.can_vote, "applied": state.raft_index, "has_run_on": state.has_run_on}
            response = state.driver.transport.hello() | standing
            if isinstance(asker, int) and hello.get("topology") == state.topology_id:
                response["asker_at"] = state.driver.transport.calls_from(asker)
            return response

        return serve_question(respond, self._tasks, "identity for another node")

    def problems(self) -> list[Problem]:
        state = self._state
        problems = []
        if self._copy_started_ms is not None and self._clock.monotonic_ms() - self._copy_started_ms < COPY_REPORTED_MS:
            advice = f"If this server is the copy, stop it and start the original. {DETACH}"
            problems.append(Problem(f"clone/{state.node_tag}", _SECOND_SERVER, advice))
        for node_id, url in state.driver.transport.copies().items():
            tag = topology.tag_of(state.topology, node_id)
            problems.append(Problem(f"clone/{tag}", f"a copy of node {tag} runs at {url}, and is refused", DETACH))
        for tag in state.rivals():
            text = f"node {tag} was re-formed as a cluster of its own, although this cluster has a majority"
            advice = f"Stop node {tag}, export what was written to it, and replace it: pynori cluster replace"
            problems.append(Problem(f"split-cluster/{tag}", text, advice))
        return problems

    # ------------------------------------------------------------ nodes that have moved

    async def run(self) -> None:
        await asyncio.gather(self._search_seeds(), self._spread_moves())

    async def stop(self) -> None:
        await self._tasks.cancel()

    async def _search_seeds(self) -> None:
        """While a node cannot be reached, look for it at the addresses of the seed nodes."""
        while self._seeds:
            await asyncio.sleep(limits.PEER_RETRY_MS_MAX / 1_000)
            if self._state.url and self._state.away():
                await asyncio.gather(*map(self._try_address, self._seeds))

    async def _spread_moves(self) -> None:
        """Tell the others of new addresses until the topology has them.

        A node enters its address through the leader. If both have moved, only a third node can bring them together.
        """
        changed = asyncio.Event()
        self._state.listen_to_nodes(changed.set)
        while True:
            changed.clear()
            if self._state.driver.transport.moved():
                await asyncio.sleep(limits.PEER_RETRY_MS_MAX / 1_000)
                await self._tell_moves()
            else:
                await changed.wait()

    async def _tell_moves(self) -> None:
        """Send the new addresses of the nodes that this one reaches to all nodes that it reaches."""
        state = self._state
        transport = state.driver.transport
        reached = {node_id: transport.url(node_id) for node_id, is_open in transport.connected().items() if is_open}
        moved = {
            topology.tag_of(state.topology, node_id): url
            for node_id, url in transport.moved().items()
            if node_id in reached
        }
        if moved:
            hello: dict[str, object] = {"topology": state.topology_id, "moved": moved}
            await asyncio.gather(*(identify(url, only_nodes(state.tls), hello) for url in reached.values() if url))

    def _hear_of_moves(self, hello: dict[str, Any]) -> None:
        """Try the new addresses that another node has sent for the nodes that this one cannot reach."""
        moved = hello.get("moved")
        if not isinstance(moved, dict) or hello.get("topology") != self._state.topology_id:
            return
        for tag in self._state.away():
            if isinstance(url := moved.get(tag), str):
                self._tasks.start(f"search for node {tag}", self._try_address(url))

    async def _try_address(self, address: str) -> None:
        with contextlib.suppress(PynoriError):
            await self.locate(with_scheme(address))

    async def locate(self, url: str) -> str:
        """Identify the node at `url`, and return its tag. If it is unreachable otherwise, use this address from now on.

        Raises NodesNotReachable if nothing responds there, and InvalidArgument if it is not a node of this cluster.
        """
        state = self._state
        identity = await identify(url.rstrip("/"), state.tls)
        if identity is None:
            raise NodesNotReachable(f"no node responds at {url}")
        tag = topology.tag_of(state.topology, identity.id) if identity.topology == state.topology_id else ""
        if not tag:
            raise InvalidArgument(f"the node at {url} does not belong to this cluster")
        if tag in state.away() and identity.url:
            state.driver.transport.meet(identity.id, identity.url)
        return tag
