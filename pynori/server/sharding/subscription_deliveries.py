"""Ensures that only one subscription worker at a time has a document, even when its shard is replaced or moves.

An instance knows only the batches that it has handed out itself. An *outdated* instance, which no longer serves the
subscription, may be gone before its last batch is acknowledged. Its successor could then give the same documents to
another worker.

To prevent that, the node to which a worker is connected records the batch that the worker is processing, as a
*delivery*. A worker that has joined new instances asks all nodes to wait for the deliveries from outdated instances,
before it takes its next batch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

from pynori.cluster.model import topology
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError, SubscriptionInUse
from pynori.letters import to_lower
from pynori.runtime.net.calls import Items
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.sharding.shards import Instance, Network, together
from pynori.subscriptions.feed import Strategy, Worker

CALL: Final = "finish outdated batches"


class _Delivery(NamedTuple):
    worker: Worker
    origin: Instance
    ended: asyncio.Event


class Deliveries:
    """The batches that the workers on one node are processing. Belongs to its event loop."""

    def __init__(self, state: ClusterState, network: Network) -> None:
        self._state = state
        self._network = network
        self._running: dict[tuple[str, str], list[_Delivery]] = {}  # by database and subscription, in lower case

    @contextmanager
    def running(self, database: str, name: str, worker: Worker, origin: Instance) -> Iterator[None]:
        """Note that a worker has a batch of an instance."""
        key = (to_lower(database), to_lower(name))
        delivery = _Delivery(worker, origin, asyncio.Event())
        deliveries = self._running.setdefault(key, [])
        deliveries.append(delivery)
        try:
            yield
        finally:
            delivery.ended.set()
            deliveries.remove(delivery)
            if not deliveries:
                del self._running[key]

    def is_outdated(self, name: str, instance: Instance) -> bool:
        """Return whether an instance no longer serves a subscription."""
        records = self._state.records
        if not records.has(instance.name) or records.group_id(instance.name) != instance.group_id:
            return True
        store = ClusterSubscriptions(self._state, instance.name)
        entry = store.get(name)
        return entry is None or store.responsible(entry) != instance.node

    async def wait_for_outdated(self, database: str, name: str, newcomer: Worker | None) -> None:
        """Wait until no worker on a reachable node is processing a batch from an outdated instance.

        `newcomer` is a worker that has just connected, or None. As in an instance's `Feed`, it disconnects a worker
        with the same id, or all others if its strategy is to take over.
        """
        takes_over = newcomer is not None and newcomer.strategy is Strategy.TAKE_OVER
        arguments = (name, self._state.raft_index, None if newcomer is None else newcomer.id, takes_over)

        async def ask(node: str) -> None:
            with suppress(PynoriError):  # its workers have lost their connections, or cannot acknowledge
                await self._network.send(Instance(node, database, ""), CALL, arguments)

        await together(ask(node) for node in topology.nodes(self._state.topology) if self._network.is_reachable(node))

    async def serve(
        self,
        database: str,
        group_id: str,
        input: Items | None,
        name: str,
        raft_index: int,
        newcomer_id: str | None,
        takes_over: bool,
    ) -> None:
        """Handle this node's share of `wait_for_outdated`.

        The node first catches up to `raft_index`, after which it hands out no more batches of the outdated instances.
        """
        await self._state.wait_for_index(raft_index)
        deliveries = self._running.get((to_lower(database), to_lower(name)), ())
        outdated = [delivery for delivery in deliveries if self.is_outdated(name, delivery.origin)]
        for worker, _, _ in outdated:
            if takes_over or worker.id == newcomer_id:
                worker.end(SubscriptionInUse("another worker has taken the subscription over"))
            else:
                worker.probe()
        for delivery in outdated:
            await delivery.ended.wait()
