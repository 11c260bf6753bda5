"""A small blocking HTTP client of one server, and helpers that build the paths of requests.

The client keeps one connection open, and does not fail over. For an error response, it raises RequestFailed with the
server's message. The server may be RavenDB. If it is Pynori with another protocol number, every request fails in the
same way, and changes nothing.
"""

from __future__ import annotations

import re
import socket
import ssl
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any
from urllib.parse import quote, quote_plus

import msgspec

from pynori import limits
from pynori.client.hello import BUILD_PATH, check_build, check_response, is_of_server
from pynori.documents.wire import LITERAL_IDS_FIELD
from pynori.errors import CODE_FIELD, ProtocolMismatch
from pynori.protocol.fields import HELLO, HELLO_FIELD
from pynori.runtime.net.address import Address, with_scheme
from pynori.runtime.net.http_connection import END_MARK_FIELD, MARK_ALWAYS, Connection
from pynori.runtime.net.sockets import ClientTls, dial_blocking

JSON = "application/json; charset=utf-8"
_DATABASES_CACHED = 256
_is_plain = re.compile(r"[A-Za-z0-9_.~/-]*").fullmatch


class ServerNotReachable(Exception):
    """No server answers at the address, or the connection has ended before the answer."""


class RequestFailed(Exception):
    """The server has responded with an error. `wire_name` is its .NET type name, and `code` that of its class in
    `pynori.errors`. Either is "" if the server has not told it.
    """

    def __init__(
        self, status: int, wire_name: str, message: str, body: dict[str, Any] | None = None, code: str = ""
    ) -> None:
        super().__init__(message)
        self.code = code
        self.body = body or {}
        self.status = status
        self.wire_name = wire_name


class HttpClient:
    """A client of one server. Only one thread may use it at a time."""

    def __init__(self, url: str, timeout_ms: int = limits.CLIENT_TIMEOUT_MS, tls: ClientTls | None = None) -> None:
        try:
            self._address = Address.parse(with_scheme(url))
        except ValueError as error:
            raise ServerNotReachable(str(error)) from None
        self.url = str(self._address)
        self.is_secure = self._address.is_secure
        self.tls = tls  # for an https address
        self._timeout_ms = timeout_ms
        self._connection: Connection | None = None
        self._is_accepted = False  # The server of this connection is known to be RavenDB, or to have our protocol.

    def __enter__(self) -> HttpClient:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def request(
        self, method: str, path: str, body: bytes | Iterator[bytes] | None = None, content_type: str = JSON
    ) -> bytes:
        """Send a request, and return the body of the response.

        Raises RequestFailed for a status of 400 or more, and ServerNotReachable if no response comes.
        """
        return self._content(self._send(method, path, body, content_type), path)

    def get_json(self, path: str) -> Any:
        return self.call("GET", path)

    def call(self, method: str, path: str, value: object = None) -> Any:
        """Send `value` as JSON, and return the decoded response. None stands for no body, in both directions.

        Raises the errors of `request`.
        """
        content = self.request(method, path, None if value is None else msgspec.json.encode(value))
        return msgspec.json.decode(content) if content else None

    def stream(self, method: str, path: str, body: bytes | None = None) -> Iterator[bytes]:
        """Yield the body of the response in pieces. Raises the errors of `request`, also between two pieces."""
        connection = self._send(method, path, body)
        try:
            yield from connection.pieces()
        except OSError as error:
            raise self._lost(error) from error
        finally:
            if not connection.is_reusable:
                connection.close()

    @property
    def had_end_mark(self) -> bool:
        """Whether the last response had an end mark, which shows that its body is complete.

        RavenDB sends none.
        """
        return self._connection is not None and bool(self._connection.end_mark)

    @property
    def is_end_evident(self) -> bool:
        """Whether `stream` raises if the last response is cut, whatever its format."""
        return self._connection is not None and self._connection.is_end_evident

    def _send(
        self, method: str, path: str, body: bytes | Iterator[bytes] | None, content_type: str = JSON
    ) -> Connection:
        """Send a request, and return the connection, from which the body of the successful response is still to be
        read.
        """
        if self._connection is None or not self._connection.is_reusable:
            self._is_accepted = False
        try:
            if method != "GET" and not self._is_accepted:  # A server without a protocol number would carry it out.
                self._check_build()
            connection, fields = self._ask(method, path, body, content_type)
            if not check_response(self.url, fields) and not self._is_accepted and is_of_server(fields):
                with HttpClient(self.url, self._timeout_ms, self.tls) as other:
                    other._check_build()
        except ProtocolMismatch as error:
            self.close()
            raise RequestFailed(error.status, error.wire_name, error.message, code=error.code) from None
        self._is_accepted = True
        if connection.status >= 400:
            code = fields.get(CODE_FIELD.lower(), "")
            raise _failure(connection.status, self._content(connection, path), code)
        return connection

    def _check_build(self) -> None:
        """Ask what the server is, and raise ProtocolMismatch if it is Pynori with another protocol number."""
        connection, fields = self._ask("GET", BUILD_PATH, None, JSON)
        has_number = check_response(self.url, fields)
        content = self._content(connection, BUILD_PATH)
        if connection.status >= 500 and not has_number:  # An overloaded server, or a proxy, has not said what it is.
            raise _failure(connection.status, content, fields.get(CODE_FIELD.lower(), ""))
        check_build(self.url, content)
        self._is_accepted = True

    def _ask(
        self, method: str, path: str, body: bytes | Iterator[bytes] | None, content_type: str
    ) -> tuple[Connection, dict[str, str]]:
        """Send a request, and return its connection with the header fields of the response."""
        connection = earlier = self._connection
        if connection is None or not connection.is_reusable:
            self.close()
            connection = self._connection = Connection(self._dial(), self._address, self.tls)
        fields = {END_MARK_FIELD: MARK_ALWAYS, HELLO_FIELD: HELLO}
        if body is not None:
            fields |= {"Content-Type": content_type, LITERAL_IDS_FIELD: "true"}
        try:
            return connection, connection.ask(method, path, body, fields)[1]
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError, ssl.SSLZeroReturnError) as error:
            if connection is earlier and method in ("GET", "PUT") and not isinstance(body, Iterator):
                # The server had closed the idle connection, and another one may be in its place.
                self._is_accepted = False
                if method == "PUT":
                    self._check_build()
                return self._ask(method, path, body, content_type)
            raise self._lost(error) from error
        except OSError as error:
            raise self._lost(error) from error

    def _content(self, connection: Connection, path: str) -> bytes:
        pieces, size_bytes = [], 0
        try:
            for piece in connection.pieces():
                pieces.append(piece)
                size_bytes += len(piece)
                if size_bytes > limits.CLIENT_RESPONSE_SIZE_BYTES_MAX:
                    self.close()
                    message = f"the response of {path} is larger than CLIENT_RESPONSE_SIZE_BYTES_MAX"
                    raise RequestFailed(connection.status, "", message)
            content = b"".join(pieces)
            connection.require_complete(content)
        except OSError as error:
            raise self._lost(error) from error
        return content

    def _dial(self) -> socket.socket:
        try:
            return dial_blocking(self._address, self._timeout_ms, self.tls)
        except (ConnectionError, ValueError) as error:
            raise ServerNotReachable(str(error)) from error

    def _lost(self, error: Exception) -> ServerNotReachable:
        self.close()
        return ServerNotReachable(f"no response from {self.url}: {error or type(error).__name__}")


def escape(value: object) -> str:
    """Return a value as `urlencode` writes it. Most ids take a faster way."""
    if type(value) is str and _is_plain(value):
        return value.replace("/", "%2F")
    if type(value) is int:
        return str(value)
    return quote_plus(value if isinstance(value, bytes) else str(value))


def with_query(path: str, **query: object) -> str:
    """Return `path?key=value`, with escaped values. A key whose value is None is left out."""
    given = [f"{escape(key)}={escape(value)}" for key, value in query.items() if value is not None]
    return f"{path}?{'&'.join(given)}" if given else path


def database_path(database: str, path: str, query: Mapping[str, object] | None = None) -> str:
    """Return `/databases/{database}{path}?query`, with escaped values."""
    path = _root_of(database) + path
    return with_query(path, **query) if query else path


@lru_cache(_DATABASES_CACHED)
def _root_of(database: str) -> str:
    return f"/databases/{quote(database, safe='')}"


def _failure(status: int, content: bytes, code: str) -> RequestFailed:
    """Return the exception for an error response.

    A server's body is an object with Type, Message and Error. That of a proxy may be anything.
    """
    try:
        body = msgspec.json.decode(content)
    except msgspec.DecodeError, UnicodeDecodeError:
        body = None
    if not isinstance(body, dict):
        return RequestFailed(
            status, "", f"the server responded with {status}: {content[:200].decode('utf-8', 'replace')}"
        )
    message = body.get("Message") or body.get("Error") or f"the server responded with {status}"
    return RequestFailed(status, str(body.get("Type") or ""), str(message), body, code)
