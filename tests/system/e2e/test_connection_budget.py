"""Connections live within the open files of a server: clients are served, wait or get a counted 503."""

import asyncio
import http.client
import re
import resource
import selectors
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from pynori import limits
from tests.secured import Certificates, secured_server
from tests.system.e2e.conftest import Serve, ServerProcess
from tests.waiting import until, wait_until

FILES_MAX = 256
WAIT_S = 60
READ = b"GET /databases/d/docs?id=a HTTP/1.1\r\nHost: localhost\r\n\r\n"
UNFINISHED_WRITE = b"PUT /databases/d/docs?id=b HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{"


@pytest.fixture
def server(serve: Serve, tmp_path: Path) -> Iterator[ServerProcess]:
    with serve("--data-dir", str(tmp_path)) as server:
        resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE, (FILES_MAX, FILES_MAX))
        server.call("PUT", "/admin/databases", {"DatabaseName": "d"})
        server.call("PUT", "/databases/d/docs?id=a", {})
        yield server


def connect(server: ServerProcess, stack: ExitStack, first_bytes: bytes = b"") -> socket.socket:
    connection = stack.enter_context(socket.create_connection(("127.0.0.1", urlsplit(server.url).port), WAIT_S))
    connection.sendall(first_bytes)
    return connection


def response_of(connection: socket.socket) -> http.client.HTTPResponse:
    response = http.client.HTTPResponse(connection)
    response.begin()
    response.read()
    return response


def metric(server: ServerProcess, name: str) -> float:
    return sum(map(float, re.findall(rf"^pynori_{name}(?:{{.*}})? (\S+)$", server.text("/metrics"), re.MULTILINE)))


def test_idle_connections_do_not_unload_a_database(server: ServerProcess) -> None:
    """A writer with a new connection for each request goes on, and a database with many indexes gets its files."""
    with ExitStack() as stack:
        idle = [connect(server, stack) for _ in range(FILES_MAX + 50)]
        for number in range(5):
            server.call("PUT", f"/databases/d/docs?id={number}", {})
        assert metric(server, "databases_unloaded") == 0
        for number in range(10):
            server.call("PUT", "/admin/databases", {"DatabaseName": f"other{number}"})
        assert metric(server, "databases_unloaded") == 0
        assert metric(server, "network_connections_turned_away_total") >= 50
        with selectors.DefaultSelector() as selector:
            for connection in idle:
                selector.register(connection, selectors.EVENT_READ, connection)
            readable = [key.data for key, _ in selector.select(0)]
        refusals = map(response_of, readable)
        assert {(refusal.status, refusal.headers["Retry-After"]) for refusal in refusals} == {(503, "1")}


def test_a_burst_beyond_the_open_files_is_served(server: ServerProcess) -> None:
    """The clients keep their connections open, so later ones need the places of earlier ones."""
    with ExitStack() as stack:
        burst = [connect(server, stack, READ) for _ in range(FILES_MAX + 50)]
        assert {response_of(connection).status for connection in burst} == {200}


def test_probes_pass_when_all_connections_are_busy(server: ServerProcess) -> None:
    """Requests in progress stay, and those that find no place get a counted 503."""
    with ExitStack() as stack:
        writers = [connect(server, stack, UNFINISHED_WRITE) for _ in range(FILES_MAX)]
        assert response_of(connect(server, stack, b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")).status == 200
        assert response_of(writers[-1]).status == 503
        writers[0].sendall(b"}")
        assert response_of(writers[0]).status == 201
    wait_until(lambda: metric(server, "network_connections") < 10)
    assert metric(server, "network_connections_turned_away_total") > 0


def test_only_stalled_handshakes_are_cut_beyond_their_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HANDSHAKES_MAX", 2)
    certificates = Certificates(tmp_path)
    context = certificates.context(certificates.server)

    def probe(port: int) -> int:
        with closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=WAIT_S, context=context)) as connection:
            connection.request("GET", "/livez")
            return connection.getresponse().status

    async def main() -> None:
        async with secured_server(certificates) as node:
            port = node.listener.address.port
            with ExitStack() as stack:
                for first_bytes in (b"", b"", b"\x16", b"\x16"):  # The silent ones take no file.
                    stack.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(first_bytes)
                await until(lambda: node.listener.budget.count_sockets() == 2)
                assert set(await asyncio.gather(*(asyncio.to_thread(probe, port) for _ in range(20)))) == {200}
                assert node.listener.budget.closed_counts["unknown"] == 0
                monkeypatch.setattr("pynori.runtime.net.tls._STALLED_S", 0)
                assert await asyncio.to_thread(probe, port) == 200
                assert node.listener.budget.closed_counts["unknown"] == 1

    asyncio.run(main())
