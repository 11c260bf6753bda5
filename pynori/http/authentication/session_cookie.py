"""The cookie in which a browser keeps its token, so that images, downloads and links are authenticated too."""

from __future__ import annotations

from collections.abc import Mapping

from pynori.http.core.response import field
from pynori.server.server import Server

SESSION_PATH = "/session"
_ATTRIBUTES = "Path=/; Secure; HttpOnly; SameSite=Strict"


def _cookie_name(server: Server) -> str:
    # The prefix keeps other hosts of the domain from setting it. Clusters on one host differ only by their ports, which
    # cookies ignore, so the name has the cluster's id.
    return f"__Host-pynori-{server.state.topology_id[:8]}"


def cookie_token(server: Server, fields: Mapping[bytes, bytes]) -> str | None:
    """Return the token in a request's cookie, or None."""
    wanted = _cookie_name(server)
    for cookie in fields.get(b"cookie", b"").decode("latin-1").split(";"):
        name, _, value = cookie.strip().partition("=")
        if name == wanted:
            return value
    return None


def setting_field(server: Server, token: str) -> bytes:
    """Return the header line that makes a browser keep a token until it is closed."""
    return field("Set-Cookie", f"{_cookie_name(server)}={token}; {_ATTRIBUTES}")


def clearing_field(server: Server) -> bytes:
    """Return the header line that makes a browser forget its token."""
    return field("Set-Cookie", f"{_cookie_name(server)}=; Max-Age=0; {_ATTRIBUTES}")
