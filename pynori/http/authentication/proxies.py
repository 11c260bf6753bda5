"""Finds the client of a request that may have come through a proxy. Only a declared proxy is believed."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import NamedTuple

from pynori.http.core.audit import address_of

FORWARDED_FOR = b"x-forwarded-for"
_HOPS_MAX = 8  # of a chain of declared proxies
_IPV6_CLIENT_BITS = 64  # One subscriber has all addresses with this prefix.


class Source(NamedTuple):
    """Where a request comes from."""

    address: str  # for the audit log: host and port of the peer, or the host that a proxy has named
    client: str  # under which failed attempts are counted
    is_proxy: bool  # The peer is a declared proxy.


class Proxies:
    """The proxies of `Security.Proxy.Addresses`."""

    def __init__(self, networks: tuple[str, ...]) -> None:
        self._networks = [ip_network(network) for network in networks]

    def peer_of(self, transport: asyncio.BaseTransport) -> Source:
        """Return the other end of a connection."""
        address = address_of(transport)
        host = _parse_host(address)
        if host is None:
            return Source(address, address, is_proxy=False)
        return Source(address, _client_key(host), self._is_declared(host))

    def source_of(self, peer: Source, fields: Mapping[bytes, bytes]) -> Source:
        """Return the client of a request with these header fields.

        Each proxy appends its own peer to X-Forwarded-For, and the client may have written anything before that. So
        the client is the last entry that is not a declared proxy.
        """
        if not peer.is_proxy:
            return peer
        source = peer
        for entry in reversed(fields.get(FORWARDED_FOR, b"").decode("latin-1").split(",")[-_HOPS_MAX:]):
            host = _parse_host(entry.strip())
            if host is None:
                break
            source = Source(str(host), _client_key(host), is_proxy=True)
            if not self._is_declared(host):
                break
        return source

    def _is_declared(self, host: IPv4Address | IPv6Address) -> bool:
        return any(host in network for network in self._networks)


def _parse_host(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address that may have a port, or return None."""
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        host = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    if isinstance(host, IPv6Address) and host.ipv4_mapped is not None:
        return host.ipv4_mapped
    return host


def _client_key(host: IPv4Address | IPv6Address) -> str:
    if isinstance(host, IPv4Address):
        return str(host)
    return host.packed[: _IPV6_CLIENT_BITS // 8].hex()
