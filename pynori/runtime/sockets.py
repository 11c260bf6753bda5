"""The one place that opens sockets: `listen` takes connections at an address, `dial` makes one.

    address, server = await listen(Address("http", "127.0.0.1", 0), Connection)      `address` has the port
    transport, connection = await dial(address, Caller, timeout_ms=5_000)
    connected = dial_blocking(address, timeout_ms=5_000)                             for a thread without an event loop

Only these functions will know about TLS; until then they refuse an https address. Their errors say which process holds
the port, or why the other side was not reached.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TypeVar

from pynori.limits import LISTEN_BACKLOG
from pynori.runtime.address import Address, require_plain
from pynori.runtime.port_owner import port_owner
from pynori.runtime.tls import Handshakes, TlsTransport

AnyProtocol = TypeVar("AnyProtocol", bound=asyncio.Protocol)


async def listen(
    address: Address, accept: Callable[[], asyncio.Protocol], handshakes: Handshakes | None = None
) -> tuple[Address, asyncio.Server]:
    """Listen at an address. `accept` makes the protocol of each connection. An https address needs `handshakes`.

    Returns the address with the bound port, and the server, whose `close` ends the listening. A server that starts
    again gets its address back at once. Raises: OSError, with a sentence as `strerror`; ValueError.
    """
    if handshakes is None:
        require_plain(address)
    else:
        accept = partial(TlsTransport, handshakes, accept)
    loop = asyncio.get_running_loop()
    try:
        server = await loop.create_server(accept, address.host, address.port, backlog=LISTEN_BACKLOG)
    except OSError as error:
        raise _cannot_listen(address, error) from error
    return replace(address, port=int(server.sockets[0].getsockname()[1])), server


def require_free(address: Address) -> None:
    """Check whether `listen` would succeed. Raises: as `listen`."""
    try:
        family, kind, protocol, _, target = socket.getaddrinfo(
            address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        with socket.socket(family, kind, protocol) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(target)
            probe.listen(1)
    except OSError as error:
        raise _cannot_listen(address, error) from error


def _cannot_listen(address: Address, error: OSError) -> OSError:
    """The error with a sentence that names the process at the port."""
    if error.errno == errno.EADDRINUSE:
        owner = port_owner(address.port) or "another process"
        return OSError(error.errno, f"port {address.port} of {address.host} is in use by {owner}")
    return OSError(error.errno, f"cannot listen on port {address.port} of {address.host}: {error.strerror or error}")


async def dial(
    address: Address, make: Callable[[], AnyProtocol], timeout_ms: int
) -> tuple[asyncio.Transport, AnyProtocol]:
    """Connect to an address. `make` makes the protocol of the connection.

    Raises: ConnectionError, after `timeout_ms` at the latest; ValueError for TLS.
    """
    require_plain(address)
    try:
        async with asyncio.timeout(timeout_ms / 1_000):
            return await asyncio.get_running_loop().create_connection(make, address.host, address.port)
    except OSError as error:
        raise _not_reached(address, error, timeout_ms) from error


def dial_blocking(address: Address, timeout_ms: int) -> socket.socket:
    """Connect to an address, and block until then. The time limit also holds for each read and write of the socket.

    Raises: as `dial`.
    """
    require_plain(address)
    try:
        connected = socket.create_connection((address.host, address.port), timeout_ms / 1_000)
    except OSError as error:
        raise _not_reached(address, error, timeout_ms) from error
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connected


def post_to_service(url: str, json: bytes, key: str | None, timeout_ms: int, size_bytes_max: int) -> tuple[int, bytes]:
    """Send JSON to a service of others, also over TLS, and block until it answers: the status, and the body cut off.

    key: a bearer token, which follows no redirection. Raises: OSError.
    """
    from http.client import HTTPException
    from urllib.error import HTTPError
    from urllib.request import Request, urlopen

    request = Request(url, json, {"Content-Type": "application/json"})
    if key is not None:
        request.add_unredirected_header("Authorization", f"Bearer {key}")
    try:
        with urlopen(request, timeout=timeout_ms / 1_000) as response:
            return response.status, response.read(size_bytes_max)
    except HTTPError as refusal:
        with refusal:
            return refusal.code, refusal.read(size_bytes_max)
    except (HTTPException, ValueError) as error:
        raise ConnectionError(repr(error)) from error


def _not_reached(address: Address, error: OSError, timeout_ms: int) -> ConnectionError:
    if isinstance(error, TimeoutError):
        return ConnectionError(f"{address} did not answer within {timeout_ms / 1_000:g} s")
    return ConnectionError(f"{address} cannot be reached: {error.strerror or error}")


def peer_has_gone(transport: asyncio.BaseTransport, *, probe: bool) -> bool:
    """Whether a peer that sends no more has also stopped reading. Only data tells that: a closed socket resets.

    probe: send such data, one urgent byte, which is no part of what a peer reads. A connection takes one probe only,
    since a second urgent byte would put the first into the stream. The reset may come after this call.
    """
    own = transport.get_extra_info("socket")
    if own is None:
        return False
    try:
        if probe:
            with own.dup() as sender:
                sender.send(b"\n", socket.MSG_OOB | socket.MSG_DONTWAIT)
        return bool(own.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
    except OSError as error:
        return isinstance(error, ConnectionError)
