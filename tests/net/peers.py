"""Both ends of connections over the transport: a protocol that checks how it is called, and a client without waits."""

import asyncio
import contextlib
import socket
import ssl
from functools import cache

from pynori.config import Settings
from pynori.http.connection.network import create_network
from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import listen
from pynori.runtime.net.tls import Handshakes
from pynori.security.contexts import new_context, trust
from pynori.security.issuing import issue
from pynori.security.server_contexts import create_server_context
from tests.net.modes import MODES
from tests.waiting import WAIT_SECONDS

SMALL_BUFFER_BYTES = 65_536  # of the kernel; small enough for a test to fill it, and too large to stall TCP


@cache
def credential():
    return issue("localhost", None, hosts=["localhost"])


@cache
def server_context():
    return create_server_context(credential())


@cache
def client_context(version):
    context = new_context(credential().pem())
    trust(context, [credential().certificate.der])
    context.maximum_version = version
    return context


class Recorder(asyncio.Protocol):
    """Keeps what it hears, and asserts that its calls come in an order that asyncio allows."""

    def __init__(self):
        self.transport = None
        self.heard = bytearray()
        self.is_reading_paused = False
        self.is_writing_paused = False
        self.has_heard_end = False
        self.is_lost = False
        self.failure = None
        self.on_data = []  # each is called once, within the next `data_received`

    def connection_made(self, transport):
        assert self.transport is None
        self.transport = transport
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SMALL_BUFFER_BYTES)

    def data_received(self, data):
        assert data and not (self.is_reading_paused or self.has_heard_end or self.transport.is_closing())
        self.heard += data
        while self.on_data:
            self.on_data.pop(0)()

    def eof_received(self):
        assert not (self.is_reading_paused or self.has_heard_end or self.is_lost)
        self.has_heard_end = True
        return True

    def pause_writing(self):
        assert not (self.is_writing_paused or self.is_lost)
        self.is_writing_paused = True

    def resume_writing(self):
        assert self.is_writing_paused and not self.is_lost
        self.is_writing_paused = False

    def connection_lost(self, failure):
        assert not self.is_lost
        self.is_lost = True
        self.failure = failure

    def pause_reading(self):
        self.is_reading_paused = True
        self.transport.pause_reading()

    def resume_reading(self):
        self.is_reading_paused = False
        self.transport.resume_reading()


class Client:
    """A client in the loop's own thread. It sends and receives only when it is told to, and never blocks."""

    def __init__(self, port, tls_version=None):
        self.socket = socket.socket()
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SMALL_BUFFER_BYTES)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.connect(("127.0.0.1", port))
        self.socket.setblocking(False)
        self.unsent = bytearray()  # as it goes over the wire
        self.heard = bytearray()
        self.has_heard_end = False
        self.is_broken = False
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self.tls = None
        if tls_version is not None:
            self.tls = client_context(tls_version).wrap_bio(self.incoming, self.outgoing, server_hostname="localhost")
            self._decrypt()

    def write(self, data):
        if self.tls is None:
            self.unsent += data
        elif not self.is_broken:
            self.tls.write(data)
            self.unsent += self.outgoing.read()

    def send(self, size_max=1 << 20):
        """Send what the socket takes of the unsent bytes."""
        if not self.unsent or self.is_broken:
            return
        try:
            del self.unsent[: self.socket.send(self.unsent[:size_max], socket.MSG_NOSIGNAL)]
        except BlockingIOError:
            pass
        except OSError:
            self.is_broken = True

    def receive(self, size_max=1 << 20):
        if self.has_heard_end:
            return
        try:
            data = self.socket.recv(size_max)
        except BlockingIOError:
            return
        except OSError:
            data = b""
            self.is_broken = True
        self.has_heard_end = not data
        if self.tls is None:
            self.heard += data
        else:
            self.incoming.write(data)
            self._decrypt()

    def _decrypt(self):
        try:
            while record := self.tls.read(65_536):
                self.heard += record
        except ssl.SSLWantReadError, ssl.SSLZeroReturnError:
            self.unsent += self.outgoing.read()
        except ssl.SSLError:
            self.is_broken = True

    def end(self):
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)

    async def exchange_until(self, holds):
        """Send and receive until a condition holds."""
        await spin_until(holds, self.send, self.receive)


async def spin_until(holds, *actions):
    """Let the loop run, and repeat the actions, until a condition holds."""
    now = asyncio.get_running_loop().time
    deadline = now() + WAIT_SECONDS
    while not holds():
        assert now() < deadline, f"the condition in line {holds.__code__.co_firstlineno} did not hold in time"
        for action in actions:
            action()
        await asyncio.sleep(0)


class Served:
    """An address whose connections get a `Recorder`, or what the test puts into `create_protocol`."""

    def __init__(self, network, tls_version):
        self.network = network
        self.tls_version = tls_version
        self.port = 0
        self.create_protocol = Recorder
        self.protocols = []
        self.clients = []
        self.reported = []  # the exceptions that the loop was told of

    def accept(self):
        self.protocols.append(self.create_protocol())
        return self.protocols[-1]

    def dial(self):
        self.clients.append(Client(self.port, self.tls_version))
        return self.clients[-1]

    async def connect(self):
        """Return a client whose handshake has ended, and the server's protocol for it."""
        count = len(self.protocols)
        client = self.dial()
        await client.exchange_until(lambda: len(self.protocols) > count)
        if client.tls is not None:
            await client.exchange_until(lambda: client.tls.version())
        return client, self.protocols[count]


@contextlib.asynccontextmanager
async def serve(mode, tls_version=None):
    """Yield a `Served`. `mode` is a name of MODES, or fields of `Settings`. The loop must report no exception."""
    served = Served(create_network(Settings(**(MODES[mode] if isinstance(mode, str) else mode))), tls_version)
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: served.reported.append(context.get("exception", context)))
    handshakes = Handshakes(lambda _: server_context(), b"not TLS") if tls_version else None
    address = Address("https" if tls_version else "http", "127.0.0.1", 0)
    address, listening = await listen(address, served.accept, handshakes, served.network)
    served.port = address.port
    try:
        yield served
    finally:
        listening.close()
        served.network.close()
        for client in served.clients:
            client.socket.close()
        await asyncio.sleep(0)
    assert served.reported == []
