"""Listening and dialling: real sockets of this test, and the sentences for what goes wrong with them."""

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable, Iterator
from typing import cast

import pytest
import uvloop

from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import dial, dial_blocking, listen, require_free
from pynori.runtime.system.host import port_owner

ANY_PORT = Address("http", "127.0.0.1", 0)


class Echo(asyncio.Protocol):
    """Sends back what it receives."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)


class Hearer(asyncio.Protocol):
    """Keeps the first bytes that it receives."""

    def __init__(self) -> None:
        self.heard: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def data_received(self, data: bytes) -> None:
        self.heard.set_result(data)


def run(main: Callable[[], Awaitable[None]]) -> None:
    async def limited() -> None:
        await asyncio.wait_for(main(), 20)

    uvloop.run(limited())


@pytest.fixture
def bound() -> Iterator[tuple[socket.socket, Address]]:
    """A socket of this test that does not listen yet, and its address: nobody else can be there."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held, Address("http", "127.0.0.1", held.getsockname()[1])


def test_who_listens_is_dialled() -> None:
    """The bound address names the real port, and leads callers with and without an event loop to the listener."""

    async def main() -> None:
        address, server = await listen(ANY_PORT, Echo)
        assert address.port and str(address) == f"http://127.0.0.1:{address.port}"
        transport, hearer = await dial(address, Hearer, 5_000)
        transport.write(b"first")
        assert await hearer.heard == b"first"
        transport.close()

        def ask() -> bytes:
            with dial_blocking(address, 5_000) as connected:
                connected.sendall(b"second")
                return connected.recv(100)

        assert await asyncio.to_thread(ask) == b"second"
        server.close()

    run(main)


def test_a_taken_port_is_told_with_its_owner(bound: tuple[socket.socket, Address]) -> None:
    """Listening at it fails with the process that is there; so does the look at it before a start."""
    held, address = bound
    held.listen()
    sentence = f"port {address.port} of 127.0.0.1 is in use by process {os.getpid()}"
    with pytest.raises(OSError, match=sentence):
        require_free(address)

    async def main() -> None:
        with pytest.raises(OSError, match=sentence):
            await listen(address, Echo)

    run(main)


def test_port_owner_of_a_free_port(bound: tuple[socket.socket, Address]) -> None:
    """A port where nobody listens has no owner."""
    assert port_owner(bound[1].port) is None


def test_an_address_where_nobody_listens(bound: tuple[socket.socket, Address]) -> None:
    """Both ways of dialling say which address could not be reached, and why."""
    address = bound[1]

    async def main() -> None:
        with pytest.raises(ConnectionError, match=f"{address} cannot be reached: Connection refused"):
            await dial(address, Hearer, 5_000)

    run(main)
    with pytest.raises(ConnectionError, match=f"{address} cannot be reached: Connection refused"):
        dial_blocking(address, 5_000)


def test_dialling_ends_after_its_time(bound: tuple[socket.socket, Address]) -> None:
    """A listener that takes no more connections, and does not refuse them either, is given up after the time limit."""
    held, address = bound
    held.listen(0)
    waiting = [socket.socket() for _ in range(4)]  # more than the kernel keeps for a listener that accepts none
    for each in waiting:
        each.setblocking(False)
        each.connect_ex(("127.0.0.1", address.port))

    async def main() -> None:
        with pytest.raises(ConnectionError, match=f"{address} did not respond within 0.2 s"):
            await dial(address, Hearer, 200)

    try:
        run(main)
        with pytest.raises(ConnectionError, match=f"{address} did not respond within 0.2 s"):
            dial_blocking(address, 200)
    finally:
        for each in waiting:
            each.close()


def test_tls_needs_a_certificate() -> None:
    """An https address is never served in the clear."""
    with pytest.raises(ValueError, match="asks for TLS"):
        run(lambda: listen(Address("https", "127.0.0.1", 0), Echo))
