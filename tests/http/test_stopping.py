"""A planned stop responds to every write that it has begun, with a status after which no client sends it again."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.cluster import cluster_of_nodes
from tests.http.conftest import Answer, Api, opened_api, parse_answers
from tests.waiting import until

DB = "/databases/db"
SAVE = {"Commands": [{"Type": "PUT", "Id": "pays/", "Document": {"@metadata": {"@collection": "Pays"}}}]}


async def stopped_during(api: Api, call: asyncio.Future[Answer], has_begun: Callable[[], object]) -> Answer:
    await until(has_begun)
    await api.door.listener.drain(grace_seconds=0)
    api.door.listener.close()
    return await call


def test_a_save_that_waits_for_replicas_is_told_that_it_is_stored(tmp_path: Path) -> None:
    async def steps(cluster: cluster_of_nodes.Cluster) -> None:
        a, b = await cluster.of(2)
        api = Api(a.server, a.listener)
        await api.json("PUT", "/admin/databases?name=db&replicationFactor=2", {"DatabaseName": "db"}, 201)
        await cluster.stop(b)
        call = asyncio.ensure_future(api.call("POST", f"{DB}/bulk_docs?waitForReplicasTimeout=00:05:00", SAVE))
        response = await stopped_during(api, call, lambda: a.server.databases.find("db").database.last_etag)
        assert response.status == 500 and b"the save is stored" in response.body and b"replicas" in response.body

    cluster_of_nodes.run(tmp_path, steps, run_in_memory=True)


@pytest.mark.parametrize(("throws", "status"), [("true", 500), ("false", 201)])
def test_a_save_that_waits_for_indexes(throws: str, status: int, run: Callable[..., None]) -> None:
    async def main() -> None:
        async with opened_api() as api:
            index = {"Name": "Pays", "Maps": ["from p in docs.Pays select new { p.Sum }"]}
            await api.json("PUT", f"{DB}/admin/indexes", {"Indexes": [index]}, 201)
            await api.call("POST", f"{DB}/admin/indexes/stop")
            target = f"{DB}/bulk_docs?waitForIndexesTimeout=00:05:00&waitForIndexThrow={throws}"
            call = asyncio.ensure_future(api.call("POST", target, SAVE))
            response = await stopped_during(api, call, lambda: api.server.databases.find("db").database.last_etag)
            assert response.status == status and (status == 201 or b"the save is stored" in response.body)

    run(main())


@pytest.mark.parametrize(
    ("method", "target", "body"),
    [
        ("PATCH", "/docs?id=a", {"Patch": {"Script": "this.n++"}}),
        ("POST", "/bulk_docs", SAVE),
        ("POST", "/bulk_docs", {"Commands": [{**SAVE["Commands"][0], "Id": "a"}], "TransactionMode": "ClusterWide"}),
        ("POST", "/counters", {"Documents": []}),
    ],
)
def test_an_unfinished_write_is_told_that_its_outcome_is_unknown(
    method: str, target: str, body: object, run: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with opened_api() as api:
            opened, stuck = api.server.databases.find("db"), asyncio.get_running_loop().create_future()
            with monkeypatch.context() as patched:
                patched.setattr(opened.database, "submit", lambda _: stuck)
                patched.setattr(opened.database, "prepare", lambda _: stuck)
                patched.setattr(opened.transactions, "catch_up", lambda *_: stuck)
                call = asyncio.ensure_future(api.call(method, DB + target, body))
                connections = api.door.listener.connections
                response = await stopped_during(api, call, lambda: any(each.current for each in connections))
            assert (response.status, response.fields["pynori-error"]) == (500, "outcome_not_known")

    run(main())


def test_a_bulk_insert_is_canceled_and_keeps_what_it_has_committed(run: Callable[..., None]) -> None:
    async def main() -> None:
        async with opened_api() as api:
            reader, writer = await api.door.connect()
            head = f"POST {DB}/bulk_insert HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9999\r\n\r\n"
            writer.write(f"{head}[{json.dumps(SAVE['Commands'][0])},".encode())

            async def read() -> Answer:
                return parse_answers(await reader.read())[0]

            database = api.server.databases.find("db").database
            response = await stopped_during(api, asyncio.ensure_future(read()), lambda: database.last_etag)
            assert response.status == 500 and b"the node is stopping" in response.body
            writer.close()

    run(main())
