"""The service that runs the `Coordinator` of the key-value shards on every node, even one without an RpcAddress.

Any node may become the cluster's leader, and must then coordinate the shards. Until some node has registered for the
key-value service, this service only waits, and imports nothing else of this package.
"""

from __future__ import annotations

import asyncio
import contextlib

from pynori import limits
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import keyvalue
from pynori.cluster.state import ClusterState
from pynori.cluster.state.nodes import Nodes
from pynori.config import Settings
from pynori.errors import PynoriError
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service


class ShardSupervision(Service):
    def __init__(self, state: ClusterState, nodes: Nodes, settings: Settings, clock: Clock) -> None:
        self._state = state
        self._nodes = nodes
        self._settings = settings
        self._clock = clock
        self._is_needed = asyncio.Event()
        state.listen(self._changed)
        self._changed(set())

    def _changed(self, changed: Changed) -> None:
        if keyvalue.NODES in self._state.tables["cluster"]:
            self._is_needed.set()

    async def run(self) -> None:
        await self._is_needed.wait()
        from pynori.server.keyvalue.coordinator import Coordinator

        await asyncio.gather(Coordinator(self._state, self._nodes, self._settings, self._clock).run(), self._resign())

    async def _resign(self) -> None:
        """If this node was registered for the service but no longer runs it, tell the cluster so."""
        while (registration := self._former_registration()) and registration["address"]:
            fields = {
                "id": self._state.driver.node_id,
                "name": registration["name"],
                "address": "",
                "zone": registration["zone"],
            }
            with contextlib.suppress(PynoriError):
                await self._state.driver.propose("shards.register", fields)
            await asyncio.sleep(limits.SHARD_LOOK_MS / 1_000)

    def _former_registration(self) -> keyvalue.Value | None:
        """Return this node's registration, if it has one but was started without the key-value service."""
        if self._settings.rpc_addr is not None:
            return None
        return keyvalue.members(self._state.tables["cluster"]).get(self._state.driver.node_id)

    def problems(self) -> list[Problem]:
        if self._former_registration() is None:
            return []
        replica_count = keyvalue.held_by(self._state.tables["cluster"], self._state.driver.node_id)
        text = f"this node has replicas of {replica_count} shards, but does not run the key-value service"
        advice = "Start it with RpcAddress, or wait until other nodes have taken the shards."
        return [Problem("shards-stopped", text, advice)] if replica_count else []
