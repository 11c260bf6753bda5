"""What a worker and an operator see of a server: the protocol, permissions, metrics and held tombstones."""

import asyncio
import json
import re
import socket
import ssl
from collections.abc import Callable
from contextlib import closing, suppress

import pytest

from pynori import limits
from pynori.errors import Corrupt, DiskFull, StorageFailed
from pynori.subscriptions.connection import _last_message
from tests.access.conftest import started
from tests.http.conftest import Api, opened_api, run  # noqa: F401
from tests.waiting import until

DB = "/databases/db"
HEADER = {"DatabaseName": "db", "Operation": "Subscription", "OperationVersion": 51_000}
USER = {"Name": "Zoë", "@metadata": {"@collection": "Users"}}


def text_of(*messages: dict) -> bytes:
    return "".join(map(json.dumps, messages)).encode()


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (text_of(HEADER | {"OperationVersion": 60_000}, HEADER, {"SubscriptionName": "no"}), [b"53000", b"NotFound"]),
        (text_of(HEADER | {"Operation": "Replication"}), [b"AuthorizationFailed"]),
        (text_of(HEADER | {"DatabaseName": "no"}, {"SubscriptionName": "s"}), [b"DatabaseDoesNotExistException"]),
        (text_of(HEADER, {"SubscriptionName": "s", "Strategy": "Other"}), [b"is invalid"]),
        (text_of(HEADER) + b"hello", [b"must be a JSON object"]),
        (b'{"a":"' + b"x" * 100_000, [b"SUBSCRIPTION_MESSAGE_SIZE_BYTES_MAX"]),
        (text_of(HEADER, {"SubscriptionName": "s"}, {"Type": "Other"}), [rb"Zo\u00", b"EndOfBatch"]),
    ],
    ids=range(7),
)
def test_a_session_that_goes_wrong_ends_with_its_reason(sent: bytes, expected: list[bytes], run: Callable) -> None:  # noqa: F811
    async def main() -> None:
        async with opened_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", USER, 201)
            await api.json("PUT", f"{DB}/subscriptions", {"Name": "s", "Query": "from Users"}, 201)
            received = await api.door.send(sent, end=False)
            assert all(each in received for each in expected) and received.isascii(), received
            assert (await api.json("GET", f"{DB}/subscriptions/state?name=s"))["LagDocuments"] == 1

    run(main())


def test_workers_use_the_address_that_the_client_used(run: Callable) -> None:  # noqa: F811
    async def main() -> None:
        async with opened_api() as api:
            for own, told in (("", "localhost:8080"), ("tcp://0.0.0.0:7", "localhost:7"), ("tcp://other:7", "other:7")):
                api.server.tcp_url = own
                assert (await api.json("GET", "/info/remote-task/tcp?tag=Subscription/db"))["Url"] == f"tcp://{told}"

    run(main())


async def acknowledge_one_batch(api: Api) -> None:
    reader, writer = await api.door.connect()
    writer.write(text_of(HEADER, {"SubscriptionName": "s"}))
    await reader.readuntil(b"EndOfBatch")
    writer.write(text_of({"Type": "Acknowledge"}))
    await reader.readuntil(b"Confirm")
    writer.close()


def test_a_heartbeat_follows_a_batch_before_the_regular_one(run: Callable, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    monkeypatch.setattr(limits, "SUBSCRIPTION_HEARTBEAT_MS", 3_600_000)

    async def main() -> None:
        async with opened_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", USER, 201)
            await api.json("PUT", f"{DB}/subscriptions", {"Name": "s", "Query": "from Users"}, 201)
            reader, writer = await api.door.connect()
            writer.write(text_of(HEADER, {"SubscriptionName": "s"}))
            await reader.readuntil(b"EndOfBatch")
            writer.write(text_of({"Type": "Acknowledge"}))
            await reader.readuntil(b'Confirm"}')
            assert await asyncio.wait_for(reader.readexactly(2), 60) == b"\r\n"
            writer.close()

    run(main())


def test_an_idle_worker_that_misses_the_end_of_its_connection_is_woken_by_a_reset(run: Callable) -> None:  # noqa: F811
    async def main() -> None:
        async with opened_api() as api:
            with socket.create_connection(("127.0.0.1", api.door.listener.address.port)) as worker:
                worker.sendall(text_of(HEADER, {"SubscriptionName": "missing"}))
                await until(lambda: worker.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
                assert b'"Status": "NotFound"' in worker.recv(4_096)

    run(main())


def test_tombstones_stay_until_they_are_acknowledged(run: Callable) -> None:  # noqa: F811
    async def main() -> None:
        async with opened_api() as api:
            opened = api.server.databases.find("db")
            await api.json(
                "PUT", f"{DB}/subscriptions", {"Name": "s", "Query": "from Users", "IncludeDeletions": True}, 201
            )
            await api.json("PUT", f"{DB}/docs?id=a", USER, 201)
            await api.json("DELETE", f"{DB}/docs?id=a", status=204)
            await api.json("PUT", f"{DB}/docs?id=b", {}, 201)

            async def holds(count: int) -> bool:
                await opened.subscriptions.advance_holds()
                line = b'pynori_subscription_held_tombstones{database="db",subscription="s"} %d' % count
                return line in (await api.call("GET", "/metrics")).body

            assert await holds(1) and await opened.database.tombstones.purge() == 0
            await acknowledge_one_batch(api)
            await until(lambda: holds(0))
            assert await opened.database.tombstones.purge() == 1

    run(main())


def test_try_tasks_and_a_deleted_database(run: Callable) -> None:  # noqa: F811
    async def main() -> None:
        async with opened_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", USER | {"Friend": "b"}, 201)
            await api.json("PUT", f"{DB}/docs?id=b", {}, 201)
            tried = await api.json("POST", f"{DB}/subscriptions/try", {"Query": "from Users include Friend"})
            assert [each["Name"] for each in tried["Results"]] == ["Zoë"] and list(tried["Includes"]) == ["b"]
            await api.json("PUT", f"{DB}/subscriptions", {"Name": "s", "Query": "from Others"}, 201)
            await api.json("PUT", f"{DB}/subscriptions", {"Name": "S", "Query": "from Users"}, 409)
            reader, writer = await api.door.connect()
            writer.write(text_of(HEADER, {"SubscriptionName": "s"}))
            await reader.readuntil(b"Accepted")
            assert (await api.json("GET", f"{DB}/tasks"))["OngoingTasks"][0]["TaskConnectionStatus"] == "Active"
            await api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
            assert b"DatabaseDoesNotExistException" in await asyncio.wait_for(reader.read(), 10)
            writer.close()
            assert not api.server.state.tables["subscriptions"]

    run(main())


def test_a_worker_needs_its_database_for_as_long_as_it_is_connected(certificates) -> None:
    with started(certificates) as node:
        node.create("db")
        node.root.call("PUT", f"{DB}/subscriptions", {"Name": "s", "Query": "from Notes"}, 201)

        def connected(client, last: bytes) -> ssl.SSLSocket:
            raw = socket.create_connection(("127.0.0.1", node.listener.address.port), 20)
            secured = certificates.context(client.credential).wrap_socket(raw, server_hostname="127.0.0.1")
            secured.sendall(text_of(HEADER, {"SubscriptionName": "s"}))
            received = b""
            while last not in received:
                received += (data := secured.recv(65_536))
                assert data, received
            return secured

        connected(node.user(other="Admin"), b"AuthorizationFailed").close()
        reader = node.user(db="Read")
        reader.call("DELETE", f"{DB}/subscriptions?taskName=s", status=403)
        node.root.call("POST", f"{DB}/subscriptions/update", {"Name": "s", "Consumers": [reader.thumbprint]}, 201)
        with closing(connected(reader, b"EndOfBatch")) as worker, suppress(ConnectionError, ssl.SSLError):
            node.edit(reader, other="Read")
            while worker.recv(100):
                pass


def test_a_full_disk_does_not_end_a_worker_for_good() -> None:
    statuses = [_last_message(kind("no space"), "A")["Status"] for kind in (DiskFull, StorageFailed, Corrupt)]
    assert statuses == ["Redirect", "Redirect", "None"]


def test_a_filter_that_throws_fails_only_its_own_document(run, monkeypatch) -> None:  # noqa: F811
    monkeypatch.setattr("pynori.limits.SUBSCRIPTION_READ_MS", 60_000)  # one batch, however slow the machine is
    query = "declare function f(u) { if (u.n === 2) throw 'two'; return u.n !== 3 } from Users as u where f(u)"

    async def main() -> None:
        async with opened_api() as api:
            for number in range(5):
                user = {"n": number, "@metadata": {"@collection": "Users"}}
                await api.json("PUT", f"{DB}/docs?id=u/{number}", user, 201)
            await api.json("PUT", f"{DB}/subscriptions", {"Name": "s", "Query": query}, 201)
            reader, writer = await api.door.connect()
            writer.write(text_of(HEADER, {"SubscriptionName": "s"}))
            items = (await reader.readuntil(b"EndOfBatch")).split(b'{"Type":"Data"')[1:]
            writer.close()
            outcomes = [(re.search(rb'"@id":"(.*?)"', item)[1], b'"n":' in item) for item in items]
            assert outcomes == [(b"u/0", True), (b"u/1", True), (b"u/2", False), (b"u/4", True)]

    run(main())


@pytest.mark.parametrize(("condition", "ids"), [("f(u)", ["u/1", "u/2"]), ("u.n >= 0 and not f(u)", ["u/0"])])
def test_a_function_may_return_any_truthy_value(run, monkeypatch, condition, ids) -> None:  # noqa: F811
    monkeypatch.setattr("pynori.limits.SUBSCRIPTION_READ_MS", 60_000)
    query = f"declare function f(u) {{ return u.n }} from Users as u where {condition}"

    async def main() -> None:
        async with opened_api() as api:
            for number in range(3):
                user = {"n": number, "@metadata": {"@collection": "Users"}}
                await api.json("PUT", f"{DB}/docs?id=u/{number}", user, 201)
            tried = await api.json("POST", f"{DB}/subscriptions/try?pageSize=10", {"Query": query})
            assert [result["@metadata"]["@id"] for result in tried["Results"]] == ids

    run(main())


@pytest.mark.parametrize(
    ("query", "own_metadata"),
    [
        ("from Users as u select { Foo: 1, Name: u.Name }", {}),
        ("from Users select Name", {}),
        ("declare function f(u) { return [{ Name: u.Name }] } from Users as u select f(u)", {}),
        ("from Users as u select { Name: u.Name, '@metadata': { Tag: 1, '@id': 'other' } }", {"Tag": 1}),
        (
            "declare function f(u) { return u } from Users as u select f(u)",
            {"@collection": "Users", "Raven-Clr-Type": "U"},
        ),
    ],
)
def test_a_projection_does_not_carry_the_class_of_its_document(query: str, own_metadata: dict, run: Callable) -> None:  # noqa: F811
    async def main() -> None:
        async with opened_api() as api:
            user = {"Name": "V", "@metadata": {"@collection": "Users", "Raven-Clr-Type": "U"}}
            await api.json("PUT", f"{DB}/docs?id=a", user, 201)
            stored = (await api.json("GET", f"{DB}/docs?id=a"))["Results"][0]["@metadata"]
            await api.json("PUT", f"{DB}/subscriptions", {"Name": "s", "Query": query}, 201)
            received = await api.door.send(text_of(HEADER, {"SubscriptionName": "s"}, {"Type": "Other"}), end=False)
            message, _ = json.JSONDecoder().raw_decode(received.decode(), received.index(b'{"Type":"Data"'))
            identity = {name: stored[name] for name in ("@id", "@change-vector", "@last-modified")}
            assert message["Data"]["Name"] == "V"
            assert message["Data"]["@metadata"] == own_metadata | identity | {"@projection": True}

    run(main())
