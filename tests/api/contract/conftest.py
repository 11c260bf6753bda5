"""The contract of `pynori.open`: each test runs on memory, a folder, a joined one, a server, a cluster and shards."""

import asyncio
import itertools
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import uvloop
from pynori_core.tools import check

import pynori
from pynori.client.http import HttpClient
from pynori.runtime.scheduling.loop_thread import LoopThread
from tests.cluster.cluster_of_nodes import Cluster, roles
from tests.waiting import until

NAMES = (f"contract{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """The addresses of three nodes."""
    thread = LoopThread("cluster", uvloop.new_event_loop())
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), {"run_in_memory": True, "consistency": "Strong"})

    async def start() -> list[str]:
        urls = [f"http://127.0.0.1:{(await cluster.add()).port}" for _ in "ABC"]
        for url in urls[1:]:
            await cluster.nodes[0].server.nodes.add(url)
        await until(lambda: all(len(roles(node, "Members")) == 3 for node in cluster.nodes))
        return urls

    async def stop() -> None:
        await cluster.close()
        rest = asyncio.all_tasks() - {asyncio.current_task()}
        await asyncio.gather(*(task for task in rest if task.cancel()), return_exceptions=True)

    yield thread.run(start())
    thread.run(stop())
    thread.close()


@pytest.fixture(params=["memory", "folder", "joined", "server", "cluster", "sharded"])
def connect(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[], pynori.Database]]:
    """Opens one database again and again, as several programs would."""
    place = request.param
    with ExitStack() as opened:
        if place == "memory":
            memory = opened.enter_context(pynori.open("mem://"))
            yield lambda: memory
            return
        address = str(tmp_path / "db")
        if place == "joined":
            opened.enter_context(pynori.open(address))
        elif place == "server":
            address = request.getfixturevalue("url")
        elif place == "cluster":
            address = f"{request.getfixturevalue('nodes')[0]}/{next(NAMES)}"
        elif place == "multi-master":
            address = create_multi_master(request.getfixturevalue("nodes")[0], next(NAMES))
        elif place in ("sharded", "strong shards"):
            copy_count = 1 if place == "sharded" else 3
            address = create_sharded(request.getfixturevalue("nodes")[0], next(NAMES), copy_count)
        yield lambda: opened.enter_context(pynori.open(address))
        if place in ("cluster", "multi-master", "sharded", "strong shards"):
            delete(request.getfixturevalue("nodes")[0], address.rpartition("/")[2], opened)
    if place in ("folder", "joined"):
        assert check(tmp_path / "db") == []


def create_sharded(url: str, name: str, copy_count: int = 1) -> str:
    record = {"DatabaseName": name, "Sharding": {"Shards": {"0": {}, "1": {}, "2": {}}}}
    with HttpClient(url) as client:
        client.call("PUT", f"/admin/databases?replicationFactor={copy_count}", record)
    return f"{url}/{name}"


def create_multi_master(url: str, name: str) -> str:
    with HttpClient(url) as client:
        client.call("PUT", f"/admin/databases?name={name}", {"Settings": {"Replication.Consistency": "Eventual"}})
    return f"{url}/{name}"


def delete(url: str, name: str, opened: ExitStack) -> None:
    opened.close()
    with HttpClient(url) as client:
        client.call("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})


@pytest.fixture
def db(connect: Callable[[], pynori.Database]) -> pynori.Database:
    return connect()
