"""The one place that opens sockets: `listen` takes connections at an address, `dial` makes one.

    address, server = await listen(Address("http", "127.0.0.1", 0), Connection)      `address` has the port
    transport, connection = await dial(address, Caller, timeout_ms=5_000)
    connected = dial_blocking(address, timeout_ms=5_000)                             for a thread without an event loop

Their errors say which process holds the port, or why the other side was not reached or is not trusted.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import ssl
import sys
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import TYPE_CHECKING, Protocol, cast

from pynori import __version__
from pynori.limits import LISTEN_BACKLOG
from pynori.runtime.net.acceptor import Acceptor
from pynori.runtime.net.address import Address, require_plain
from pynori.runtime.net.client_context import create_client_context
from pynori.runtime.net.tls import Handshake, Handshakes
from pynori.runtime.system.host import defer_accepts, port_owner

if TYPE_CHECKING:
    from pynori_core.net import Network

_ISSUER_UNKNOWN = (2, 18, 19, 20, 21)  # of OpenSSL's X509_V_ERR_ codes
_NOT_A_NODE = "its certificate is not that of a node of this cluster"
_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG")
USER_AGENT = f"Pynori/{__version__}"  # Proxies such as Cloudflare refuse the default of `urllib`.


class HandshakeFailed(ConnectionError):
    """The peer at an https address was reached, but does not speak TLS or is not trusted."""


@dataclass(slots=True)
class ClientTls:
    """The certificate that a client presents at an https address, and the servers that it trusts.

    A connection that is made without a `ClientTls` trusts the system's certificate authorities.
    """

    context: ssl.SSLContext | None  # checks issuer, dates and host; None: only `is_node` can accept a peer
    # A node also accepts a peer that no authority has signed, if `is_node` recognizes its exact certificate. Such a
    # connection uses the context `unchecked`, which verifies nothing itself.
    unchecked: ssl.SSLContext | None = None
    is_node: Callable[[bytes], bool] | None = None
    # The API token that a client sends with each request. Being a part of this, it never goes out without TLS.
    token: str = field(default="", repr=False)


def only_nodes(tls: ClientTls | None) -> ClientTls | None:
    """Return TLS settings that accept only the known certificates of nodes, for a call within the cluster.

    Certificate authorities are not trusted here, because they also vouch for certificates that have been replaced.
    """
    return None if tls is None else replace(tls, context=None)


class Listening(Protocol):
    """The listening sockets of an address."""

    def close(self) -> None:
        """End the listening. Connections that have been accepted stay."""


async def listen(
    address: Address,
    accept: Callable[[], asyncio.Protocol],
    handshakes: Handshakes | None = None,
    network: Network | None = None,
    may_accept: Callable[[], bool] = lambda: True,
) -> tuple[Address, Listening]:
    """Listen at an address, and return it with the bound port. `accept` makes the protocol of each connection.

    Without a `network`, connections get the event loop's own transports. An https address needs `handshakes` and a
    `network`. A server that starts again gets its address back at once.

    Raises: OSError, with a sentence as `strerror`; ValueError.
    """
    if handshakes is None:
        require_plain(address)
    else:
        assert network is not None
        accept = partial(Handshake, handshakes, accept)
    try:
        if network is None:
            loop = asyncio.get_running_loop()
            server = await loop.create_server(accept, address.host, address.port, backlog=LISTEN_BACKLOG)
            return replace(address, port=int(server.sockets[0].getsockname()[1])), server
        listening = await _bind(address)
        for bound in listening:
            defer_accepts(bound, handshakes.deferral_s if handshakes else 0)
    except OSError as error:
        raise _cannot_listen(address, error) from error
    bound_address = replace(address, port=int(listening[0].getsockname()[1]))
    return bound_address, Acceptor(network, listening, accept, may_accept)


async def _bind(address: Address) -> list[socket.socket]:
    """Return a listening socket for each IP address of a host that this machine has. All have the same port."""
    loop = asyncio.get_running_loop()
    targets = await loop.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    listening: list[socket.socket] = []
    last_error = OSError("the host has no address")
    with contextlib.ExitStack() as opened:
        for family, _, _, _, (host, port, *scope) in dict.fromkeys(targets):
            bound_port = listening[0].getsockname()[1] if listening else port
            try:
                listening.append(opened.enter_context(_listening_socket(family, (host, bound_port, *scope))))
            except OSError as error:
                if error.errno not in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
                    raise
                last_error = error  # `localhost` may name an address of IPv6 where that is turned off.
        if not listening:
            raise last_error
        opened.pop_all()
    return listening


def _listening_socket(family: socket.AddressFamily, target: tuple[object, ...]) -> socket.socket:
    with contextlib.ExitStack() as opened:
        listening = opened.enter_context(socket.socket(family, socket.SOCK_STREAM))
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # Accepted sockets inherit it.
        if family == socket.AF_INET6:
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listening.setblocking(False)
        listening.bind(target)
        listening.listen(LISTEN_BACKLOG)
        opened.pop_all()
    return listening


def require_free(address: Address) -> None:
    """Check whether `listen` could bind an address, and raise the same OSError if not."""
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


def is_listened_at(host: str, port: int) -> bool:
    """Return whether a process may be listening at an address of this machine. It is neither called nor disturbed."""
    try:
        for family, kind, protocol, _, target in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
            # A socket that is only bound conflicts with a listener, but keeps no server from starting.
            try:
                with socket.socket(family, kind, protocol) as probe:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    probe.bind(target)
            except OSError as error:
                if error.errno not in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
                    raise
    except OSError:
        return True
    return False


def open_netlink(protocol: int) -> socket.socket | None:
    """Return a non-blocking socket to the Linux kernel, or None on other systems and where a sandbox forbids it."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, protocol)
            kernel.setblocking(False)
            return kernel
    return None


def _cannot_listen(address: Address, error: OSError) -> OSError:
    """Return an OSError that explains why listening has failed. If the port is in use, it names the process."""
    if error.errno == errno.EADDRINUSE:
        owner = port_owner(address.port) or "another process"
        return OSError(error.errno, f"port {address.port} of {address.host} is in use by {owner}")
    return OSError(error.errno, f"cannot listen on port {address.port} of {address.host}: {error.strerror or error}")


async def dial[AnyProtocol: asyncio.Protocol](
    address: Address, make: Callable[[], AnyProtocol], timeout_ms: int, tls: ClientTls | None = None
) -> tuple[asyncio.Transport, AnyProtocol]:
    """Connect to an address. `make` makes the protocol of the connection.

    Raises: ConnectionError, after `timeout_ms` at the latest.
    """
    try:
        async with asyncio.timeout(timeout_ms / 1_000):
            if address.is_secure:
                return await _dial_secure(address, make, tls or _system_tls())
            return await asyncio.get_running_loop().create_connection(make, address.host, address.port)
    except OSError as error:
        raise _not_reached(address, error, timeout_ms) from error


async def _dial_secure[AnyProtocol: asyncio.Protocol](
    address: Address, make: Callable[[], AnyProtocol], tls: ClientTls
) -> tuple[asyncio.Transport, AnyProtocol]:
    """Connect with TLS. Verify the peer by its authority first, and then connect again to check it as a known node."""
    loop = asyncio.get_running_loop()
    refusal = OSError(_NOT_A_NODE)
    if tls.context is not None:
        try:
            return await loop.create_connection(make, address.host, address.port, ssl=tls.context)
        except ssl.SSLCertVerificationError as error:
            refusal = error
    if tls.unchecked is not None and tls.is_node is not None:
        check = _NodeCheck(make, tls.is_node)
        transport, _ = await loop.create_connection(lambda: check, address.host, address.port, ssl=tls.unchecked)
        if check.protocol is not None:
            return transport, cast(AnyProtocol, check.protocol)
        transport.abort()
    raise refusal


class _NodeCheck(asyncio.Protocol):
    """Hands a connection to its protocol only if the peer is a node, so that nothing is sent to anybody else."""

    def __init__(self, make: Callable[[], asyncio.Protocol], is_node: Callable[[bytes], bool]) -> None:
        self._make = make
        self._is_node = is_node
        self.protocol: asyncio.Protocol | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if self._is_node(transport.get_extra_info("ssl_object").getpeercert(binary_form=True) or b""):
            self.protocol = self._make()
            transport.set_protocol(self.protocol)
            self.protocol.connection_made(transport)


@cache
def _system_tls() -> ClientTls:
    return ClientTls(create_client_context())


def dial_blocking(address: Address, timeout_ms: int, tls: ClientTls | None = None) -> socket.socket:
    """Connect to an address, and block until then. The time limit also holds for each read and write of the socket.

    Raises: as `dial`.
    """
    try:
        connected = socket.create_connection((address.host, address.port), timeout_ms / 1_000)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return _wrapped(connected, address.host, tls or _system_tls()) if address.is_secure else connected
    except OSError as error:
        raise _not_reached(address, error, timeout_ms) from error


def _wrapped(connected: socket.socket, host: str, tls: ClientTls) -> ssl.SSLSocket:
    """Add TLS to a blocking socket. Without `tls.context`, the peer must be a known node."""
    if tls.context is not None:
        return tls.context.wrap_socket(connected, server_hostname=host)
    assert tls.unchecked is not None and tls.is_node is not None
    secured = tls.unchecked.wrap_socket(connected, server_hostname=host)
    if not tls.is_node(secured.getpeercert(binary_form=True) or b""):
        secured.close()
        raise OSError(_NOT_A_NODE)
    return secured


def post_to_service(
    url: str, json: bytes, key: str | None, timeout_ms: int, size_bytes_max: int
) -> tuple[int, bytes, str]:
    """POST JSON to a third-party service, over HTTP or HTTPS. Blocks.

    Returns the status, at most `size_bytes_max` bytes of the body, and the Retry-After header of an error response.
    `key` is sent as a bearer token, but not after a redirect.

    Raises: OSError.
    """
    from http.client import HTTPException
    from urllib.error import HTTPError
    from urllib.request import Request, build_opener

    request = Request(url, json, {"Content-Type": "application/json", "User-Agent": USER_AGENT})
    if key is not None:
        request.add_unredirected_header("Authorization", f"Bearer {key}")
    try:
        with build_opener().open(request, timeout=timeout_ms / 1_000) as response:
            return response.status, response.read(size_bytes_max), ""
    except HTTPError as refusal:
        with refusal:
            return refusal.code, refusal.read(size_bytes_max), refusal.headers.get("Retry-After", "")
    except (HTTPException, ValueError) as error:
        raise ConnectionError(repr(error)) from error


def _not_reached(address: Address, error: OSError, timeout_ms: int) -> ConnectionError:
    """Return an error that explains to a user why a connection or its handshake has failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        way_out = "; name its issuer's certificate as the authority" if error.verify_code in _ISSUER_UNKNOWN else ""
        return HandshakeFailed(f"the certificate of {address} is refused: {error.verify_message.rstrip('.')}{way_out}")
    if isinstance(error, ssl.SSLError):
        if getattr(error, "reason", None) in _NOT_TLS:
            return HandshakeFailed(f"{address} does not speak TLS; an unsecured server's address begins with http")
        return HandshakeFailed(f"the TLS handshake with {address} failed: {error}")
    if isinstance(error, TimeoutError):
        return ConnectionError(f"{address} did not respond within {timeout_ms / 1_000:g} s")
    return ConnectionError(f"{address} cannot be reached: {error.strerror or error}")


def peer_has_gone(transport: asyncio.BaseTransport, *, probe: bool) -> bool:
    """Return whether a peer that has stopped sending has closed its socket entirely, and so no longer reads.

    The only way to find out is to send data, to which a closed socket responds with a reset. With `probe`, this
    function sends one urgent (out-of-band) byte, which is not part of the stream that the peer reads. The reset may
    arrive only after the call has returned. Probe a connection only once, since a second urgent byte would push the
    first into the stream.
    """
    raw_socket = transport.get_extra_info("socket")
    if raw_socket is None:
        return False
    try:
        if probe:
            with raw_socket.dup() as sender:
                sender.send(b"\n", socket.MSG_OOB | socket.MSG_DONTWAIT)
        return bool(raw_socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
    except OSError as error:
        return isinstance(error, ConnectionError)
