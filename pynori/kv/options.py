"""Validates the arguments of `connect` and `aconnect`, and creates the client's router from them."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import TypedDict, Unpack

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.kv.identity import ClusterIdentity
from pynori.kv.routing import Router
from pynori.kv.values import as_seconds
from pynori.runtime.net.address import Address, with_scheme
from pynori.runtime.net.sockets import ClientTls

DEFAULT_PORT = 6000
DEFAULT_ADDRESS = f"127.0.0.1:{DEFAULT_PORT}"
DEFAULT_TIMEOUT_S = 10.0


class TlsKeywords(TypedDict, total=False):
    """As those of `pynori.open`."""

    certificate: str | os.PathLike[str] | None
    certificate_key: str | os.PathLike[str] | None
    certificate_password: str | None
    authority: str | os.PathLike[str] | None
    token: str | None


def new_router(
    addresses: str | Sequence[str], timeout: float, identity: ClusterIdentity, /, **keywords: Unpack[TlsKeywords]
) -> Router:
    """Create a router for the given seed addresses. Raises: InvalidArgument, CannotStart."""
    if unknown := keywords.keys() - TlsKeywords.__annotations__.keys():
        raise TypeError(f"connect() got an unexpected keyword argument '{min(unknown)}'")
    timeout_s = as_seconds(timeout, "timeout")
    timeout_s_max = limits.RPC_CLIENT_TIMEOUT_MS_MAX / 1_000
    if timeout_s > timeout_s_max:
        raise InvalidArgument(f"timeout must be at most {timeout_s_max:g} seconds, got {timeout_s:g}")
    seeds = _parsed(addresses, "https" if any(keywords.values()) else "http")
    return Router(seeds, _tls(seeds, keywords) if seeds[0].is_secure else None, timeout_s, identity)


def _parsed(addresses: str | Sequence[str], scheme: str) -> list[Address]:
    """Parse a list of addresses, or a string of them with commas. `scheme` is for those that name none."""
    texts = [address.strip() for address in (addresses.split(",") if isinstance(addresses, str) else addresses)]
    try:
        seeds = [Address.parse(with_scheme(text, scheme), port=DEFAULT_PORT, exact=True) for text in texts if text]
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    if len({seed.scheme for seed in seeds}) != 1:
        raise InvalidArgument(f"there must be at least one address, and all or none with https, got {addresses!r:.200}")
    return seeds


def _tls(seeds: list[Address], keywords: TlsKeywords) -> ClientTls:
    from pynori.api.options import Options
    from pynori.client.tls import client_tls, token_address

    # The environment names the HTTP address of a node, whose gRPC address has another port.
    named = token_address()
    addresses = seeds if named is None else [replace(seed, port=named.port) for seed in seeds]
    tls = client_tls(Options(**keywords), addresses)
    assert tls.context is not None
    tls.context.set_alpn_protocols(["h2"])
    return tls
