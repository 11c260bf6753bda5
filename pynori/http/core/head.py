"""Validates the head of a request before anything acts on it, with checks that the parser llhttp does not make.

Most of the checks refuse heads that two readers of the same bytes, such as a proxy and this server, could take for two
different requests.
"""

from __future__ import annotations

import re

from pynori import limits
from pynori.errors import BadRequest, LimitExceeded, UnsupportedEncoding
from pynori.http.core.body import GZIP, ZSTD, body_too_large
from pynori.http.core.request import OWN_SITES, Body, Request
from pynori.letters import to_lower
from pynori.runtime.net import address, channel

WEBSOCKET = "websocket"
HOST = re.compile(rb"[A-Za-z0-9._~%!$&'()*+,;=\[\]:-]+")
ABSOLUTE_FORM = re.compile(rb"https?://([^/?#]+)/?(.*)", re.IGNORECASE)
BODY_FIELDS = frozenset((b"content-length", b"transfer-encoding"))


def to_origin_form(method: bytes, target: bytes, fields: dict[bytes, bytes], version: str) -> bytes:
    """Return the path and query of a target that is a whole URL, whose host then replaces Host (RFC 9112, 3.2.2).

    `OPTIONS *` asks about the server, like `OPTIONS /`. Any other target is left for `check_head` to refuse.
    """
    if method == b"OPTIONS" and target == b"*":
        return b"/"
    url = ABSOLUTE_FORM.fullmatch(target)
    if url is None:
        return target
    if b"host" in fields or version == "1.0":  # HTTP/1.1 requires the field in any case
        fields[b"host"] = url[1]
    return b"/" + url[2]


def check_head(request: Request, version: str) -> None:
    """Refuse heads that llhttp accepts and this server does not. Raises: BadRequest, Forbidden."""
    fields = request.fields
    if version not in ("1.0", "1.1"):
        raise BadRequest(f"the HTTP version must be 1.0 or 1.1, got {version}")
    if not request.path.startswith("/"):
        raise BadRequest("the request target must be a path that begins with '/', or an http or https URL")
    url = request.url
    if "#" in url or not url.isascii():
        raise BadRequest("the request target contains a character that must be percent-encoded")
    coding = fields.get(b"transfer-encoding")
    if coding is not None and (coding.lower() != b"chunked" or version == "1.0"):
        raise BadRequest("Transfer-Encoding must be 'chunked', with HTTP/1.1")
    host = fields.get(b"host")
    if version == "1.1" and not host:
        raise BadRequest("the header field 'Host' is missing")
    if host is not None and not HOST.fullmatch(host):
        raise BadRequest("the header field 'Host' must be a host name with an optional port")
    if fields.get(b"expect", b"100-continue").lower() != b"100-continue":
        raise BadRequest("the header field 'Expect' must be '100-continue'")
    # A browser says itself whether a page is ours, which also holds behind a proxy that changes Host.
    origin, site = fields.get(b"origin"), fields.get(b"sec-fetch-site")
    is_foreign = site not in OWN_SITES if site else origin is not None and origin.partition(b"://")[2] != host
    if is_foreign and (request.method not in ("GET", "HEAD") or b"upgrade" in fields):
        # This holds without TLS too. A secured server also refuses the reads of such a page: `is_cross_site`.
        request.refuse("a page of another origin may not change anything on this server")


def takes_gzip(request: Request) -> bool:
    """Return whether the body is compressed with gzip.

    Before any of the body is read, this also refuses one whose declared length is too large for the route.
    """
    length = request.fields.get(b"content-length")
    route = request.route
    if length is not None and route.body is not Body.STREAM and int(length) > route.body_size_bytes_max:
        raise body_too_large(route.body_size_bytes_max)
    return body_coding(request) == GZIP


def body_coding(request: Request) -> bytes:
    """The Content-Encoding in lower case. Raises: UnsupportedEncoding."""
    coding = to_lower(request.fields.get(b"content-encoding", b"identity"))
    if coding not in (b"identity", ZSTD, GZIP):
        name = coding.decode("latin-1")[:40]
        raise UnsupportedEncoding(f"Content-Encoding must be zstd or gzip, got '{name}'")
    return coding


def is_passed_over(fields: dict[bytes, bytes]) -> bool:
    """Return whether the server ignores a request's `Upgrade` field, and serves it as plain HTTP.

    It ignores offers of protocols that it does not speak, such as HTTP/2 from Java's client, and any offer with a body.
    """
    offered = to_lower(fields[b"upgrade"].decode("latin-1"))
    return offered not in (address.UPGRADE, channel.UPGRADE, WEBSOCKET) or not BODY_FIELDS.isdisjoint(fields)


def without_offer(method: bytes, target: bytes, version: str, fields: dict[bytes, bytes]) -> bytes:
    """Rebuild the bytes of a request head without its `Upgrade` field."""
    lines = b"".join(b"%b: %b\r\n" % (name, value) for name, value in fields.items() if name != b"upgrade")
    return b"%b %b HTTP/%b\r\n%b\r\n" % (method, target, version.encode("ascii"), lines)


def head_too_large(name: str) -> LimitExceeded:
    return LimitExceeded(f"the request head exceeds {name} ({getattr(limits, name)})")
