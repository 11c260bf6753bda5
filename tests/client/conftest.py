"""Three nodes behind relays, and the databases of tests/api."""

import asyncio
from collections.abc import Iterator

import pytest
import uvloop

from pynori.runtime.scheduling.loop_thread import LoopThread
from tests.api.conftest import db, late_first_sweep, memory, own_cache, requests_of, server, url  # noqa: F401
from tests.api.relay import Relay
from tests.cluster.cluster_of_nodes import Cluster, roles
from tests.waiting import until


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Relay]]:
    thread, relays = LoopThread("cluster", uvloop.new_event_loop()), [Relay() for _ in "ABC"]
    nodes = Cluster(tmp_path_factory.mktemp("cluster"), {"run_in_memory": True})

    async def start() -> None:
        for relay in relays:
            node = await nodes.add()
            await relay.start(node.port)
            node.server.announce(relay.url, "")
        for relay in relays[1:]:
            await nodes.nodes[0].server.nodes.add(relay.url)
        await until(lambda: all(len(roles(node, "Members")) == 3 for node in nodes.nodes), 60)

    async def stop() -> None:
        await nodes.close()
        for relay in relays:
            relay.server.close()
        rest = asyncio.all_tasks() - {asyncio.current_task()}
        await asyncio.gather(*(task for task in rest if task.cancel()), return_exceptions=True)

    thread.run(start())
    yield relays
    thread.run(stop())
    thread.close()


@pytest.fixture
def relays(cluster: list[Relay]) -> list[Relay]:
    for relay in cluster:
        relay.__init__()
    return cluster
