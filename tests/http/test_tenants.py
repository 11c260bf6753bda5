"""Limits for each database: who sets them, what they refuse, what goes on, and that the neighbour notices nothing."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from pynori.http.core.access import Caller, Permission
from tests.http.conftest import Answer, Api, parse_answers
from tests.http.test_replication import copy_of_db, done
from tests.waiting import until

DB = "/databases/db"
SETTINGS = "/admin/configuration/settings"
SOCKET = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + "A" * 22
QUERY = b'{"Query": "from @all_docs where id() = \'a\'"}'


class Client:
    """One connection that stays open."""

    async def open(self, api: Api) -> Client:
        self.reader, self.writer = await api.door.connect()
        return self

    async def ask(self, method: str = "GET", path: str = f"{DB}/docs?id=a", body: bytes = b"") -> Answer:
        self.writer.write(
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body
        )
        return await self.answer()

    async def answer(self) -> Answer:
        head = await self.reader.readuntil(b"\r\n\r\n")
        size = re.search(rb"Content-Length: (\d+)", head)
        return parse_answers(head + await self.reader.readexactly(int(size[1]) if size else 0))[0]

    async def begin_upload(self) -> int:
        """A PUT that lacks its two bytes; the status is 100 when it is under way."""
        fields = "Host: localhost\r\nContent-Length: 2\r\nExpect: 100-continue"
        self.writer.write(f"PUT {DB}/docs?id=b HTTP/1.1\r\n{fields}\r\n\r\n".encode())
        return (await self.answer()).status

    async def become(self, api: Api, caller: Caller) -> None:
        await self.ask(path="/health/quick")
        for each in api.door.listener.connections:
            if each.transport.get_extra_info("peername") == self.writer.get_extra_info("sockname"):
                each.caller = caller


async def limit(api: Api, name: str = "db", **limits: int) -> None:
    await done(api, "PUT", f"/databases/{name}{SETTINGS}", {f"Limits.{key}": value for key, value in limits.items()})
    await api.server.databases.find(name).limits.look()


async def fill(api: Api, count: int, size: int, name: str = "db") -> None:
    documents = ({"Text": f"{each:0{size}}", "@metadata": {"@collection": "Notes"}} for each in range(count))
    commands = [{"Type": "PUT", "Id": f"notes/{at}", "Document": each} for at, each in enumerate(documents)]
    await done(api, "POST", f"/databases/{name}/bulk_docs", {"Commands": commands})


async def until_status(api: Api, status: int, *request: Any) -> None:
    async def holds() -> bool:
        return (await api.call(*request)).status == status

    await until(holds)


def refuses(answer: Answer, status: int, limit: str) -> bool:
    return answer.status == status and f"Limits.{limit}".encode() in answer.body and b"ask an operator" in answer.body


def test_only_an_operator_changes_limits(run, open_api) -> None:
    """The database's administrator may repeat or omit them. Wrong names and values are refused."""

    async def main() -> None:
        async with open_api(limit_requests=7, limit_connections=9) as api:
            for wrong in ({"Limits.MaxSize": 9}, {"Limits.MaxSizeInMb": "1 GB"}, {"limits.maxconnections": -1}):
                assert "Limits.Max" in (await api.json("PUT", DB + SETTINGS, wrong, 400))["Message"]
            await limit(api, MaxSizeInMb=50, MaxConnections=0)
            admin = await Client().open(api)
            await admin.become(api, Caller(Permission.READ, {"db": Permission.DATABASE_ADMIN}))
            for settings, status in (
                ({"Limits.MaxSizeInMb": 51}, 403),
                ({" limits.MAXconcurrentrequests": 0}, 403),
                ({"Limits.MaxSizeInMb": 50}, 204),
                ({"Limits.MaxSizeInMb": None, "Indexing.MapBatchSize": 5}, 204),
            ):
                assert (await admin.ask("PUT", DB + SETTINGS, json.dumps(settings).encode())).status == status
            opened = api.server.databases.find("db")
            assert list(opened.limits.limits.values()) == [0, 7, 0, 0, 50, 0, 0]
            assert opened.record["Settings"]["Indexing.MapBatchSize"] == "5"
            admin.writer.close()

    run(main())


def test_connections(run, open_api) -> None:
    """WebSockets count, and so does a connection that was in use before the limit came. Strangers do not."""

    async def main() -> None:
        async with open_api() as api:
            await done(api, "PUT", "/admin/databases", {"DatabaseName": "other"})
            await done(api, "PUT", f"{DB}/docs?id=a", {})
            early, stranger, watcher, reader = clients = [await Client().open(api) for _ in range(4)]
            assert [(await early.ask()).status for _ in range(3)] == [200] * 3
            await limit(api, MaxConnections=2)
            await stranger.become(api, Caller(Permission.READ))
            assert (await stranger.ask()).status == 403
            watcher.writer.write(f"GET {DB}/changes HTTP/1.1\r\nHost: localhost\r\n{SOCKET}==\r\n\r\n".encode())
            assert (await watcher.answer()).status == 101
            assert [(await reader.ask()).status for _ in range(3)] == [200] * 3
            assert refuses(await early.ask(), 503, "MaxConnections (2)")
            assert await early.reader.read() == b""

            await limit(api, MaxConnections=2)  # an operator gets through
            assert "MaxConnections (2) has refused" in str((await api.json("GET", "/health"))["hints"])
            metrics = (await api.call("GET", "/metrics")).body.decode()
            for name, value in (("limit", 2), ("limit_used", 2), ("limit_refusals_total", 1)):
                assert f'pynori_{name}{{database="db",limit="Limits.MaxConnections"}} {value}' in metrics

            assert (await reader.ask(path="/databases/other/stats")).status == 200
            clients.append(await Client().open(api))
            assert (await clients[-1].ask()).status == 200
            assert (await reader.ask()).status == 503
            watcher.writer.close()
            await until_status(api, 200, "GET", f"{DB}/docs?id=a")
            for each in clients:
                each.writer.close()

    run(main())


@pytest.mark.parametrize("repeated", [(), ("PUT", f"{DB}/docs?id=a", b"{}"), ("POST", f"{DB}/queries", QUERY)])
def test_requests_under_way(run, open_api, repeated: tuple[Any, ...]) -> None:
    """Uploads hold their places until they end or break off. Repeated requests are refused like others."""

    async def main() -> None:
        async with open_api(limit_requests=2) as api:
            await done(api, "PUT", "/admin/databases", {"DatabaseName": "other"})
            await done(api, "PUT", f"{DB}/docs?id=a", {})
            first, second, third, quick = clients = [await Client().open(api) for _ in range(4)]
            assert await first.begin_upload() == 100
            assert max([(await quick.ask(*repeated)).status for _ in range(5)]) < 300
            assert [await second.begin_upload(), await third.begin_upload()] == [100, 503]
            refusal = await quick.ask(*repeated)
            assert refuses(refusal, 503, "MaxConcurrentRequests (2)") and refusal.fields["retry-after"] == "1"
            await done(api, "PUT", "/databases/other/docs?id=a", {})
            assert (await api.call("POST", f"{DB}/operations/kill?id=1")).status != 503
            first.writer.write(b"{}")
            assert (await first.answer()).status == 201
            await done(api, "GET", f"{DB}/docs?id=a")
            assert await first.begin_upload() == 100
            second.writer.close()
            await until_status(api, 200, "GET", f"{DB}/docs?id=a")
            for each in clients:
                each.writer.close()

    run(main())


def test_memory_of_queries(run, open_api) -> None:
    """A query that is too large by itself gets 400, one that is too large beside others 503. All give back."""

    async def main() -> None:
        async with open_api(limit_query_megabytes=4) as api:

            async def ask(clauses: str) -> Answer:
                query = {"Query": f"from Notes {clauses}", "QueryParameters": {"page": {"PageSize": 10}}}
                return await api.call("POST", f"{DB}/queries", query | {"WaitForNonStaleResults": True})

            await fill(api, 5_000, 200)
            memory = api.server.databases.find("db").database.query_memory
            assert refuses(await ask("select facet(Text)"), 400, "MaxQueryMemoryInMb (4)")
            assert (await ask("select facet(Text, $page)")).status == 200
            other = memory.open()
            other.hold(memory.size_bytes_max - 100_000)
            large = ("select distinct Text limit 0", "order by Text as alphaNumeric limit 4000, 2000")
            for clauses in large:
                assert refuses(await ask(clauses), 503, "MaxQueryMemoryInMb (4)")
            other.close()
            assert [(await ask(clauses)).status for clauses in large] == [200, 200]
            await fill(api, 80, 100_000)
            assert len(json.loads((await ask("select Missing limit 4920, 80")).body)["Results"]) == 80
            await fill(api, 1, 3_000_000)
            assert refuses(await ask("select Missing limit 4999, 1"), 400, "MaxQueryMemoryInMb (4)")
            assert not memory.accounts

    run(main())


def test_memory_of_scripts(run, open_api) -> None:
    """The limit holds for patches and queries, and ends with its setting, though children keep their programs."""

    async def main() -> None:
        async with open_api() as api:
            await fill(api, 1, 1)
            hungry = "new Uint8Array(20000000).length"
            patch = "PATCH", f"{DB}/docs?id=notes/0", {"Patch": {"Script": f"this.Size = {hungry}"}}
            query = "POST", f"{DB}/queries", {"Query": f"from Notes as n select {{ Size: {hungry} }}"}
            await limit(api, MaxScriptMemoryInMb=8)
            for request in (patch, query):
                assert b"Limits.MaxScriptMemoryInMb (8)" in (await api.call(*request)).body
            await limit(api)
            for request in (patch, query):
                assert b'"Size":20000000' in (await api.call(*request)).body

    run(main())


def test_size(run, open_api, tmp_path: Path) -> None:
    """A full database refuses all that grows, also after a restart. It reads, and deleting makes room."""

    async def main() -> None:
        async with open_api(data_dir=tmp_path, disk_free_refuse_percent=0) as api:
            index = {"Name": "Old", "Maps": ["from n in docs.Notes select new { n.Age }"]}
            await done(api, "PUT", f"{DB}/admin/indexes", {"Indexes": [index]})
            writer, put = await Client().open(api), ("PUT", f"{DB}/docs?id=a", b"{}")
            assert [(await writer.ask(*put)).status for _ in range(3)] == [201] * 3
            await fill(api, 4_000, 1_000)
            await limit(api, MaxSizeInMb=4)
            assert refuses(await writer.ask(*put), 507, "MaxSizeInMb (4)")
            writer.writer.close()
            for switch in ("disable", "enable"):
                await done(api, "POST", f"/admin/databases/{switch}", {"DatabaseNames": ["db"]})
            commands = [{"Type": "PUT", "Id": "b", "Document": {}}]
            for request in (
                put,
                ("POST", f"{DB}/bulk_docs", {"Commands": commands, "TransactionMode": "ClusterWide"}),
                ("POST", f"{DB}/bulk_insert", commands),
                ("PUT", f"{DB}/attachments?id=a&name=x", b"x"),
                ("PUT", f"{DB}/admin/indexes", {"Indexes": [index | {"Name": "New"}]}),
                ("PUT", f"{DB}/admin/indexes", {"Indexes": [index | {"Fields": {"Age": {"Storage": "Yes"}}}]}),
            ):
                assert refuses(await api.call(*request), 507, "MaxSizeInMb (4)"), request
            await done(api, "PUT", f"{DB}/admin/indexes", {"Indexes": [index]})
            await done(api, "GET", f"{DB}/docs?id=a")
            assert "MaxSizeInMb (4)" in str((await api.json("GET", "/health"))["problems"])
            deletion = {"Commands": [{"Type": "DELETE", "Id": "a"}], "TransactionMode": "ClusterWide"}
            await done(api, "POST", f"{DB}/bulk_docs", deletion)
            await done(api, "DELETE", f"{DB}/queries", {"Query": "from Notes"})
            await until_status(api, 201, *put)

    run(main())


def test_replication_from_outside_waits_for_room(run, open_api) -> None:
    """The sender shows the reason, and goes on when the limit is raised."""

    async def main() -> None:
        async with open_api() as api:
            await copy_of_db(api)
            await fill(api, 50, 100_000, "copy")
            await limit(api, "copy", MaxSizeInMb=4)
            await done(api, "PUT", f"{DB}/docs?id=a", {})

            async def is_refused() -> bool:
                return b"MaxSizeInMb (4)" in (await api.call("GET", f"{DB}/replication/active-connections")).body

            await until(is_refused)
            await api.json("GET", "/databases/copy/docs?id=a", status=404)
            await limit(api, "copy", MaxSizeInMb=100)
            await until_status(api, 200, "GET", "/databases/copy/docs?id=a")

    run(main())


def test_compare_exchange_values_count_for_the_size(run, open_api, monkeypatch) -> None:
    """Also when they are added up in several steps. Deleting one makes room."""
    monkeypatch.setattr("pynori.server.parts.tenants.size.LIMIT_VALUES_STEP", 2)

    async def main() -> None:
        async with open_api() as api:
            for key in "abc":
                last = await api.json("PUT", f"{DB}/cmpxchg?key={key}&index=0", {"Object": "x" * 1_500_000})
            await limit(api, MaxSizeInMb=4)
            put = ("PUT", f"{DB}/cmpxchg?key=d&index=0", {"Object": 1})
            await until_status(api, 507, *put)
            command = {"Type": "CompareExchangePUT", "Id": "e", "Index": 0, "Document": {"Object": 1}}
            batch = {"Commands": [command], "TransactionMode": "ClusterWide"}
            assert refuses(await api.call("POST", f"{DB}/bulk_docs", batch), 507, "MaxSizeInMb (4)")
            await done(api, "DELETE", f"{DB}/cmpxchg?key=c&index={last['Index']}")
            await until_status(api, 200, *put)

    run(main())
