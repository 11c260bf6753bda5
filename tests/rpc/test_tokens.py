"""gRPC by token: trailers, idle connections, and a proxy."""

import json
import socket
from collections.abc import Iterator
from contextlib import suppress

import pytest

import pynori.kv
from pynori import errors
from pynori.rpc import methods
from pynori.runtime.net.address import Address
from tests import secured
from tests.ports import free_port
from tests.rpc import echo, generated
from tests.rpc.test_secured import Secured
from tests.system.deploy.test_deploy import needs, started
from tests.waiting import WAIT_SECONDS, wait_until


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, certificates: secured.Certificates) -> Iterator[Secured]:
    with Secured(tmp_path_factory.mktemp("tokens"), certificates).start() as running:
        yield running


def create(server: Secured, name: str) -> dict:
    root = server.certificates.context(server.certificates.server)
    body = {"Name": name, "SecurityClearance": "ValidUser", "Permissions": {"@kv": "ReadWrite"}}
    return json.loads(secured.call(server.url, root, "POST", "/admin/tokens", body)[1])


def revoke(server: Secured, token: dict) -> None:
    assert server.http(server.certificates.server, "DELETE", f"/admin/tokens?id={token['TokenId']}") == 200


def read_frames(connection: socket.socket) -> Iterator[echo.Frame]:
    with connection.makefile("rb") as stream, suppress(ConnectionError):
        while head := stream.read(9):
            yield from echo.parse(head + stream.read(int.from_bytes(head[:3])))


def test_a_trailer_cannot_replace_the_token(server: Secured) -> None:
    """The revocation ends the watch, and then the connection is closed like that of a stranger."""
    first, second = create(server, "first"), create(server, "second")
    context = server.certificates.context(None)
    context.set_alpn_protocols(["h2"])
    address = Address.parse(f"https://{server.address}")
    request = echo.prefixed(generated.messages().WatchRequest(key=b"a").SerializeToString())
    value = f"Bearer {second['Token']}".encode()
    trailer = b"\0\x0dauthorization%c%b" % (len(value), value)
    plain = socket.create_connection((address.host, address.port), WAIT_SECONDS)
    with context.wrap_socket(plain, server_hostname=address.host) as connection:
        connection.sendall(
            echo.PREFACE
            + echo.head(1, methods.WATCH.path, authorization=f"Bearer {first['Token']}")
            + echo.body(1, request, flags=0)
            + echo.frame(echo.HEADERS, echo.END_HEADERS | echo.END_STREAM, 1, trailer)
        )
        frames = read_frames(connection)
        next(frame for frame in frames if frame.kind == echo.DATA)
        revoke(server, first)
        end = next(frame for frame in frames if frame.kind != echo.DATA and frame.stream == 1)
        assert end.kind == echo.HEADERS and end.flags & echo.END_STREAM
        assert not any(frame.stream for frame in frames)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@needs("nginx")
def test_tokens_pass_through_nginx(server: Secured, tmp_path) -> None:
    port, pem = free_port(), server.certificates.server_path
    folders = "".join(f"{kind}_temp_path {tmp_path};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    configuration = tmp_path / "nginx.conf"
    configuration.write_text(f"""daemon off; master_process off; pid {tmp_path}/pid; events {{}}
        http {{ access_log {tmp_path}/access.log; {folders}
            server {{ listen 127.0.0.1:{port} ssl http2; ssl_certificate {pem}; ssl_certificate_key {pem};
                location / {{ grpc_pass grpcs://{server.address}; }} }} }}""")
    token = create(server, "proxied")
    options = {"token": token["Token"], "authority": server.certificates.authority_path, "timeout": WAIT_SECONDS}
    with started(["nginx", "-e", "stderr", "-c", configuration]):
        wait_until(lambda: is_listening(port))
        with pynori.kv.connect(f"127.0.0.1:{port}", **options) as kv:
            kv.put("proxied", "1")
        wait_until(lambda: " 200 " in (tmp_path / "access.log").read_text())
        revoke(server, token)
        with pytest.raises(errors.Unauthenticated):
            pynori.kv.connect(f"127.0.0.1:{port}", **options)
