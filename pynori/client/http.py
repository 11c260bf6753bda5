"""A small blocking HTTP client of one server, and helpers that build the paths of requests.

The client keeps one connection open, and does not fail over. For an error response, it raises RequestFailed with the
server's message. The server may be RavenDB. If it is Pynori with another protocol number, every request fails in the
same way, and changes nothing.

A client with `identities` keeps to each database that it has begun to use. Before its first request to a database, it
asks for that database's identity (`protocol/fields.py`), and names it in all later ones. A server then refuses them if
the name has passed to another database, or the address to another cluster. RavenDB tells no identity, and gets none.
"""

from __future__ import annotations

import re
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any
from urllib.parse import parse_qs, quote, quote_plus, unquote

import msgspec

from pynori import limits
from pynori.client.hello import BUILD_PATH, check_build, check_response, is_of_server
from pynori.documents.wire import CLUSTER_FIELD, LITERAL_IDS_FIELD
from pynori.errors import CODE_FIELD, DatabaseDoesNotExist, ProtocolMismatch
from pynori.letters import to_lower
from pynori.protocol.fields import HELLO, HELLO_FIELD, LOOKUP_PATHS, is_bound_by_name, join_identity
from pynori.runtime.net.address import Address, with_scheme
from pynori.runtime.net.http_connection import END_MARK_FIELD, MARK_ALWAYS, Connection
from pynori.runtime.net.sockets import ClientTls, dial_blocking

JSON = "application/json; charset=utf-8"
_DATABASES_CACHED = 256
_DATABASE_ROOT = "/databases/"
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


class _Identified(msgspec.Struct, rename="pascal"):
    """The ids in a topology. RavenDB's has neither."""

    cluster_id: str = ""
    database_identity: str = ""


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
        # The identities of the databases in use, by `_key_of` their names. Clients that work together share one dict.
        # With None, a request reaches whichever database has the name.
        self.identities: dict[str, str] | None = None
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
            lost = self._lost(error)
            if not isinstance(error, TimeoutError):
                self._report_deletion(_database_in(method, path))
            raise lost from error
        finally:
            if not connection.is_reusable:
                connection.close()

    def keep_to(self, database: str) -> None:
        """Let all later requests reach only the database that has this name now, unless one is in use already.

        The first request to a database does this by itself. One that administers it does not, because it must also work
        on a node that tells no topology. Raises the errors of `request`.
        """
        if self.identities is None or _key_of(database) in self.identities:
            return
        path = with_query(
            "/topology", name=database, cluster="true", identity="true", confirmWithinMs=self._timeout_ms // 2
        )
        content = self._content(self._exchange("GET", path, None, JSON, ""), path)
        try:
            ids = msgspec.json.decode(content, type=_Identified)
        except msgspec.DecodeError, UnicodeDecodeError:  # This is not a response of Pynori.
            ids = _Identified()
        self.identities[_key_of(database)] = join_identity(ids.cluster_id, ids.database_identity)

    def _identity_for(self, method: str, path: str) -> str:
        """Return the identity that a request must name, or "". Ask for it at the first request to a database."""
        if self.identities is None or not (database := _database_in(method, path)):
            return ""
        if path.startswith(_DATABASE_ROOT) or path.partition("?")[0] in LOOKUP_PATHS:
            try:
                self.keep_to(database)
            except RequestFailed as error:
                # Pynori gets no write without an identity. Any other request gets the response of its own route.
                if error.code and error.status >= 500 and method != "GET":
                    raise
        return self.identities.get(_key_of(database), "")

    def _report_deletion(self, database: str) -> None:
        """Raise RequestFailed if a database in use is gone. A server can only cut the streams of such a database."""
        if not self.identities or not self.identities.get(_key_of(database)):
            return
        try:
            with suppress(ServerNotReachable):
                self.request("GET", with_query("/topology", name=database))
        except RequestFailed as error:
            if error.code == DatabaseDoesNotExist.code:
                message = f"the database was deleted while it was being read. {error}"
                raise RequestFailed(error.status, error.wire_name, message, error.body, error.code) from error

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
        return self._exchange(method, path, body, content_type, self._identity_for(method, path))

    def _exchange(
        self, method: str, path: str, body: bytes | Iterator[bytes] | None, content_type: str, identity: str
    ) -> Connection:
        """Do the work of `_send` for a request whose identity is settled."""
        if self._connection is None or not self._connection.is_reusable:
            self._is_accepted = False
        try:
            if method != "GET" and not self._is_accepted:  # A server without a protocol number would carry it out.
                self._check_build()
            connection, fields = self._ask(method, path, body, content_type, identity)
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
        self, method: str, path: str, body: bytes | Iterator[bytes] | None, content_type: str, identity: str = ""
    ) -> tuple[Connection, dict[str, str]]:
        """Send a request, and return its connection with the header fields of the response."""
        connection = earlier = self._connection
        if connection is None or not connection.is_reusable:
            self.close()
            connection = self._connection = Connection(self._dial(), self._address, self.tls)
        fields = {END_MARK_FIELD: MARK_ALWAYS, HELLO_FIELD: HELLO}
        if identity:
            fields[CLUSTER_FIELD] = identity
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
                return self._ask(method, path, body, content_type, identity)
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


def _database_in(method: str, path: str) -> str:
    """Return the name of the database that a request is about, or ""."""
    route, _, query = path.partition("?")
    if route.startswith(_DATABASE_ROOT):
        return unquote(route.removeprefix(_DATABASE_ROOT).partition("/")[0])
    return parse_qs(query).get("name", [""])[0] if is_bound_by_name(method, route) else ""


def _key_of(database: str) -> str:
    """Return the key of a database's identity. A shard, such as `shop$0`, has the identity of its database."""
    return to_lower(database.partition("$")[0])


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
