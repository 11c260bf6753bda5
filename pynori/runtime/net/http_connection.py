"""A blocking HTTP/1.1 client connection, which sends one request at a time and reads its response.

It replaces `http.client`, which takes longer to parse the headers than the server takes for a small query. That module
also sends a body separately from its headers, which costs the server two reads. Here httptools parses the responses.

When the server aborts a streamed response, a proxy may still end it cleanly, so that it looks complete. A client can
therefore ask for an *end mark*, a string that the server names in a header and appends to the complete body.

Every failure, including a missing end mark, is an OSError, after which the caller must close the connection.
"""

from __future__ import annotations

import re
import socket
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from io import BytesIO

import httptools
import msgspec

from pynori.letters import to_lower
from pynori.limits import REQUEST_HEAD_SIZE_BYTES_MAX, STREAM_CHUNK_SIZE_BYTES
from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.net.waiting_socket import WaitingSocket

# A request with this header field asks for a mark at the end of the body. The same field of the response names it.
END_MARK_FIELD = "Pynori-End-Mark"
MARK_STREAMED = "streamed"  # only if the body is made while it is sent
MARK_ALWAYS = "always"  # for a body whose format has no end of its own

_INCOMPLETE = "the response is incomplete. If the server failed while sending it, its log has the reason"
_MARK_NAME = END_MARK_FIELD.lower()
_OWN_SERVER_NAMES = ("", "Kestrel")  # Pynori sends no Server field, and RavenDB names its web server
_FIELD_SETS_CACHED = 64
_CLOSING_BRACKETS = {b"{": b"}", b"[": b"]"}
_is_target = re.compile(r"[!-~]+").fullmatch
_is_value = re.compile(r"[\t -~\x80-\xff]*").fullmatch


class Incoming:
    """The part of a response that has arrived. `fields` has its headers by lower-case name. The parser calls `on_*`."""

    __slots__ = ("_head", "fields", "has_ended", "keeps_alive", "on_body", "on_header", "parser", "pieces", "status")

    def __init__(self) -> None:
        self.status = 0  # until the head is complete
        self.fields: dict[str, str] = {}
        self.pieces: list[bytes] = []
        self.has_ended = self.keeps_alive = False
        self._head: dict[bytes, bytes] = {}
        # The frequent callbacks run no Python code, so their two containers must never be replaced.
        self.on_header = self._head.__setitem__
        self.on_body = self.pieces.append
        self.parser = httptools.HttpResponseParser(self)

    def on_message_begin(self) -> None:
        if self.status:
            raise ConnectionError("the server sent a second response")
        self._head.clear()

    def on_headers_complete(self) -> None:
        status = self.parser.get_status_code()
        self.status = status if status >= 200 else 0  # The real response follows an informational one.
        self.keeps_alive = self.parser.should_keep_alive()
        self.fields = fields = {}
        for name, value in self._head.items():
            fields[to_lower(name.decode("latin-1"))] = value.decode("latin-1").rstrip()

    def on_message_complete(self) -> None:
        self.has_ended = self.status != 0


class Connection(WaitingSocket):
    """Owns a connected socket. One thread may use it at a time. With TLS, each request carries the token of `tls`."""

    def __init__(self, connected: socket.socket, address: Address, tls: ClientTls | None = None) -> None:
        super().__init__(connected)
        host = f"[{address.host.partition('%')[0]}]" if ":" in address.host else address.host.encode("idna").decode()
        self._own_fields = f"Host: {host}:{address.port}\r\nAccept-Encoding: identity\r\n"
        if tls is not None and tls.token and address.is_secure:
            self._own_fields += f"Authorization: Bearer {tls.token}\r\n"
        self._answer = Incoming()
        self.is_reusable = True  # it is open, and the last response has been read to its end

    @property
    def status(self) -> int:
        """The status code of the last response."""
        return self._answer.status

    @property
    def end_mark(self) -> str:
        """The mark with which the body of the last response must end, or "" if the server has named none."""
        return self._answer.fields.get(_MARK_NAME, "") if self.status == 200 else ""

    @property
    def is_end_evident(self) -> bool:
        """Whether `pieces` is certain to raise if the body of the last response is truncated, whatever its format.

        Chunked encoding reveals a truncation only if the server itself has made the chunks. A proxy that speaks
        HTTP/1.0 to the server makes its own, and ends them cleanly.
        """
        fields = self._answer.fields
        if "content-length" in fields or self.end_mark:
            return True
        is_proxied = "via" in fields or fields.get("server", "") not in _OWN_SERVER_NAMES
        return "transfer-encoding" in fields and not is_proxied

    def close(self) -> None:
        self.is_reusable = False
        self.socket.close()

    def abort(self) -> None:
        """End the wait of the thread that uses the connection. Any thread may call it."""
        socket.socket.shutdown(self.socket, socket.SHUT_RDWR)

    def ask(
        self,
        method: str,
        target: str,
        body: bytes | Iterable[bytes] | None,
        fields: Mapping[str, str],
        keeps_waiting: Callable[[], bool] | None = None,
        meanwhile: Callable[[], None] | None = None,
    ) -> tuple[int, dict[str, str]]:
        """Send a request, and return the status and headers of its response. `pieces` then reads the body.

        `keeps_waiting` is asked each time that the socket times out before the head of the response is complete.
        `meanwhile` is called as soon as the request is sent.

        Raises ConnectionResetError if the connection is closed before any byte of the response has arrived.
        """
        field_lines = _lines_of(*fields.items())
        if field_lines is None or not _is_target(target):
            raise ConnectionError("the path or a header field has characters that HTTP does not allow")
        self.is_reusable = False
        if body is None and method in ("PATCH", "POST", "PUT"):
            body = b""
        self._send(f"{method} {target} HTTP/1.1\r\n{self._own_fields}{field_lines}".encode("latin-1"), body)
        if meanwhile is not None:
            meanwhile()
        response = self._answer
        response.status = 0
        response.has_ended = False
        head_bytes = 0
        while not response.status:
            if head_bytes > REQUEST_HEAD_SIZE_BYTES_MAX:
                raise ConnectionError("the response headers are too long")
            try:
                size = self._receive()
            except TimeoutError:
                if keeps_waiting is not None and keeps_waiting():
                    continue
                raise
            if not size:
                error_class = ConnectionError if head_bytes else ConnectionResetError
                raise error_class("the connection was closed")
            head_bytes += size
        if method == "HEAD":
            # The old parser would wait for a body, so replace it.
            response.parser = httptools.HttpResponseParser(response)
            response.has_ended = True
            response.fields.pop(_MARK_NAME, None)
        return response.status, response.fields

    def upgrade(self, target: str, protocol: str) -> None:
        """Switch the socket to a protocol in which the client speaks first, or raise ConnectionError."""
        self.is_reusable = False
        head = f"GET {target} HTTP/1.1\r\n{self._own_fields}Connection: Upgrade\r\nUpgrade: {protocol}\r\n"
        self._send(head.encode("latin-1"), None)
        response = b""
        while b"\r\n\r\n" not in response and len(response) <= REQUEST_HEAD_SIZE_BYTES_MAX:
            data = self.receive(STREAM_CHUNK_SIZE_BYTES)
            if not data:
                raise ConnectionError("the connection was closed")
            response += data
        if not response.startswith(b"HTTP/1.1 101"):
            status_line = response.partition(b"\r\n")[0][:80].decode("latin-1")
            raise ConnectionError(f"the upgrade got '{status_line}'. A proxy must pass on Upgrade and Connection.")
        self.socket.settimeout(self.timeout_ms / 1_000)

    def read_body(self) -> bytes:
        """Return all that `pieces` would yield."""
        response = self._answer
        if not (response.has_ended and response.keeps_alive) or _MARK_NAME in response.fields:
            received = BytesIO()  # unlike a join, it does not need the memory twice
            received.writelines(self.pieces())
            return received.getvalue()
        body = b"".join(response.pieces)
        response.pieces.clear()
        self.is_reusable = True
        return body

    def skip_body(self) -> bool:
        """Drop what has arrived of the response, without waiting, and return whether the connection can be reused."""
        response = self._answer
        response.pieces.clear()
        self.is_reusable = response.has_ended and response.keeps_alive and self.socket.fileno() >= 0
        return self.is_reusable

    def pieces(self) -> Iterator[bytes]:
        """Yield the body of the response as it arrives, without its end mark."""
        mark = self.end_mark
        return self._pieces_before(mark.encode("latin-1")) if mark else self._framed_pieces()

    def require_complete(self, body: bytes) -> None:
        """Raise ConnectionError if the body of the last response is only the beginning of its JSON or MessagePack.

        The framing may be that of a proxy, which need not name itself. So the body is parsed, unless it has an end
        mark, or has a length and ends as it should. Pynori's own responses have one of the two.
        """
        fields = self._answer.fields
        if "content-length" in fields and not _lacks_closing_bracket(body):
            return
        if self.status not in (200, 201) or self.end_mark or "attachment-hash" in fields:
            return
        if _is_truncated(body, fields.get("content-type", "").partition(";")[0]):
            raise ConnectionError(_INCOMPLETE)

    def _pieces_before(self, mark: bytes) -> Iterator[bytes]:
        """Yield the body, holding back its last bytes, and raise ConnectionError unless those are the end mark."""
        held = b""
        for piece in self._framed_pieces():
            held += piece
            if len(held) > len(mark):
                yield held[: -len(mark)]
                held = held[-len(mark) :]
        if held != mark:
            raise ConnectionError(_INCOMPLETE)

    def _framed_pieces(self) -> Iterator[bytes]:
        """Yield the body as HTTP delimits it, with any end mark. Close the connection unless it can be reused."""
        response = self._answer
        while response.pieces or not response.has_ended:
            if response.pieces:
                piece = b"".join(response.pieces)
                response.pieces.clear()
                yield piece
            elif not self._receive():
                if "content-length" in response.fields or "transfer-encoding" in response.fields:
                    raise ConnectionError(_INCOMPLETE)
                break
        self.is_reusable = response.has_ended and response.keeps_alive
        if not self.is_reusable:
            self.close()

    def _send(self, head: bytes, body: bytes | Iterable[bytes] | None) -> None:
        """Finish the head with the body's framing, and send both. An iterable is sent in chunks."""
        if body is None:
            self.send_all(head + b"\r\n")
        elif not isinstance(body, (bytes, bytearray, memoryview)):
            self.send_all(head + b"Transfer-Encoding: chunked\r\n\r\n")
            for piece in filter(None, body):
                self.send_all(b"%x\r\n%b\r\n" % (len(piece), piece))
            self.send_all(b"0\r\n\r\n")
        else:
            self.send_all(head + b"Content-Length: %d\r\n\r\n" % len(body) + body[:STREAM_CHUNK_SIZE_BYTES])
            if len(body) > STREAM_CHUNK_SIZE_BYTES:
                self.send_all(memoryview(body)[STREAM_CHUNK_SIZE_BYTES:])

    def _receive(self) -> int:
        """Parse the next bytes; returns how many, 0 at the end of the connection."""
        data = self.receive(STREAM_CHUNK_SIZE_BYTES)
        try:
            if sys.exception() is None:
                self._answer.parser.feed_data(data)
            else:  # The exception that the caller handles would replace the context below. A new greenlet has none.
                from greenlet import greenlet

                greenlet(self._answer.parser.feed_data).switch(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if error.__context__ is not None:  # The parser wraps what a signal's handler raises.
                raise error.__context__ from None
            raise ConnectionError(f"the response is not HTTP: {data[:40]!r}") from error
        return len(data)


@lru_cache(_FIELD_SETS_CACHED)
def _lines_of(*fields: tuple[str, str]) -> str | None:
    """Return the header lines for names and values, or None if HTTP does not allow a value."""
    if not _is_value("".join([value for _, value in fields])):
        return None
    return "".join([f"{name}: {value}\r\n" for name, value in fields])


def _lacks_closing_bracket(body: bytes) -> bool:
    """Return whether a body begins like a JSON object or array, but does not end like one."""
    closing_bracket = _CLOSING_BRACKETS.get(body[:1])
    return closing_bracket is not None and not body.endswith(closing_bracket)


def _is_truncated(body: bytes, media_type: str) -> bool:
    """Return whether a body ends before its value does. Other defects are left to whoever decodes it."""
    try:
        if media_type == "application/json":
            msgspec.json.decode(body, type=msgspec.Raw)
        elif media_type == "application/msgpack":
            msgspec.msgpack.decode(body, type=msgspec.Raw)
    except msgspec.DecodeError as error:
        return "truncated" in str(error) or not body.rstrip().endswith((b"}", b"]"))
    return False
