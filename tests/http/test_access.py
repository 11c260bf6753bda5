"""Permissions: the table of routes alone decides who reaches a handler, by whatever way a request comes."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from typing import Any

import pytest

from pynori.http.connection import protocol
from pynori.http.core.access import Caller, Permission
from pynori.http.core.request import Request, Route
from pynori.http.core.response import Response
from pynori.http.routes import ROUTES
from tests.http.conftest import Answer

NOTHING = Permission.NONE
REFUSAL = "Raven.Client.Exceptions.Security.AuthorizationException"


def passed(request: Request) -> Response:
    return Response(200, b"passed")


# The whole table, with handlers that change nothing.
TABLE = [replace(route, handler=passed, operation="") for route in ROUTES]


def callers(route: Route) -> tuple[Caller, list[Caller]]:
    """The caller who holds just what the route needs, and those who hold a little less or hold it elsewhere."""
    needed = route.permission
    below = Permission(max(needed - 1, 0))
    if "{db}" not in route.path:
        return Caller(needed), [Caller(below), Caller(below, {"db": Permission.DATABASE_ADMIN})]
    return Caller(NOTHING, {"db": needed}), [
        Caller(NOTHING, {"db": below}),
        Caller(NOTHING, {"other": needed}),
        Caller(Permission.DATABASE_ADMIN),
    ]


async def ask(door: Any, route: Route) -> bytes:
    """What the server sends to a request for this route and the database `db`."""
    path = route.path.replace("{db}", "DB")
    return await door.send(f"{route.method} {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())


def test_the_table_decides(run, open_door, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each route serves who holds its permission for the database in the path, and refuses everybody else."""

    async def main() -> None:
        async with open_door(TABLE) as door:
            for route in TABLE:
                enough, too_little = callers(route)
                monkeypatch.setattr(protocol, "ANYBODY", enough)
                assert (await ask(door, route)).startswith(b"HTTP/1.1 200"), route
                for caller in too_little if route.permission is not NOTHING else ():
                    monkeypatch.setattr(protocol, "ANYBODY", caller)
                    answer = await ask(door, route)
                    assert answer.startswith(b"HTTP/1.1 403"), (route, caller, answer)
                    assert route.method == "HEAD" or json.loads(answer.partition(b"\r\n\r\n")[2])["Type"] == REFUSAL

    run(main())


def test_an_operator_needs_no_permission_of_a_database(run, open_door, monkeypatch: pytest.MonkeyPatch) -> None:
    """Who may create and delete databases may do everything inside them."""

    async def main() -> None:
        async with open_door(TABLE) as door:
            monkeypatch.setattr(protocol, "ANYBODY", Caller(Permission.OPERATOR))
            for route in TABLE:
                if "{db}" in route.path:
                    assert (await ask(door, route)).startswith(b"HTTP/1.1 200"), route

    run(main())


async def repeat(api: Any, method: str, body: bytes) -> list[int]:
    """Statuses of the same request by id five times on one connection."""
    reader, writer = await api.door.connect()
    statuses = []
    for _ in range(5):
        head = (
            f"{method} /databases/db/docs?id=users/1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        writer.write(head.encode() + body)
        received = b""
        found: list[Answer] = []
        while not found:
            received += await asyncio.wait_for(reader.read(65536), 5)
            found = api.door.parse_whole(received)
        statuses.append(found[0].status)
    writer.close()
    while api.door.listener.connections:
        await asyncio.sleep(0)
    return statuses


def test_repeated_requests_need_their_permission(run, open_api, monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection that repeats itself is answered only where its caller holds the permission."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=users/1", {"Name": "ada"}, 201)
            for held, method, body, status in (
                (Permission.NONE, "GET", b"", 403),
                (Permission.READ, "GET", b"", 200),
                (Permission.WRITE, "PUT", b'{"a":1}', 201),
            ):
                monkeypatch.setattr(protocol, "ANYBODY", Caller(NOTHING, {"db": held}))
                assert await repeat(api, method, body) == [status] * 5, (held, method)

    run(main())


def test_a_read_lends_a_write_nothing(run, open_api, monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection whose reads are answered is refused its first write, before the document is read."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=users/1", {"Name": "ada"}, 201)
            monkeypatch.setattr(protocol, "ANYBODY", Caller(NOTHING, {"db": Permission.READ}))
            target = b"/databases/db/docs?id=users/1 HTTP/1.1\r\nHost: localhost\r\n"
            read = b"GET " + target + b"\r\n"
            write = b"PUT " + target + b"Expect: 100-continue\r\nContent-Length: 100000000\r\n\r\n"
            reader, writer = await api.door.connect()
            for _ in range(5):
                writer.write(read)
                assert b"ada" in await reader.read(65536)
            writer.write(write)
            (answer,) = api.door.parse(await asyncio.wait_for(reader.read(), 5))
            assert answer.status == 403 and json.loads(answer.body)["Type"] == REFUSAL
            writer.close()

    run(main())


def test_requests_inside_a_multi_get(run, open_api, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each inner request needs its own permission; the one of the multi-get lends it nothing."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", "/databases/db/docs?id=users/1", {"Name": "ada"}, 201)
            monkeypatch.setattr(protocol, "ANYBODY", Caller(NOTHING, {"db": Permission.READ}))
            url = "/databases/db/docs"
            requests = [
                {"Url": url, "Query": "?id=users/1"},
                {"Url": url, "Query": "?id=users/1", "Method": "PUT", "Content": {"Name": "eve"}},
                {"Url": "/databases/db/admin/record"},
            ]
            answer = await api.json("POST", "/databases/db/multi_get", {"Requests": requests})
            assert [each["StatusCode"] for each in answer["Results"]] == [200, 403, 403]
            assert answer["Results"][1]["Result"]["Type"] == REFUSAL
            kept = await api.json("GET", f"{url}?id=users/1")
            assert kept["Results"][0]["Name"] == "ada"

    run(main())
