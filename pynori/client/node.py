"""A client's view of one server node: its pool of connections, and whether and how fast it responds.

`Node.send` sends a `Call` to that one node and returns a `Reply`, or raises `NoAnswer`. Choosing among nodes and
failing over are left to `router.py`. A node's *ticket* is the prefix that it issues for the request ids of writes
(`writes.py`).
"""

from __future__ import annotations

import os
import socket
import weakref
from collections.abc import Callable, Generator, Iterable, Mapping
from typing import Any

import msgspec

from pynori import limits
from pynori.api.backend import idle_work
from pynori.api.cancellation import current_cancellation
from pynori.client.hello import BUILD_PATH, check_build, check_response, is_of_server
from pynori.documents.wire import CLUSTER_FIELD, LITERAL_IDS_FIELD, Counts
from pynori.errors import CODE_FIELD, NodesNotReachable, ProtocolMismatch, PynoriError, code_of_wire_name, error_of_code
from pynori.protocol.fields import HELLO, HELLO_FIELD, HELLO_KEY, join_identity
from pynori.runtime.net.address import Address
from pynori.runtime.net.http_connection import END_MARK_FIELD, MARK_STREAMED, Connection
from pynori.runtime.net.sockets import ClientTls, dial_blocking
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.threadsafe.idle_pool import IdlePool
from pynori.runtime.time.clock import SystemClock

# A member of a strong database whose response is late by the first time must show within the second that it runs.
_LATE_MS = 1_000
_ALIVE_MS = 2_000
_WATCHED_SIZE_BYTES_MAX = 32 * limits.KIB  # A larger body may itself take longer to send.
_now_ms = SystemClock().monotonic_ms

# Maps the properties of an error response to the attributes of the exception.
ATTRIBUTES = {
    "DocumentPath": "path", "SchemaPath": "rule",
    "Rule": "rule", "UniqueFields": "fields", "HasMoreOwners": "has_more_owners", "Line": "line", "Column": "column",
    "Id": "document_id", "DocId": "document_id", "ExpectedChangeVector": "expected", "ActualChangeVector": "actual",
    "LargestEtag": "largest_etag", "IndexDefinitionProperty": "property_name", "ProblematicText": "problematic_text",
}  # fmt: skip


class Call(msgspec.Struct, frozen=True):
    """A request."""

    method: str
    path: str
    body: bytes | Iterable[bytes] | None = None
    more_ms: int = 0  # how much longer than the client's timeout the response may take
    streams: bool = False
    tells_ticket: bool = False  # the response has the node's ticket, if the node takes request ids
    document_id: str = ""  # In a sharded database, the node that has this document is tried first.
    tells_stamp: bool = False  # the response to this query says which documents it has read, if the node can
    is_optional: bool = False  # The caller can do without it, and gets a 403 or a 405 as a response, as it gets a 404.
    is_load: bool = False  # It reads documents by their ids.
    is_commit: bool = False  # The caller's `idle_work` runs while the node handles it.
    may_span_shards: bool = False  # It goes to the node of `document_id`, but addresses the whole database.


class Reply(msgspec.Struct):
    """A response. `fields` holds its headers by lower-case name, and `pieces` yields the body of a streamed one."""

    status: int
    fields: dict[str, str]
    body: bytes
    pieces: Generator[bytes] | None = None

    def json(self) -> Any:
        return msgspec.json.decode(self.body)

    def error(self) -> PynoriError:
        """Return the exception that the server has raised, rebuilt from the code, message and fields of this
        response.
        """
        try:
            error_json = msgspec.json.decode(self.body, type=dict[str, Any])
        except msgspec.DecodeError, UnicodeDecodeError:
            error_json = {}
        message = str(
            error_json.get("Message") or f"the response is {self.status} {self.body[:200].decode(errors='replace')}"
        )
        attributes = {name: error_json[key] for key, name in ATTRIBUTES.items() if error_json.get(key) is not None}
        if "database-missing" in self.fields:
            attributes["name"] = self.fields["database-missing"]
        code = self.fields.get(CODE_FIELD.lower()) or code_of_wire_name(str(error_json.get("Type")), self.status)
        return error_of_code(code, message, attributes)


class NoAnswer(Exception):
    """A node did not respond. If `was_sent`, it may have carried out the request; if `is_pending`, it still may."""

    def __init__(self, message: str, was_sent: bool, is_pending: bool = False) -> None:
        super().__init__(message)
        self.was_sent = was_sent
        self.is_pending = is_pending


class OtherProtocol(NoAnswer):
    """A node has another protocol number. It counts as failed, and `mismatch` is raised if no other node serves."""

    def __init__(self, mismatch: ProtocolMismatch, was_sent: bool) -> None:
        super().__init__(mismatch.message, was_sent)
        self.mismatch = mismatch


class Node:
    """A server node with its idle connections. Any thread may send requests to it."""

    def __init__(
        self, address: Address, tls: ClientTls | None = None, cluster_id: str = "", database_id: str = ""
    ) -> None:
        """With these ids, a server refuses each request that would reach another cluster or another database."""
        self.url = str(address)
        self.identity = join_identity(cluster_id, database_id)
        self.has_failed = False
        self.is_member = True  # it is a full member of the database's group
        self.answer_ms = 0.0  # the moving average of the probes' response times
        self.has: Counts = {}  # the change vector of the writes that it is known to have
        # The prefix that the node has issued for request ids. "": it takes no request ids. None: it was not asked yet.
        self.ticket: str | None = None
        self._is_identified = False  # Its responses lack the protocol number, but its build has been accepted.
        self._address = address
        self._tls = tls
        self._idle: IdlePool[Connection] = IdlePool()

    def close(self) -> None:
        while connection := self._idle.take():
            connection.close()

    __del__ = close

    def send(
        self, call: Call, timeout_ms: int, fields: Mapping[str, str] | None = None, is_watched: bool = False
    ) -> Reply:
        """Send one request to this node and return its response. Raise NoAnswer if none comes, or OtherProtocol.

        With `is_watched`, the wait ends early if the node is frozen.
        """
        reply = self._send(call, timeout_ms, fields, is_watched)
        if reply.fields.get(HELLO_KEY) != HELLO:
            self._check_protocol(call, reply, timeout_ms)
        return reply

    def _check_protocol(self, call: Call, reply: Reply, timeout_ms: int) -> None:
        """Raise OtherProtocol if a response is that of Pynori with another protocol number, or with none."""
        was_sent = reply.status < 400 and call.method != "GET"
        try:
            if check_response(self.url, reply.fields) or self._is_identified or not is_of_server(reply.fields):
                return
            build = self._send(Call("GET", BUILD_PATH), timeout_ms, None, False)
            check_build(self.url, build.body)
            self._is_identified = build.status == 200
        except ProtocolMismatch as mismatch:
            raise OtherProtocol(mismatch, was_sent) from None
        except NoAnswer as error:
            raise NoAnswer(str(error), was_sent=True) from error

    def _send(self, call: Call, timeout_ms: int, fields: Mapping[str, str] | None, is_watched: bool) -> Reply:
        fields = {**(fields or {}), END_MARK_FIELD: MARK_STREAMED, HELLO_FIELD: HELLO}
        if self.identity:
            fields[CLUSTER_FIELD] = self.identity
        if call.body is not None:
            fields[LITERAL_IDS_FIELD] = "true"
        connection = self._connection(timeout_ms)
        wait_ms = timeout_ms + call.more_ms
        try:
            if (cancellation := current_cancellation()) is None:
                reply = self._ask(connection, call, fields, wait_ms, is_watched)
            else:
                with cancellation.stopping(connection.abort):
                    reply = self._ask(connection, call, fields, wait_ms, is_watched)
        except BaseException as error:
            connection.close()
            if isinstance(error, OSError):
                message = f"{self.url} did not respond: {str(error) or type(error).__name__}"
                raise NoAnswer(message, True, isinstance(error, TimeoutError)) from error
            raise
        if call.streams and reply.status == 200:
            reply.pieces = self._pieces(connection)
            next(reply.pieces)  # Start the generator, so that closing it will release the connection.
        elif connection.is_reusable:
            self._idle.put(connection)
        return reply

    def _ask(
        self, connection: Connection, call: Call, fields: Mapping[str, str], wait_ms: int, is_watched: bool
    ) -> Reply:
        """Send a request, and return its response, or only the head of a streamed one. Raises OSError."""
        body = call.body or b""
        meanwhile = idle_work.get() if call.is_commit else None
        if is_watched and isinstance(body, bytes) and len(body) <= _WATCHED_SIZE_BYTES_MAX:
            status, head = self._ask_watched(connection, call, fields, wait_ms, meanwhile)
        else:
            connection.timeout_ms = wait_ms
            status, head = connection.ask(call.method, call.path, call.body, fields, None, meanwhile)
        if call.streams and status == 200:
            return Reply(status, head, b"")
        content = connection.read_body()
        if call.method != "HEAD":
            connection.require_complete(content)
        return Reply(status, head, content)

    def _ask_watched(
        self,
        connection: Connection,
        call: Call,
        fields: Mapping[str, str],
        wait_ms: int,
        meanwhile: Callable[[], None] | None,
    ) -> tuple[int, dict[str, str]]:
        """As `Connection.ask`, but stop waiting if the node is frozen."""
        deadline_ms = _now_ms() + wait_ms

        def keeps_waiting() -> bool:
            return _now_ms() < deadline_ms and not self._is_frozen()

        connection.timeout_ms = min(wait_ms, _LATE_MS)
        head = connection.ask(call.method, call.path, call.body, fields, keeps_waiting, meanwhile)
        connection.timeout_ms = wait_ms
        return head

    def _is_frozen(self) -> bool:
        """Return whether the node ignores a request. One that refuses it is stopping, and finishes what it has."""
        deadline_ms = _now_ms() + _ALIVE_MS
        try:
            self.send(Call("GET", "/setup/alive"), _ALIVE_MS)
        except NoAnswer:
            return _now_ms() >= deadline_ms
        return False

    def dial(self, host: str, port: int, timeout_ms: int) -> socket.socket:
        """Open a connection to another address of this node, with the same TLS settings. Raises OSError."""
        return dial_blocking(Address(self._address.scheme, host, port), timeout_ms, self._tls)

    @property
    def has_token(self) -> bool:
        return self._tls is not None and bool(self._tls.token)

    def upgrade(self, path: str, protocol: str, timeout_ms: int) -> socket.socket:
        """Return a new connection that a request has switched to another protocol. Raises: OSError."""
        connection = Connection(dial_blocking(self._address, timeout_ms, self._tls), self._address, self._tls)
        try:
            connection.upgrade(path, protocol)
        except BaseException:
            connection.close()
            raise
        return connection.socket

    def _connection(self, timeout_ms: int) -> Connection:
        """Return an idle connection that is still open, or a new one. Raises NoAnswer if the node cannot be reached."""
        while connection := self._idle.take():
            if not connection.is_readable():  # Otherwise the server has closed it.
                return connection
            connection.close()
        try:
            connected = run_blocking(dial_blocking, self._address, min(timeout_ms, limits.NODE_CONNECT_MS), self._tls)
        except (ConnectionError, ValueError) as error:
            raise NoAnswer(str(error), False) from error
        return Connection(connected, self._address, self._tls)

    def _pieces(self, connection: Connection) -> Generator[bytes]:
        """Yield the body of a streamed response, and then release the connection.

        `send` takes the first, empty piece.
        """
        process_id = os.getpid()
        # The finalizer keeps the connection reachable. Otherwise, the garbage collection that ends an abandoned stream
        # would also close its socket, after that has returned to the pool.
        keeper = weakref.finalize(Node, connection.close)
        keeper.atexit = False
        try:
            yield b""
            yield from connection.pieces()
        except OSError as error:
            connection.close()
            raise NodesNotReachable(f"the stream from {self.url} was interrupted: {error!r}") from error
        finally:
            keeper.detach()
            if connection.skip_body() and os.getpid() == process_id:
                self._idle.put(connection)
            else:
                connection.close()
