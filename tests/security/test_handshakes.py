"""A secured server over real sockets, in each mode of the transport: what it takes, and what it turns away."""

import asyncio
import contextlib
import json
import random
import select
import socket
import ssl
from collections.abc import Callable
from dataclasses import replace

import pytest
import uvloop
from cryptography.hazmat.primitives.asymmetric import rsa
from hypothesis import HealthCheck, given, settings, strategies
from OpenSSL import SSL

from pynori import limits
from pynori.config import Settings
from pynori.errors import InvalidArgument
from pynori.http.connection import network
from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import listen
from pynori.runtime.net.tls import NODE_PROTOCOL, Handshakes
from pynori.security import server_contexts
from pynori.security.issuing import issue, rsa_key
from pynori.security.server_contexts import create_server_context
from tests.net.modes import MODES
from tests.secured import Certificates, secured_server
from tests.security.damage import damaged
from tests.waiting import until

ANY_PORT = Address("https", "127.0.0.1", 0)


@pytest.fixture(params=MODES, autouse=True)
def transport_mode(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give every network of the test the mode, whatever the settings that it is made with."""
    mode = MODES[request.param]
    monkeypatch.setattr(network, "default_thread_count", lambda _: mode["network_threads"])
    monkeypatch.setitem(network.HAND_OVERS, "UnderLoad", network.HAND_OVERS[mode["network_hand_over"]])


def test_documents_of_all_sizes_travel_whole(certificates: Certificates) -> None:
    """Sizes around a record and a piece, and one that fills the socket."""

    async def main() -> None:
        async with secured_server(certificates) as node:
            assert (await node.call("PUT", "/admin/databases?name=db", {"DatabaseName": "db"}))[0] == 201
            for size in (1, 8_192, 32_768, 4_000_000):
                text = random.Random(size).randbytes(size).hex()
                assert (await node.call("PUT", "/databases/db/docs?id=a", {"Text": text}))[0] == 201
                _, body = await node.call("GET", "/databases/db/docs?id=a")
                assert json.loads(body)["Results"][0]["Text"] == text

    uvloop.run(main())


def test_plain_http_and_early_refusals_get_their_answers(certificates: Certificates) -> None:
    """Both clients are still sending when the server has answered."""

    async def main() -> None:
        async with secured_server(certificates) as node:
            reader, writer = await asyncio.open_connection("127.0.0.1", node.listener.address.port)
            writer.write(b"PUT / HTTP/1.1\r\n" + bytes(1_000_000))
            answer = await reader.read()
            writer.close()
            assert answer.startswith(b"HTTP/1.1 400") and b"Use an https address" in answer
            assert (await node.call("POST", "/databases/none/bulk_insert", bytes(8_000_000)))[0] == 503
            assert b"pynori_tls_handshakes_failed_total 1.0" in (await node.call("GET", "/metrics"))[1]

    uvloop.run(main())


class Echo(asyncio.Protocol):
    """Sends all back when the peer has ended."""

    def __init__(self, entered: list[Echo]) -> None:
        self.heard = bytearray()
        entered.append(self)

    def connection_made(self, transport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.heard += data

    def eof_received(self) -> None:
        self.transport.write(self.heard)


Connect = Callable[[], socket.socket]


def with_echo(certificates: Certificates, client: Callable[[Connect], None]) -> list[Echo]:
    """Run a client in a thread, and return the connections that got through. The loop must see no exception."""
    entered: list[Echo] = []
    raised: list[dict] = []

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: raised.append(context))
        contexts = [create_server_context(certificates.server), create_server_context(certificates.admin)]
        handshakes = Handshakes(lambda is_for_node: contexts[is_for_node], b"no")
        transport = network.create_network(Settings())
        address, server = await listen(ANY_PORT, lambda: Echo(entered), handshakes, transport)
        with contextlib.closing(transport), contextlib.closing(server):
            await asyncio.to_thread(client, lambda: socket.create_connection((address.host, address.port), 60))
            await until(lambda: not handshakes._waiting and all(each.transport.is_closing() for each in entered))

    uvloop.run(main())
    assert not raised
    return entered


def exchange(
    raw: socket.socket, context: ssl.SSLContext, data: bytes = b"hello", change: Callable[[bytes], bytes] = bytes
) -> bytes:
    """What comes back for `data` after the socket's half-close. `change` sees each flight before it is sent."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    with raw:
        while not client.version():
            with contextlib.suppress(ssl.SSLWantReadError):
                client.do_handshake()
                client.write(data)
            if flight := outgoing.read():
                raw.sendall(sent := change(flight))
                if sent != flight or client.version():
                    raw.shutdown(socket.SHUT_WR)
            incoming.write(received) if (received := raw.recv(65_536)) else incoming.write_eof()
        while received := raw.recv(65_536):
            incoming.write(received)
    return b"".join(iter(lambda: client.read(65_536), b""))


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_any_certificate_enters_but_only_with_its_key(certificates: Certificates, version: ssl.TLSVersion) -> None:
    """The protocol learns the certificate, and its long answer arrives whole after the client's half-close."""
    stranger = issue("stranger", None, key=rsa_key())
    n = stranger.key.private_numbers()
    wrong = rsa.RSAPrivateNumbers(n.p, n.q, n.d + 2, n.dmp1 + 2, n.dmq1 + 2, n.iqmp, n.public_numbers)
    keyless = replace(stranger, key=wrong.private_key(unsafe_skip_rsa_key_validation=True))
    contexts = [certificates.context(each) for each in (None, stranger, certificates.admin, keyless)]
    data = random.Random(1).randbytes(6_000_000)

    def client(connect: Connect) -> None:
        for context in contexts:
            context.maximum_version = version
            with pytest.raises(ssl.SSLError) if context is contexts[-1] else contextlib.nullcontext():
                assert exchange(connect(), context, data) == data

    told = [each.transport.get_extra_info("peer_certificate") for each in with_echo(certificates, client)]
    assert told == [None, stranger.certificate.der, certificates.admin.certificate.der]


@pytest.mark.parametrize("version", [SSL.TLS1_2_VERSION, SSL.TLS1_3_VERSION])
def test_a_client_that_ends_by_tls_alone_gets_its_answer(certificates: Certificates, version: int) -> None:
    """Its socket stays open. The answer fills the server's socket, and ends with the server's own notice."""
    data = random.Random(2).randbytes(6_000_000)

    def client(connect: Connect) -> None:
        context, answer = SSL.Context(SSL.TLS_CLIENT_METHOD), bytearray()
        context.set_max_proto_version(version)
        with connect() as raw:
            raw.setblocking(True)
            connection = SSL.Connection(context, raw)
            connection.set_connect_state()
            connection.sendall(data)
            connection.shutdown()
            with pytest.raises(SSL.ZeroReturnError):
                while True:
                    answer += connection.recv(65_536)
        assert answer == data

    with_echo(certificates, client)


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion")
@pytest.mark.parametrize(
    ("version", "ciphers"),
    [(ssl.TLSVersion.TLSv1, "ALL"), (ssl.TLSVersion.TLSv1_1, "ALL"), (ssl.TLSVersion.TLSv1_2, "CBC:aNULL:eNULL")],
)
def test_old_tls_is_refused(certificates: Certificates, version: ssl.TLSVersion, ciphers: str) -> None:
    """The server says so with an alert."""
    context = certificates.context(None)
    context.minimum_version = context.maximum_version = version
    context.set_ciphers(f"{ciphers}:!AESGCM:!CHACHA20:@SECLEVEL=0")

    def client(connect: Connect) -> None:
        with pytest.raises(ssl.SSLError, match="ALERT"):
            exchange(connect(), context)

    assert not with_echo(certificates, client)


def test_nodes_see_their_certificate_and_nobody_renegotiates(certificates: Certificates) -> None:
    """The protocol of nodes chooses the second credential; a second handshake is refused."""

    def client(connect: Connect) -> None:
        context = SSL.Context(SSL.TLS_CLIENT_METHOD)
        context.set_max_proto_version(SSL.TLS1_2_VERSION)
        with connect() as raw:
            raw.setblocking(True)
            connection = SSL.Connection(context, raw)
            connection.set_alpn_protos([NODE_PROTOCOL.encode()])
            connection.set_connect_state()
            connection.do_handshake()
            assert connection.get_peer_certificate(as_cryptography=True) == certificates.admin.certificate.x509
            connection.renegotiate()
            with pytest.raises(SSL.Error):
                connection.do_handshake()

    with_echo(certificates, client)


def test_handshakes_are_bounded(certificates: Certificates, monkeypatch: pytest.MonkeyPatch) -> None:
    """By size and by time. The budget of connections bounds their number."""
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT_MS", 600_000)

    def client(connect: Connect) -> None:
        with connect(), connect():
            assert exchange(connect(), certificates.context(None)) == b"hello"
        for size in (120_000, 1_000_000):  # OpenSSL itself would wait for the rest of the first
            record = b"\x16\x03\x01\x40\x00" + (b"\x01" + size.to_bytes(3)).ljust(16_384, b"\0")
            with connect() as large:
                large.sendall(record * (size // 16_384))
                assert large.recv(1) in (b"", b"\x15")
        monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT_MS", 10)
        with connect() as silent:
            assert silent.recv(1) == b""

    assert len(with_echo(certificates, client)) == 1


@pytest.mark.parametrize("transport_mode", ["no thread"], indirect=True)
def test_a_library_without_a_needed_function_is_named(certificates: Certificates, monkeypatch) -> None:
    find_function = server_contexts._find_function
    monkeypatch.setattr(server_contexts, "_find_function", lambda name: find_function(f"{name}_renamed"))
    with pytest.raises(InvalidArgument, match=r"cryptography \d.* lacks what TLS needs .*SSL_CTX_set_verify_renamed"):
        create_server_context(certificates.server)


def test_no_session_is_resumed(certificates: Certificates) -> None:
    """A client that offers its last session has to prove its key again."""

    def client(connect: Connect) -> None:
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            context = certificates.context(certificates.admin)
            context.maximum_version = version
            session = None
            for _ in range(2):
                with context.wrap_socket(connect(), server_hostname="localhost", session=session) as secured:
                    assert not secured.session_reused
                    socket.socket.shutdown(secured, socket.SHUT_WR)
                    assert secured.recv(1) == b""
                    session = secured.session

    told = [each.transport.get_extra_info("peer_certificate") for each in with_echo(certificates, client)]
    assert told == [certificates.admin.certificate.der] * 4


@pytest.mark.parametrize("transport_mode", ["no thread"], indirect=True)
def test_many_handshakes_at_once_do_not_hold_up_the_loop(certificates: Certificates) -> None:
    """All hellos are there before the server looks. It answers each, but only a few in one turn of the loop."""
    outgoing, count = ssl.MemoryBIO(), 10 * limits.HANDSHAKE_STEPS_PER_TURN
    with pytest.raises(ssl.SSLWantReadError):
        certificates.context(None).wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    hello, answered_by_turn = outgoing.read(), [0]
    context = create_server_context(certificates.server)

    async def main() -> None:
        handshakes = Handshakes(lambda _: context, b"")
        transport = network.create_network(Settings())
        address, server = await listen(ANY_PORT, asyncio.Protocol, handshakes, transport)
        with contextlib.ExitStack() as stack:
            for opened in (transport, server, handshakes):
                stack.callback(opened.close)
            clients = [stack.enter_context(socket.create_connection(("127.0.0.1", address.port))) for _ in range(count)]
            await until(lambda: len(handshakes._waiting) == count)
            answered = select.poll()
            for client in clients:
                client.sendall(hello)
                answered.register(client, select.POLLIN)
            while sum(answered_by_turn) < count:
                await asyncio.sleep(0)
                answered_by_turn.append(len(answered.poll(0)) - sum(answered_by_turn))
            assert {client.recv(1) for client in clients} == {hello[:1]}

    uvloop.run(asyncio.wait_for(main(), 60))
    assert max(answered_by_turn) <= limits.HANDSHAKE_STEPS_PER_TURN


@settings(max_examples=2, deadline=None, suppress_health_check=list(HealthCheck), database=None, derandomize=True)
@given(seed=strategies.integers())
def test_malformed_handshakes_harm_nobody(certificates: Certificates, seed: int) -> None:
    """Damaged flights end their own connection. The protocol gets no changed byte, and no other certificate."""
    rand, context = random.Random(seed), certificates.context(certificates.admin)

    def client(connect: Connect) -> None:
        for _ in range(100):
            context.maximum_version = rand.choice([ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
            try:
                exchange(connect(), context, change=lambda data: damaged(data, rand) if rand.random() < 0.5 else data)
            except OSError as error:
                assert not isinstance(error, TimeoutError)
        assert exchange(connect(), context) == b"hello"

    entered = with_echo(certificates, client)
    assert len(entered) < 100
    for each in entered:
        assert each.heard in (b"", b"hello")
        assert each.transport.get_extra_info("peer_certificate") == certificates.admin.certificate.der
