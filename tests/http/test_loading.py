"""Databases unload when nobody uses them and load at the next request, and no client can tell."""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from websockets.asyncio.client import connect

from pynori.server.databases.loading import UnloadRules
from tests.http.conftest import Api

OnDisk = Callable[[Callable[[Api], Awaitable[None]]], None]
DB = "/databases/db"
USER = {"Name": "Ada", "@metadata": {"@collection": "Users"}}
QUERY = {"Query": "from Users where Name = 'Ada'", "WaitForNonStaleResults": True}


@pytest.fixture
def on_disk(run: Callable[..., None], open_api: Callable[..., Any], tmp_path: Path) -> OnDisk:
    """Runs steps against a server that takes every database for idle."""

    async def main(steps: Callable[[Api], Awaitable[None]]) -> None:
        async with open_api(data_dir=tmp_path) as api:
            api.server.databases.loading.rules = UnloadRules(0, 1)
            await api.json("PUT", f"{DB}/docs?id=users/1", USER, 201)
            await unload(api)
            await steps(api)

    return lambda steps: run(main(steps))


async def stays(api: Api) -> bool:
    await api.server.databases.loading.look()
    return "db" not in api.server.databases.unloaded


async def unload(api: Api) -> None:
    while await stays(api) or api.server.databases.has_turn("db"):
        await asyncio.sleep(0.01)


def test_a_request_finds_what_was_there(on_disk: OnDisk) -> None:
    """Documents, indexes, results and ids of operations outlive an unload; lists and health load nothing."""

    async def steps(api: Api) -> None:
        await api.json("POST", f"{DB}/bulk_insert?id=7", [{"Type": "PUT", "Id": "users/2", "Document": USER}], 201)
        await api.json("POST", f"{DB}/queries", QUERY)
        await unload(api)
        (listed,) = (await api.json("GET", "/databases"))["Databases"]
        assert (listed["State"], listed["DocumentsCount"]) == ("idle", 2)
        await api.call("GET", "/health")
        assert b"pynori_databases_unloaded 1.0" in (await api.call("GET", "/metrics")).body
        assert (await api.json("GET", "/databases/DB/operations/state?id=7"))["Status"] == "Completed"
        assert (await api.json("GET", f"{DB}/operations/next-operation-id"))["Id"] == 8
        assert (await api.json("POST", f"{DB}/queries", QUERY))["TotalResults"] == 2

    on_disk(steps)


def test_what_keeps_a_database_loaded(on_disk: OnDisk) -> None:
    """A listener, paused indexing, an operation, and a stream that its client reads slowly; each until it ends."""

    async def steps(api: Api) -> None:
        async with connect(f"ws://127.0.0.1:{api.door.listener.address.port}{DB}/changes", proxy=None) as socket:
            await socket.recv()
            assert await stays(api)
        await unload(api)
        await api.json("POST", f"{DB}/admin/indexes/stop", status=204)
        assert await stays(api)
        operation = api.server.databases.find("db").operations.start(1, "DeleteByQuery", "")
        await api.json("POST", f"{DB}/admin/indexes/start", status=204)
        assert await stays(api)
        operation.complete({})
        for number in range(16):
            await api.json("PUT", f"{DB}/docs?id=large/{number}", {"Text": "x" * 2_000_000}, 201)
        await unload(api)
        reader, writer = await api.door.connect()
        writer.write(f"GET {DB}/streams/docs HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        head = await reader.readuntil(b"\r\n\r\n")
        assert await stays(api)
        (response,) = api.door.parse(head + await reader.read())
        assert len(json.loads(response.body)["Results"]) == 17
        writer.close()
        await unload(api)

    on_disk(steps)


@pytest.mark.parametrize(("method", "status"), [("GET", b"200"), ("PUT", b"201")])
def test_a_connection_that_repeats_itself(on_disk: OnDisk, method: str, status: bytes) -> None:
    """Its database is unloaded between two requests; it gets the loaded one."""

    async def steps(api: Api) -> None:
        reader, writer = await api.door.connect()
        rest = "\r\n" if method == "GET" else "Content-Length: 2\r\n\r\n{}"
        await api.json("PUT", f"{DB}/docs?id=a", {}, 201)
        for number in range(8):
            writer.write(f"{method} {DB}/docs?id=a HTTP/1.1\r\nHost: localhost\r\n{rest}".encode())
            assert (await reader.read(4_096)).split()[1] == status
            if number == 4:
                await unload(api)
        writer.close()

    on_disk(steps)


def test_administration_of_an_unloaded_database(on_disk: OnDisk, tmp_path: Path) -> None:
    """It is scrubbed, compacted, disabled, enabled, deleted and made anew like any other."""

    async def steps(api: Api) -> None:
        names = {"DatabaseNames": ["db"]}
        await api.server.scrubber.scrub_all()
        assert b'pynori_scrub_passes_total{database="db"} 1.0' in (await api.call("GET", "/metrics")).body
        await unload(api)
        id = (await api.json("POST", "/admin/compact", {"DatabaseName": "db"}))["OperationId"]
        while (status := (await api.json("GET", f"/operations/state?id={id}"))["Status"]) == "InProgress":
            await asyncio.sleep(0.01)
        assert status == "Completed"
        await unload(api)
        await api.json("POST", "/admin/databases/disable", names)
        assert "disabled" in (await api.json("GET", f"{DB}/stats", status=503))["Message"]
        await api.json("POST", "/admin/databases/enable", names)
        await api.json("GET", f"{DB}/docs?id=users/1")
        await unload(api)
        await api.json("DELETE", "/admin/databases", {**names, "HardDelete": True})
        assert not (tmp_path / "Databases" / "db").exists()
        await api.json("PUT", "/admin/databases?name=db", {}, 201)
        assert (await api.call("GET", f"{DB}/docs?id=users/1")).status == 404

    on_disk(steps)


def test_a_load_that_fails(on_disk: OnDisk, tmp_path: Path) -> None:
    """The request and `/health` say why; nothing is made in the place of the missing files."""

    async def steps(api: Api) -> None:
        (tmp_path / "Databases" / "db").rename(tmp_path / "elsewhere")
        assert "missing" in (await api.json("GET", f"{DB}/stats", status=503))["Message"]
        assert b"are missing" in (await api.call("GET", "/health")).body
        assert not (tmp_path / "Databases" / "db").exists()

    on_disk(steps)


def test_clients_beside_constant_unloading(on_disk: OnDisk) -> None:
    """Plain and cluster-wide writes to databases that push each other out are all answered, and all there."""
    names, dice = [f"db{number}" for number in range(6)], random.Random(1)
    plans = [dice.choices(names, k=10) for _ in range(5)]

    async def client(api: Api, number: int) -> None:
        for step, name in enumerate(plans[number]):
            put = {"Type": "PUT", "Id": f"users/{number}-{step}", "Document": USER}
            batch = {"Commands": [put], "TransactionMode": "SingleNode" if step % 3 else "ClusterWide"}
            await api.json("POST", f"/databases/{name}/bulk_docs", batch, 201)

    async def steps(api: Api) -> None:
        for name in names:
            await api.json("PUT", f"/admin/databases?name={name}", {}, 201)
        await asyncio.gather(*(client(api, number) for number in range(len(plans))))
        for name in names:
            counted = (await api.json("GET", f"/databases/{name}/stats"))["CountOfDocuments"]
            assert counted == sum(plan.count(name) for plan in plans)

    on_disk(steps)
