"""Finds out which nodes respond and which can vote, before a change of the membership that needs their majority.

A node responds from memory, whatever its disk does. So it counts as a voter only if it knows of nothing that keeps it
from voting, and, for a real change, once it has stored an entry that was proposed for this purpose.
"""

from __future__ import annotations

import asyncio

from pynori.cluster.commands import removals
from pynori.cluster.model import topology
from pynori.cluster.state import ClusterState
from pynori.cluster.state.identity import Identity, identify
from pynori.cluster.state.questions import ask_while_connected
from pynori.runtime.net.sockets import only_nodes

STORE_WAIT_MS = 10_000  # for a node to store one entry; a disk that takes longer hangs
_POLL_MS = 50


class RollCall:
    """The responses of a cluster's nodes at one moment. Begin with `take`."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._identities: dict[str, Identity] = {}  # of the nodes that respond, by tag
        self._index = 0  # that a voter must have applied

    @classmethod
    async def take(cls, state: ClusterState) -> RollCall:
        """Ask all nodes at their addresses."""
        call = cls(state)
        await call._ask(list(topology.nodes(state.topology)))
        return call

    @property
    def silent(self) -> frozenset[str]:
        """The tags of the nodes that do not respond."""
        return frozenset(topology.nodes(self._state.topology).keys() - self._identities.keys())

    @property
    def live(self) -> list[str]:
        """The tags of the nodes that a majority can count on."""
        return [tag for tag, identity in self._identities.items() if identity.can_vote and not self._lags(identity)]

    def check_majority(self, leaving: str) -> None:
        """Raise OperationFailed unless the live members are a majority without the node `leaving`."""
        removals.check_majority(self._state.topology, leaving, self.live)

    async def prove_majority(self, leaving: str) -> None:
        """Check the majority with the members that store a new entry. Raises: OperationFailed, and as a proposal."""
        state, loop = self._state, asyncio.get_running_loop()
        if leaving not in topology.urls(state.topology, topology.MEMBER):
            return
        # This command changes nothing for a tag that no node has.
        self._index, _ = await state.driver.propose("cluster.node", {"tag": "", "node": {}})
        deadline = loop.time() + STORE_WAIT_MS / 1_000
        while (awaited := self._awaited(leaving)) and loop.time() < deadline:
            await asyncio.sleep(_POLL_MS / 1_000)
            await self._ask(awaited)
        self.check_majority(leaving)

    def _lags(self, identity: Identity) -> bool:
        return identity.applied is not None and identity.applied < self._index

    def _awaited(self, leaving: str) -> list[str]:
        staying = topology.urls(self._state.topology, topology.MEMBER).keys() - {leaving}
        lagging = (tag for tag, identity in self._identities.items() if identity.can_vote and self._lags(identity))
        return [tag for tag in lagging if tag in staying]

    async def _ask(self, tags: list[str]) -> None:
        for tag, identity in zip(tags, await asyncio.gather(*map(self._identify, tags)), strict=True):
            if identity is None:
                self._identities.pop(tag, None)
            else:
                self._identities[tag] = identity

    async def _identify(self, tag: str) -> Identity | None:
        state = self._state
        if (node := topology.nodes(state.topology).get(tag)) is None:
            return None
        if node["id"] == state.driver.node_id:
            return Identity(id=node["id"], can_vote=state.can_vote, applied=state.raft_index)
        identity = await ask_while_connected(
            lambda: identify(node["url"], only_nodes(state.tls)), lambda: tag in state.away()
        )
        return identity if identity is not None and identity.id == node["id"] else None


async def abstaining_nodes(state: ClusterState) -> list[str]:
    """Return the tags of the connected nodes, this one included, that say that they cannot vote."""
    unasked = {state.node_tag, *state.away()}
    urls = {tag: url for tag, url in topology.urls(state.topology).items() if tag not in unasked}
    identities = await asyncio.gather(*(identify(url, only_nodes(state.tls)) for url in urls.values()))
    others = [tag for tag, identity in zip(urls, identities, strict=True) if identity and not identity.can_vote]
    return others if state.can_vote else [state.node_tag, *others]
