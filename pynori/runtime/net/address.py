"""Parses and formats the addresses of servers.

    Address.parse("http://[::1]:8080")     is Address("http", "::1", 8080)
    str(Address("http", "::1", 8080))      is "http://[::1]:8080"

Nothing here opens a socket. `sockets.py` listens at an address, or connects to it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from urllib.parse import unquote, urlsplit

from pynori.letters import to_lower

# Scheme -> its port, for addresses that name none. 0: the scheme has no port of its own.
PORTS = {"http": 80, "https": 443, "tcp": 0}
# Scheme -> its form with TLS. Where the first is allowed, the second is too.
SECURE = {"http": "https"}
UPGRADE = "pynori/1"  # the protocol of subscriptions, as the Upgrade header of both sides names it


@dataclass(frozen=True, slots=True)
class Address:
    """Where a server listens."""

    scheme: str  # of PORTS
    host: str  # a name or an IP address; IPv6 without its brackets
    port: int  # 0: any free port, for a server that is about to listen

    @classmethod
    def parse(cls, text: str, scheme: str = "http", port: int | None = None, *, exact: bool = False) -> Address:
        """Parse the scheme, host and port at the beginning of a URL.

        `port` is used if the URL has none, and defaults to the scheme's own port. With `exact`, a URL that has a path,
        a query or a user is refused.

        Raises: ValueError, with a message that quotes the URL.
        """
        try:
            parts = urlsplit(text)
            host, written_port = parts.hostname, parts.port
        except ValueError as error:
            raise ValueError(f"'{text}' is not an address: {error}") from None
        if not host or parts.scheme not in (scheme, SECURE.get(scheme)):
            raise ValueError(f"'{text}' is not an address of the form {scheme}://HOST:PORT")
        if exact and (parts.path not in ("", "/") or parts.query or parts.username):
            raise ValueError(f"the address must have the form {scheme}://HOST:PORT and nothing more, got '{text}'")
        if written_port is None:
            written_port = PORTS[parts.scheme] if port is None else port
        return cls(parts.scheme, host, written_port)

    @property
    def host_and_port(self) -> str:
        """The address as the Host field of a request has it."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def is_secure(self) -> bool:
        return self.scheme in SECURE.values()

    def secure(self) -> Address:
        """The same host and port with TLS."""
        return Address(SECURE.get(self.scheme, self.scheme), self.host, self.port)

    def __str__(self) -> str:
        return f"{self.scheme}://{self.host_and_port}"


SERVER = Address("http", "127.0.0.1", 8080)  # the default, for servers and for clients


def parse_database_address(text: str) -> tuple[Address, str]:
    """Split `http://host:8080/Shop` or `.../databases/Shop` into the server's address and the database's name.

    The name is "" if the URL has none. Raises ValueError for any other form.
    """
    address, parts = Address.parse(text), urlsplit(text)
    name = parts.path.strip("/").removeprefix("databases/")
    if parts.username is not None:
        raise ValueError(
            f"the address of {address} must not contain a user name, since clients authenticate with certificates"
        )
    if "/" in name or parts.query or parts.fragment:
        raise ValueError(f"the address must have the form http://HOST:PORT/DATABASE and nothing more, got '{text}'")
    return address, unquote(name)


def with_scheme(text: str, scheme: str = "http") -> str:
    """The text of an address, with a scheme in front unless it has one."""
    return text if "://" in text else f"{scheme}://{text}"


def at_host(url: str, host_and_port: str) -> str:
    """The URL with another host and port, such as those under which a client reaches the server."""
    return f"{url.partition('://')[0]}://{host_and_port}"


def without_users(text: str) -> str:
    """The text without the user and the password of each URL in it."""
    return re.sub(r"(?<=://)[^/?#\s]*@", "", text)


def is_secure(url: str) -> bool:
    """Whether a text asks for TLS. It need not be a valid address."""
    return to_lower(url.strip().partition("://")[0]) in SECURE.values()


def is_loopback(host: str) -> bool:
    """Whether only this machine reaches a host name or an IP address."""
    return host == "localhost" or host == "::1" or (host.startswith("127.") and host.replace(".", "").isdigit())


def is_wildcard(host: str) -> bool:
    """Return whether a host stands for all interfaces. A server can listen there, but clients cannot connect to it."""
    return host in ("0.0.0.0", "::")


def require_plain(address: Address) -> None:
    """Raise ValueError if an address asks for TLS. A server without a certificate calls this before it listens."""
    if address.is_secure:
        raise ValueError(f"{address} asks for TLS, which needs a certificate")


def host_of(text: str) -> str:
    """The host name or IP address in the text of an address, whatever its scheme is."""
    return urlsplit(with_scheme(text)).hostname or ""


def host_and_path(url: str) -> tuple[str, str]:
    """The `Host` field of a request to this URL, and its path as it is written."""
    parts = urlsplit(url)
    return parts.netloc, parts.path
