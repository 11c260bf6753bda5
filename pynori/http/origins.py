"""Tells requests that the page of another site has made a browser send.

A browser shows its client certificate whichever page asks. It also says who asks, in `Sec-Fetch-Site` and in `Origin`,
which no page can forge. Other clients send neither, or name the server itself.
"""

from __future__ import annotations

OWN_SITES = (b"same-origin", b"none")  # none: the user has typed the address
PAGES = ("/", "/studio", "/studio/{file}")  # paths of routes; a link may lead there from anywhere


def is_cross_site(fields: dict[bytes, bytes], route_path: str) -> bool:
    """Whether a request with these header fields has to be refused."""
    if fields.get(b"sec-fetch-site", b"none") not in OWN_SITES:
        return not (route_path in PAGES and fields.get(b"sec-fetch-dest") == b"document")
    origin = fields.get(b"origin")
    return origin is not None and _plain(origin) != _plain(b"https://" + fields.get(b"host", b""))


def _plain(origin: bytes) -> bytes:
    return origin.lower().removesuffix(b":443")
