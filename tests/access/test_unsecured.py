"""Who gets in without TLS: only the server's own names, and at a loopback address only its own user and root."""

import json
import os
import pwd
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import pynori
import pynori.kv
from pynori import errors
from pynori.config.sources import BadSetting, load
from pynori.runtime.net.connection_owners import ConnectionOwners
from tests.ports import free_port
from tests.servers import RestartableServer, stop_all

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can connect as another user")
NOBODY = pwd.getpwnam("nobody")


@contextmanager
def served(folder: Path, *options: str) -> Iterator[RestartableServer]:
    server = RestartableServer(folder, *options).start()
    try:
        server.ask("PUT", "/admin/databases?name=Shop", {"DatabaseName": "Shop"})
        server.ask("PUT", "/databases/Shop/docs?id=a", {"secret": 42})
        yield server
    finally:
        stop_all([server])


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RestartableServer]:
    options = ["--allowed-hosts=Alias.example:80, http://other.example", "--allowed-users=4242"]
    with served(tmp_path_factory.mktemp("unsecured"), *options) as running:
        yield running


def port_of(server: RestartableServer) -> int:
    return int(server.url.rpartition(":")[2])


def exchange(connection: socket.socket, request: str) -> tuple[int, str]:
    connection.sendall(request.encode())
    connection.shutdown(socket.SHUT_WR)
    response = connection.makefile().read()
    return int(response.split()[1]), response


def send(server: RestartableServer, request: str) -> tuple[int, str]:
    with socket.create_connection(("127.0.0.1", port_of(server)), 60) as connection:
        return exchange(connection, request)


def get(host: str) -> str:
    return f"GET /databases/Shop/docs?id=a HTTP/1.1\r\nHost: {host}\r\n\r\n"


@contextmanager
def user(user_id: int) -> Iterator[None]:
    """Let the sockets that are created in the block belong to another user."""
    os.seteuid(user_id)
    try:
        yield
    finally:
        os.seteuid(0)


@pytest.mark.parametrize(
    "host", ["localhost", "LocalHost.:1", "127.0.0.1:8080", "192.0.2.7", "[::1]:80", "alias.example", "other.example:9"]
)
def test_the_server_responds_to_its_own_names(server: RestartableServer, host: str) -> None:
    assert send(server, get(host))[0] == 200


@pytest.mark.parametrize(
    "host",
    ["news.example", "localhost.example", "127.0.0.1.example", "a.alias.example", "localhost:1:2", "127.0.0.1%25x"],
)
def test_a_foreign_name_reads_and_changes_nothing(server: RestartableServer, host: str) -> None:
    """The plain request follows an accepted one, whose head the native reader remembers."""
    body = json.dumps({"DatabaseNames": ["Shop"], "HardDelete": True})
    fields = f"Host: {host}\r\nOrigin: http://{host}\r\nContent-Length: {len(body)}\r\n"
    for request in (
        get(host),
        get(host).replace("HTTP/1.1", "HTTP/1.0"),
        f"GET http://{host}/databases/Shop/docs?id=a HTTP/1.1\r\nHost: localhost\r\n\r\n",
        f"DELETE /admin/databases HTTP/1.1\r\n{fields}\r\n{body}",
    ):
        assert send(server, get("localhost"))[0] == 200
        status, response = send(server, request)
        assert status == 403 and "Security.AllowedHosts" in response and "secret" not in response


@as_root
@pytest.mark.parametrize(
    "family, source, target",
    [
        (socket.AF_INET, "", "127.0.0.1"),
        (socket.AF_INET, "127.0.0.9", "127.0.0.1"),
        (socket.AF_INET6, "", "::ffff:127.0.0.1"),
    ],
)
def test_only_allowed_users_get_in(server: RestartableServer, family: int, source: str, target: str) -> None:
    for user_id, expected in ((0, 200), (4242, 200), (NOBODY.pw_uid, 403)):
        with user(user_id):
            connection = socket.socket(family)
        with connection:
            connection.bind((source, 0))
            connection.connect((target, port_of(server)))
            status, response = exchange(connection, get("localhost"))
        assert status == expected
    assert "got user nobody" in response and "Security.AllowedUsers" in response and "secret" not in response


def test_a_connection_that_its_program_has_closed_has_no_owner() -> None:
    """The kernel reports such a socket as root's, so anybody could write by closing at once."""
    owners = ConnectionOwners()
    with socket.create_server(("127.0.0.1", 0)) as listening:
        client = socket.create_connection(listening.getsockname())
        accepted, peer = listening.accept()
        with accepted:
            assert owners.user_id(peer, accepted.getsockname()) == os.geteuid()
            client.close()
            assert owners.user_id(peer, accepted.getsockname()) is None
            assert owners.user_id(listening.getsockname(), ("127.0.0.1", 1)) is None
    owners.close()


@as_root
def test_clients_of_another_user_are_told_the_setting_at_every_address(tmp_path: Path) -> None:
    rpc, tcp, health = free_port(), free_port(), free_port()
    options = [f"--rpc-addr=127.0.0.1:{rpc}", f"--tcp-url=127.0.0.1:{tcp}", f"--health-url=127.0.0.1:{health}"]
    with served(tmp_path, *options) as running:
        with pynori.kv.connect(f"127.0.0.1:{rpc}") as kv, pynori.open(f"{running.url}/Shop", topology_cache=False):
            kv.put("key", b"value")
        with user(NOBODY.pw_uid):
            with pytest.raises(errors.Forbidden, match=r"Security\.AllowedUsers"):
                pynori.open(f"{running.url}/Shop", topology_cache=False)
            with pytest.raises(errors.Forbidden, match="AllowedUsers"), pynori.kv.connect(f"127.0.0.1:{rpc}") as kv:
                kv.get("key")
            with socket.create_connection(("127.0.0.1", tcp)) as worker:
                assert exchange(worker, '{"Operation": "Subscription", "DatabaseName": "Shop"}')[0] == 403
            with socket.create_connection(("127.0.0.1", health)) as probe:
                assert exchange(probe, "GET /livez HTTP/1.1\r\nHost: balancer.example\r\n\r\n")[0] == 200


def test_the_command_line_shows_the_refusal_of_a_name(server: RestartableServer) -> None:
    """`127.1` reaches the loopback address without being an IP address in its standard form."""
    command = [sys.executable, "-m", "pynori", "database", "list", "--url", f"http://127.1:{port_of(server)}"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode != 0 and "Security.AllowedHosts" in done.stderr


@pytest.mark.parametrize(
    "argument", ["--allowed-users=no-such-user", "--allowed-hosts=*.example", "--allowed-hosts=a b"]
)
def test_a_list_with_a_mistake_stops_the_start(argument: str) -> None:
    with pytest.raises(BadSetting, match=r"Security\.Allowed"):
        load([argument], {})
