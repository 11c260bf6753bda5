"""The WebSocket of changes, read by a real client: topics, order, bounds, and its end."""

from __future__ import annotations

import asyncio
import json
import math
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from pynori import limits
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.tombstones import ETAG_MAX
from pynori.server.parts.changes import feed

DB = "/databases/db"
USER = {"Name": "Ada", "@metadata": {"@collection": "Users"}}


class Client:
    """Hands out the objects of the server's messages one by one."""

    def __init__(self, socket: ClientConnection) -> None:
        self.socket = socket
        self.received: deque[Any] = deque()

    async def next(self) -> Any:
        while not self.received:
            self.received += json.loads(await self.socket.recv())
        return self.received.popleft()

    async def values(self, count: int, *names: str) -> list[tuple[Any, ...]]:
        values = [(await self.next())["Value"] for _ in range(count)]
        return [tuple(value[name] for name in names) for value in values]

    async def command(self, text: str) -> None:
        """Its confirmation must come next, which also proves that nothing else was on its way."""
        command, _, name = text.partition(" ")
        await self.socket.send(json.dumps({"CommandId": 7, "Command": command, "Param": name or None}))
        assert await self.next() == {"CommandId": 7, "Type": "Confirm"}


@asynccontextmanager
async def watching(api: Any, *topics: str, **options: Any) -> AsyncIterator[Client]:
    url = f"ws://127.0.0.1:{api.door.listener.address.port}{DB}/changes"
    async with connect(url, proxy=None, max_size=None, **options) as socket:
        client = Client(socket)
        assert await client.next() == {"TopologyChange": True, "AggressiveCachingChange": True}
        for topic in topics:
            await client.command(f"watch-{topic}")
        yield client


async def store(api: Any, ids: list[str]) -> None:
    commands = [{"Type": "PUT", "Id": id, "Document": USER} for id in ids]
    await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)


def test_documents_by_topic(run, open_api) -> None:
    """A client hears once of what its topics match in any letter case, and of nothing else."""

    async def main() -> None:
        async with open_api() as api, watching(api, "doc A/1", "prefix a/", "prefix b/", "collection USERS") as client:
            await api.json("PUT", f"{DB}/docs?id=other", {}, 201)
            put = await api.json("PUT", f"{DB}/docs?id=a/1", USER, 201)
            change = {"Type": "Put", "Id": "a/1", "CollectionName": "Users", "ChangeVector": put["ChangeVector"]}
            assert await client.next() == {"Type": "DocumentChange", "Value": change}
            await store(api, ["c"])
            await api.call("DELETE", f"{DB}/docs?id=c")
            assert await client.values(2, "Type", "Id") == [("Put", "c"), ("Delete", "c")]
            await client.command("unwatch-collection users")
            await client.command("unwatch-prefix A/")
            await store(api, ["a/2", "B/1", "a/1"])
            assert await client.values(2, "Id") == [("B/1",), ("a/1",)]

    run(main())


def test_many_documents_in_order(run, open_api) -> None:
    """A transaction of several steps comes whole, earlier ones do not, and a client that leaves holds nothing."""

    async def main() -> None:
        async with open_api() as api:
            await store(api, ["earlier"])
            ids = [f"users/{number}" for number in range(3 * limits.CHANGES_ITEMS_STEP)]
            tombstones = api.server.databases.find("db").database.tombstones
            async with watching(api, "docs") as client:
                await store(api, ids)
                assert await client.values(len(ids), "Id") == [(id,) for id in ids]
                assert tombstones.etag_max < ETAG_MAX
            while tombstones.etag_max < ETAG_MAX:
                await asyncio.sleep(0.01)

    run(main())


@pytest.mark.parametrize(("seconds_max", "expected"), [(math.inf, ["between", "after"]), (-1, ["after"])])
def test_a_write_that_overtakes_the_first_watch_is_reported(run, open_api, monkeypatch, seconds_max, expected) -> None:
    """It is reported once and only to that client, unless the watch comes late. Earlier writes are not."""
    monkeypatch.setattr(feed, "FIRST_WATCH_SECONDS_MAX", seconds_max)

    async def main() -> None:
        async with open_api() as api, watching(api, "docs") as other:
            await store(api, ["before"])
            async with watching(api) as client:
                await store(api, ["between"])
                assert await other.values(2, "Id") == [("before",), ("between",)]
                await client.socket.send(json.dumps({"CommandId": 1, "Command": "watch-docs"}))
                ids = []
                while (message := await client.next())["Type"] != "Confirm":
                    ids.append(message["Value"]["Id"])
                await client.command("watch-collection Users")
                await store(api, ["after"])
                assert [*ids, (await client.next())["Value"]["Id"]] == expected
                assert await other.values(1, "Id") == [("after",)]

    run(main())


def test_an_increment_that_overtakes_the_only_watch_is_reported(run, open_api, monkeypatch) -> None:
    """The order in which a program's requests arrive when it does not wait for its watch to be confirmed."""
    monkeypatch.setattr(feed, "FIRST_WATCH_SECONDS_MAX", math.inf)
    operation = {"DocumentId": "users/1", "Operations": [{"Type": "Increment", "CounterName": "likes", "Delta": 1}]}

    async def main() -> None:
        async with open_api() as api, watching(api) as client:
            await store(api, ["users/1"])
            await api.json("POST", f"{DB}/counters", {"Documents": [operation]})
            await client.socket.send(json.dumps({"Command": "watch-document-counters", "Param": "users/1"}))
            assert await client.values(1, "Type", "Name", "Value") == [("Put", "likes", 1)]

    run(main())


def test_replicated_documents_and_conflicts(run, open_api) -> None:
    """What another instance sends is reported too."""

    async def main() -> None:
        other = await Database.create(None, "other", DatabaseOptions(node_tag="B"))
        for id in ("new", "both"):
            await other.put(id, b"{}")
        sent = other.outgoing(0, "", 10, 10_000)
        await other.close()
        async with open_api() as api, watching(api, "docs") as client:
            await store(api, ["both"])
            await api.server.databases.find("db").database.apply(sent.frame, other.id, sent.last_etag, sent.vector)
            assert await client.values(3, "Type", "Id") == [("Put", "both"), ("Put", "new"), ("Conflict", "both")]

    run(main())


def test_the_life_of_an_index(run, open_api) -> None:
    """Each step is reported under its own type."""

    def definition(fields: str) -> Any:
        return {"Indexes": [{"Name": "Names", "Maps": [f"from u in docs.Users select new {{ {fields} }}"]}]}

    async def main() -> None:
        async with open_api() as api, watching(api, "index NAMES") as client:
            await store(api, ["users/1"])
            await api.json("PUT", f"{DB}/admin/indexes", definition("u.Name"), 201)
            assert await client.values(2, "Name", "Type") == [("Names", "IndexAdded"), ("Names", "BatchCompleted")]
            for method, path, body, expected in (
                ("PUT", "admin/indexes", definition("u.Name, u.Age"), "SideBySideReplace"),
                ("POST", "indexes/set-priority", {"IndexNames": ["Names"], "Priority": "Low"}, "PriorityChanged"),
                ("POST", "admin/indexes/stop?name=Names", None, "IndexPaused"),
                ("POST", "admin/indexes/disable?name=Names", None, "IndexDemotedToDisabled"),
                ("DELETE", "indexes?name=Names", None, "IndexRemoved"),
            ):
                await api.call(method, f"{DB}/{path}", body)
                while (found := await client.values(1, "Type")) == [("BatchCompleted",)]:
                    pass
                assert found == [(expected,)]

    run(main())


def test_a_first_batch_that_ends_before_its_index_is_noticed_is_reported(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api, watching(api, "index NAMES") as client:
            indexes = api.server.databases.find("db").indexes
            notice = indexes.watcher
            indexes.watcher = None
            await store(api, ["users/1"])
            definition = {"Name": "Names", "Maps": ["from u in docs.Users select new { u.Name }"]}
            await api.json("PUT", f"{DB}/admin/indexes", {"Indexes": [definition]}, 201)
            await api.json("POST", f"{DB}/queries", {"Query": "from index Names", "WaitForNonStaleResults": True})
            notice()
            assert await client.values(2, "Type") == [("IndexAdded",), ("BatchCompleted",)]

    run(main())


def test_operations_caches_and_topology(run, open_api) -> None:
    """An operation reports progress and end; a cache hears that something has changed; a new topology is announced."""

    async def main() -> None:
        async with open_api() as api, watching(api, "operation 5", "topology-change", "aggressive-caching") as client:
            await store(api, ["users/1", "users/2"])
            assert await client.next() == {"Type": "AggressiveCacheChange"}
            await client.command("unwatch-aggressive-caching")
            await api.json("DELETE", f"{DB}/queries?operationId=4", {"Query": "from Others"})
            await api.json("DELETE", f"{DB}/queries?operationId=5", {"Query": "from Users"})
            (begun,), (worked,), (ended,) = await client.values(3, "State")
            assert (begun["Progress"]["Processed"], worked["Progress"]["Processed"]) == (0, 2)
            assert ended == await api.json("GET", f"{DB}/operations/state?id=5")
            assert "BulkOperationResult" in ended["Result"]["$type"]
            await api.call("POST", "/admin/databases/reorder?name=db", {"MembersOrder": ["A"], "Fixed": True})
            assert await client.values(1, "Url", "Database") == [(api.server.url, "db")]

    run(main())


def test_wrong_commands(run, open_api, monkeypatch) -> None:
    """Each is answered with its cause, and the connection goes on; only an oversized one ends it."""
    monkeypatch.setattr(limits, "CHANGES_TOPICS_MAX", 1)

    async def main() -> None:
        async with open_api() as api, watching(api, "docs") as client:
            for message, words in (
                ("watch", "malformed"),
                ('{"Command":"see-docs"}', "'see-docs'"),
                (['{"Command":"watch', '-weather"}'], "got 'weather'"),
                ('{"Command":"watch-doc"}', "'Param'"),
                ('{"Command":"watch-indexes"}', "CHANGES_TOPICS_MAX"),
            ):
                await client.socket.send(message)
                assert words in (await client.next())["Exception"]
            await (await client.socket.ping())
            await client.socket.send(" " * (limits.CHANGES_COMMAND_SIZE_BYTES_MAX + 1))
            with pytest.raises(ConnectionClosed, match="too big"):
                await client.next()

    run(main())


def test_refused_connections(run, open_api, monkeypatch) -> None:
    """Plain requests, pages of other sites and clients beyond the limit get no socket."""
    monkeypatch.setattr(limits, "CHANGES_CONNECTIONS_MAX", 1)

    async def main() -> None:
        async with open_api() as api:
            assert "must be a WebSocket handshake" in (await api.json("GET", f"{DB}/changes", status=400))["Message"]
            with pytest.raises(InvalidStatus, match="403"):
                async with watching(api, origin="http://other.example"):
                    pass
            with pytest.raises(InvalidStatus, match="503"):
                async with watching(api), watching(api):
                    pass

    run(main())


def test_a_client_that_does_not_read(run, open_api, monkeypatch) -> None:
    """It is disconnected while writes go on."""
    monkeypatch.setattr(limits, "CHANGES_UNREAD_SIZE_BYTES_MAX", 1_000)

    async def main() -> None:
        async with open_api() as api, watching(api, "docs") as client:
            client.socket.transport.pause_reading()
            while api.server.databases.find("db").database.tombstones.etag_max < ETAG_MAX:
                await store(api, [f"{number:0500}" for number in range(1_000)])
            client.socket.transport.resume_reading()
            with pytest.raises(ConnectionClosed):
                while True:
                    await client.socket.recv()

    run(main())


def test_heartbeat_and_end(run, open_api, monkeypatch) -> None:
    """A silent connection gets empty messages, and closes with its database."""
    monkeypatch.setattr(limits, "CHANGES_HEARTBEAT_MS", 20)

    async def main() -> None:
        async with open_api() as api, watching(api, "docs", "indexes") as client:
            assert await client.socket.recv() == "[]"
            await api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
            with pytest.raises(ConnectionClosed, match="the database is closed"):
                await client.next()

    run(main())
