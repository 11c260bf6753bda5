"""A write with an idempotency key is carried out once, and its repetition gets the first response."""

import asyncio
import gzip
import json
import socket
import struct

import pytest

from pynori.errors import Conflict, Overloaded
from pynori.http.core import idempotency
from pynori.http.core.access import Permission
from pynori.http.core.request import Body, Route, raw
from pynori.http.core.response import Response, StreamResponse, field
from tests.http.conftest import opened_api, opened_door
from tests.waiting import until

DB = "/databases/db"
INCREMENT = {"Type": "Increment", "CounterName": "c", "Delta": 1}
WRITES = {
    "new document": ("PUT", f"{DB}/docs?id=notes/", {}),
    "patch": ("PATCH", f"{DB}/docs?id=notes/a", {"Patch": {"Script": "this.n++"}}),
    "counter": ("POST", f"{DB}/counters", {"Documents": [{"DocumentId": "notes/a", "Operations": [INCREMENT]}]}),
    "batch": ("POST", f"{DB}/bulk_docs", {"Commands": [{"Type": "PUT", "Id": "notes|", "Document": {}}]}),
    "bulk insert": ("POST", f"{DB}/bulk_insert?id=1", [{"Type": "PUT", "Id": "notes/", "Document": {}}]),
    "import": ("POST", f"{DB}/import?collection=Rows&name=rows.csv&operation-id=7", b"a,b\n1,2\n3,4\n"),
}


def message(body: bytes = b"", key: str = "one", query: str = "") -> bytes:
    fields = f"Host: localhost\r\nPynori-Idempotency-Key: {key}\r\nContent-Length: {len(body)}\r\n"
    head = f"POST /write{query} HTTP/1.1\r\n{fields}\r\n"
    return head.encode() + body


class Counting:
    """A handler that counts its calls, waits until it is released, and then responds with `respond`."""

    def __init__(self, respond=None) -> None:
        self.count = 0
        self.started = asyncio.Event()
        self.released = asyncio.Event()
        self.released.set()
        self.respond = respond or (lambda: Response(200, b"%d" % self.count))
        self.routes = [raw("POST", "/write", self.handle, Permission.WRITE)]

    async def handle(self, request):
        self.count += 1
        self.started.set()
        await self.released.wait()
        return self.respond()


@pytest.mark.parametrize("kind", ["bulk insert", "import"])
def test_a_key_that_is_reused_for_another_streamed_body_is_refused(kind, run) -> None:
    async def main() -> None:
        async with opened_api() as api:
            method, target, body = WRITES[kind]
            assert (await api.call(method, target, body, pynori_idempotency_key="one")).status < 300
            refusal = await api.json(method, target, body * 2, 400, pynori_idempotency_key="one")
            assert "another body" in refusal["Message"]

    run(main())


def test_a_key_does_not_outlive_its_database(run) -> None:
    async def main() -> None:
        async with opened_api() as api:
            put = ("PUT", f"{DB}/docs?id=notes/a", {"n": 1}, 201)
            await api.json(*put, pynori_idempotency_key="one")
            await api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
            await api.json("PUT", "/admin/databases?name=db", {"DatabaseName": "db"}, 201)
            await api.json(*put, pynori_idempotency_key="one")
            assert (await api.json("GET", f"{DB}/docs?id=notes/a"))["Results"][0]["n"] == 1

    run(main())


def test_a_raft_request_id_counts_only_for_its_database_and_its_change(run) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await api.json("PUT", "/admin/databases?name=other", {"DatabaseName": "other"}, 201)
            for name, id, n in (("db", "a", 1), ("db", "b", 1), ("other", "a", 1), ("db", "c", 2), ("db", "a", 1)):
                put = await api.json(
                    "PUT", f"/databases/{name}/cmpxchg?key={id}&index=0&raft-request-id=7", {"Object": n}
                )
                assert put["Successful"]
                (stored,) = (await api.json("GET", f"/databases/{name}/cmpxchg?key={id}"))["Results"]
                assert (stored["Value"]["Object"], stored["Index"]) == (n, put["Index"])
                batch = {
                    "Commands": [{"Type": "PUT", "Id": id, "Document": {"n": n}}],
                    "TransactionMode": "ClusterWide",
                }
                await api.json("POST", f"/databases/{name}/bulk_docs?raft-request-id=8", batch, 201)
                assert (await api.json("GET", f"/databases/{name}/docs?id={id}"))["Results"][0]["n"] == n

    run(main())


@pytest.mark.parametrize("kind", WRITES)
def test_a_repeated_write_changes_nothing(kind, run) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await api.json("PUT", f"{DB}/docs?id=notes/a", {"n": 0}, 201)
            first = await api.call(*WRITES[kind], pynori_idempotency_key="one")
            etag = (await api.json("GET", f"{DB}/stats"))["LastDatabaseEtag"]
            second = await api.call(*WRITES[kind], pynori_idempotency_key="one")
            assert first.status < 300 and etag > 1
            assert (second.status, second.body) == (first.status, first.body)
            assert (await api.json("GET", f"{DB}/stats"))["LastDatabaseEtag"] == etag

    run(main())


def test_only_the_same_request_is_a_repetition(run) -> None:
    async def main() -> None:
        async with opened_door(Counting().routes) as door:
            different = [message(), message(key="two"), message(b"x"), message(query="?a")]
            responses = await door.ask(b"".join(different * 3))
            assert [int(response.body) for response in responses] == [1, 2, 3, 4] * 3

    run(main())


def test_an_empty_key_is_no_key(run) -> None:
    async def main() -> None:
        async with opened_door(Counting().routes) as door:
            assert [response.body for response in await door.ask(message(key="") * 2)] == [b"1", b"2"]

    run(main())


def test_large_and_compressed_bodies_are_compared_by_their_content(run) -> None:
    async def main() -> None:
        plain, other = b"x" * 3_000_000, b"y" * 3_000_000
        compressed = message(gzip.compress(plain)).replace(b"\r\n", b"\r\nContent-Encoding: gzip\r\n", 1)
        async with opened_door(Counting().routes) as door:
            responses = [await door.ask(request) for request in (compressed, message(plain), message(other))]
            assert [response.body for (response,) in responses] == [b"1", b"1", b"2"]

    run(main())


def test_a_repetition_waits_for_the_first_request(run) -> None:
    async def main() -> None:
        handler = Counting()
        handler.released.clear()
        async with opened_door(handler.routes) as door:
            requests = asyncio.gather(*(door.ask(message()) for _ in range(5)))
            await handler.started.wait()
            assert (await door.ask(b"GET /none HTTP/1.1\r\nHost: localhost\r\n\r\n"))[0].status == 400
            handler.released.set()
            assert [response.body for (response,) in await requests] == [b"1"] * 5

    run(main())


async def send_and_reset(door, handler: Counting) -> None:
    """Start a request that waits in its handler, and reset its connection."""
    handler.released.clear()
    _, writer = await door.connect()
    writer.write(message())
    await handler.started.wait()
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()
    await until(lambda: not door.listener.connections)


def test_a_request_whose_connection_is_reset_goes_on(run, monkeypatch) -> None:
    async def main() -> None:
        handler = Counting()
        async with opened_door(handler.routes) as door:
            await send_and_reset(door, handler)
            handler.released.set()
            (response,) = await door.ask(message())
            assert (response.status, response.body, handler.count) == (200, b"1", 1)

    monkeypatch.setattr(idempotency, "_GRACE_S", 600)
    run(main())


def test_a_long_request_without_a_connection_is_ended_and_not_run_again(run) -> None:
    async def main() -> None:
        handler = Counting()
        async with opened_door(handler.routes) as door:
            await send_and_reset(door, handler)
            (response,) = await door.ask(message())
            assert (response.status, response.fields["pynori-error"], handler.count) == (500, "outcome_not_known", 1)

    run(main())


def refuse(error: Exception) -> None:
    raise error


@pytest.mark.parametrize(
    ("respond", "statuses", "count"),
    [
        (lambda: refuse(Conflict("changed")), [409, 409], 1),
        (lambda: refuse(KeyError("a bug")), [500, 500], 1),
        (lambda: refuse(Overloaded("busy")), [503, 503], 2),
        (lambda: Response(201, b"secret", field("Cache-Control", "no-store")), [201, 500], 1),
        (lambda: Response(200, b"x" * 2_000_000), [200, 500], 1),
        (lambda: StreamResponse(iter([b"a long report"])), [200, 500], 1),
    ],
)
def test_which_responses_are_kept(respond, statuses, count, run) -> None:
    async def main() -> None:
        handler = Counting(respond)
        async with opened_door(handler.routes) as door:
            assert [response.status for response in await door.ask(message() * 2)] == statuses
            assert handler.count == count

    run(main())


def test_a_repeated_upload_is_read_to_its_end(run) -> None:
    async def measure(request):
        size = 0
        while piece := await request.stream.read():
            size += len(piece)
        sizes.append(size)
        return Response(200, json.dumps(sizes).encode())

    async def main() -> None:
        async with opened_door([Route("POST", "/write", measure, Permission.WRITE, Body.STREAM)]) as door:
            responses = await door.ask(message(b"x" * 5_000_000) * 3)
            assert [response.body for response in responses] == [b"[5000000]"] * 3

    sizes: list[int] = []
    run(main())


def test_an_interrupted_upload_is_not_stored_again(run) -> None:
    async def main() -> None:
        async with opened_api() as api:
            rows = b"a,b\n1,2\n3,4\n"
            request = message(rows).replace(b"/write", b"/databases/db/import?collection=Rows&name=rows.csv")
            assert (await api.door.ask(request[:-4]))[0].status == 400
            (response,) = await api.door.ask(request)
            assert (response.status, response.fields["pynori-error"]) == (500, "outcome_not_known")

    run(main())


def test_the_oldest_responses_are_forgotten(run, monkeypatch) -> None:
    async def main() -> None:
        async with opened_door(Counting().routes) as door:
            responses = await door.ask(b"".join(message(key=key) for key in "abcdefgga"))
            assert [int(response.body) for response in responses[-3:]] == [7, 7, 8]

    monkeypatch.setattr(idempotency, "IDEMPOTENCY_CACHE_SIZE_BYTES", 2_000)
    run(main())
