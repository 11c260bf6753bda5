"""Decides who gets in at an address without TLS, where no caller shows a credential.

Two callers can reach a loopback address without being meant to. One is a web page whose DNS name has been pointed at
this machine (DNS rebinding). Its browser sends that name as `Host`, so the server responds only to its own names. The
other is a different user of this machine, who cannot read the server's files. The kernel tells which user has made a
connection.
"""

from __future__ import annotations

import asyncio
import os
import pwd
import re
from contextlib import suppress
from ipaddress import ip_address

from pynori.config import Settings
from pynori.config.kinds import EVERYBODY
from pynori.errors import Forbidden
from pynori.letters import to_lower
from pynori.runtime.net.address import host_of, is_loopback
from pynori.runtime.net.connection_owners import ConnectionOwners

_ROOT_ID = 0
_HOST_AND_PORT = re.compile(r"(?:\[([^\]]*)\]|([^:]*))(?::\d*)?")


class OwnNames:
    """The names by which a server may be called: `localhost`, IP addresses, and the names in its settings."""

    def __init__(self, settings: Settings) -> None:
        urls = (
            settings.server_url,
            settings.public_url,
            settings.tcp_url,
            settings.rpc_addr,
            settings.public_rpc_addr,
            settings.health_url,
            *(settings.seed_nodes or ()),
        )
        configured = [host_of(url) for url in urls if url]
        self._names = {_normalize(name) for name in ("localhost", *configured, *(settings.allowed_hosts or ()))}

    def has(self, host_field: bytes) -> bool:
        """Return whether the value of a `Host` field names this server. Its port does not matter."""
        name = _name_in(host_field)
        if name in self._names or EVERYBODY in self._names:
            return True
        try:
            ip_address(name.partition("%")[0] if ":" in name else name)
        except ValueError:
            return False
        return True

    def refusal(self, host_field: bytes) -> str:
        """Return the message for a request with a `Host` field that does not name this server."""
        return (
            f"a server without TLS responds only to its own names, got '{_name_in(host_field)[:255]}'. If that is a "
            "name of this server, add it to the setting Security.AllowedHosts."
        )


def _name_in(host_field: bytes) -> str:
    text = host_field.decode("latin-1")
    parts = _HOST_AND_PORT.fullmatch(text)
    return text if parts is None else _normalize(parts[1] or parts[2] or "")


def _normalize(name: str) -> str:
    return to_lower(name).removesuffix(".")


class LocalUsers:
    """The users of this machine who may connect at a loopback address. Belongs to one event loop."""

    def __init__(self, settings: Settings) -> None:
        listed = settings.allowed_users or ()
        self._allows_all = EVERYBODY in listed
        self._ids = {_ROOT_ID, os.geteuid(), *(int(user) for user in listed if user != EVERYBODY)}
        self._owners = ConnectionOwners()

    def refusal(self, transport: asyncio.BaseTransport) -> Forbidden | None:
        """Return the error for a new connection that a user who is not allowed has made, or None."""
        if self._allows_all:
            return None
        own = transport.get_extra_info("sockname")
        # The peer's address proves nothing, since a program may connect to loopback from any address of the machine.
        if own and not is_loopback(own[0]):
            return None
        peer = transport.get_extra_info("peername")
        user_id = self._owners.user_id(peer, own) if own and peer else None
        if user_id in self._ids:
            return None
        rule = "a server without TLS accepts local connections only from its own user and root"
        if user_id is None:
            return Forbidden(
                f"{rule}, and the system does not tell who has made this one. To accept every user of the machine, "
                f"set Security.AllowedUsers to '{EVERYBODY}'."
            )
        return Forbidden(f"{rule}, got user {_name_of(user_id)}. Add that user to the setting Security.AllowedUsers.")

    def close(self) -> None:
        self._owners.close()


def _name_of(user_id: int) -> str:
    with suppress(KeyError):
        return pwd.getpwuid(user_id).pw_name
    return str(user_id)
