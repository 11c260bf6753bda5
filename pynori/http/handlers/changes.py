"""The WebSocket `/changes`: a client says what it watches, and the server sends what has changed.

The client sends one command a message. Each message of the server is a JSON array of confirmations and changes. Writes
never wait for a client: one that falls too far behind is disconnected.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import cast

import msgspec
from websockets import http11
from websockets.datastructures import Headers
from websockets.frames import DATA_OPCODES, CloseCode, Frame
from websockets.protocol import Protocol, Side, State
from websockets.server import ServerProtocol

from pynori import limits
from pynori.errors import BadRequest, InvalidArgument, PynoriError
from pynori.http.core.access import ANYBODY, Caller
from pynori.http.core.head import WEBSOCKET
from pynori.http.core.request import Request
from pynori.http.core.response import Upgrade, encode_json, field
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.server.base.operations import Operation
from pynori.server.parts.changes.feed import NAME_SEPARATOR, ChangeFeed

FEATURES = b'{"TopologyChange":true,"AggressiveCachingChange":true}'
HANDSHAKE_FIELDS = (b"connection", b"upgrade", b"sec-websocket-key", b"sec-websocket-version")
CLOSE_REASON_SIZE_BYTES = 123  # what a close frame holds


class Command(msgspec.Struct, rename="pascal"):
    """`watch-` or `unwatch-` and a subject, with a name if the subject takes one."""

    command: str
    command_id: int | None = None
    param: str | int | None = None
    params: list[str] | None = None  # instead of `param`: a document's id, and the name of one of its extensions


def connect(request: Request) -> Upgrade:
    """Open a WebSocket that reports changes of documents, counters, indexes, operations and the topology."""
    opened = request.open_database()
    opened.changes.check_room()
    accept = accept_handshake(request)
    connection = ChangesConnection(opened.changes, opened.name, request.base_url(), request.caller)
    return Upgrade(WEBSOCKET, connection, accept)


def accept_handshake(request: Request) -> bytes:
    """Return the header field that accepts a WebSocket. Raises BadRequest."""
    fields = request.fields
    given = {name.decode(): fields[name].decode("latin-1") for name in HANDSHAKE_FIELDS if name in fields}
    handshake = ServerProtocol()
    answer = handshake.accept(http11.Request(request.path, Headers(given)))
    if answer.status_code != 101:
        raise BadRequest(f"the request must be a WebSocket handshake: {handshake.handshake_exc}")
    return field("Sec-WebSocket-Accept", answer.headers["Sec-WebSocket-Accept"])


def parse_command(command: Command) -> tuple[bool, str, str | None]:
    """Return whether a command begins a watch, its subject and its name. Raises InvalidArgument."""
    verb, _, subject = to_lower(command.command).partition("-")
    if verb not in ("watch", "unwatch"):
        raise InvalidArgument(f"a command must begin with 'watch-' or 'unwatch-', got '{command.command[:40]}'")
    name = None if command.param is None else str(command.param)
    return verb == "watch", subject, NAME_SEPARATOR.join(command.params) if command.params else name


class ChangesSocket(asyncio.Protocol, ABC):
    """One client's socket after the handshake. A subclass carries out its commands."""

    _transport: asyncio.Transport

    def __init__(self, database_name: str, url: str, caller: Caller) -> None:
        self.url = url
        self._caller = caller
        self._database_name = database_name
        self._loop = asyncio.get_running_loop()
        self._socket = Protocol(Side.SERVER, max_size=limits.CHANGES_COMMAND_SIZE_BYTES_MAX)
        self._command = b""  # the frames so far of a message in several
        self._waiting: list[bytes] = []
        self._sent_at = 0.0
        self._timer: asyncio.Handle | None = None  # of the next message, the next heartbeat, or the end
        self._is_open = True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.send(FEATURES)
        self._flush()
        self._joined()

    def connection_lost(self, failure: Exception | None) -> None:
        self._is_open = False
        self._set_timer(None)
        self._left()

    @abstractmethod
    def _joined(self) -> None:
        """Begin to serve the client."""

    @abstractmethod
    def _left(self) -> None:
        """Release what the client has watched."""

    # ---- commands

    def data_received(self, data: bytes) -> None:
        self._socket.receive_data(data)
        self._write()
        for frame in self._socket.events_received():
            if self._is_open and isinstance(frame, Frame) and frame.opcode in DATA_OPCODES:
                self._command += frame.data
                if frame.fin:
                    text, self._command = self._command, b""
                    self._answer(text)

    @abstractmethod
    def _answer(self, text: bytes) -> None:
        """Carry out a command, and confirm or refuse it."""

    @contextmanager
    def _refusing(self) -> Iterator[None]:
        """Tell the client of an error of its command."""
        try:
            yield
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, PynoriError) as error:
            self.send(encode_json({"Type": "Error", "Exception": f"the command was refused: {error}"}))

    def _confirm(self, command: Command) -> None:
        self.send(encode_json({"CommandId": command.command_id, "Type": "Confirm"}))

    # ---- messages

    def may_follow(self, operation: Operation) -> bool:
        return self.may_follow_owner(operation.owner)

    def may_follow_owner(self, owner: str) -> bool:
        return self._caller.may_follow(self._database_name, owner)

    def send(self, message: bytes) -> None:
        """Queue a JSON object for the next WebSocket message, unless it equals the one queued before it."""
        if not self._is_open:
            return
        if not self._waiting:
            delay_s = self._sent_at + limits.CHANGES_MESSAGE_INTERVAL_MS / 1_000 - self._loop.time()
            self._set_timer(self._loop.call_later(max(0.0, delay_s), self._flush))
        elif self._waiting[-1] == message:
            return
        self._waiting.append(message)

    def end(self, reason: str) -> None:
        """Send what waits, then close."""
        if self._is_open and self._waiting:
            self._flush()
        if self._is_open:
            self._socket.fail(CloseCode.GOING_AWAY, reason.encode()[:CLOSE_REASON_SIZE_BYTES].decode(errors="ignore"))
            self._write()

    def _flush(self) -> None:
        """Send the queued objects as one JSON array. An empty array is the heartbeat."""
        text = b"[%b]" % b",".join(self._waiting)
        self._waiting.clear()
        self._sent_at = self._loop.time()
        self._set_timer(self._loop.call_later(limits.CHANGES_HEARTBEAT_MS / 1_000, self._flush))
        # The Python client takes a quote behind a backslash for the end of the string.
        self._socket.send_text(text.replace(b"\\\\", b"\\u005c").replace(b'\\"', b"\\u0022"))
        self._write()

    def _write(self) -> None:
        """Hand the frames that are ready to the transport."""
        data = b"".join(self._socket.data_to_send())
        transport = self._transport
        if not self._is_open:
            return
        if transport.get_write_buffer_size() > limits.CHANGES_UNREAD_SIZE_BYTES_MAX:
            limit = f"CHANGES_UNREAD_SIZE_BYTES_MAX ({limits.CHANGES_UNREAD_SIZE_BYTES_MAX})"
            log.warn("changes", f"a client is disconnected: its backlog exceeds {limit}", db=self._database_name)
            transport.abort()
        if not transport.is_closing():
            transport.write(data)
        if self._socket.state is not State.OPEN or transport.is_closing():
            self._is_open = False
            self._set_timer(self._loop.call_later(limits.LINGER_MS / 1_000, transport.abort))
            transport.close()

    def _set_timer(self, timer: asyncio.Handle | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = timer


class ChangesConnection(ChangesSocket):
    """A client of an unsharded database, or of one shard."""

    def __init__(self, feed: ChangeFeed, database_name: str, url: str, caller: Caller = ANYBODY) -> None:
        super().__init__(database_name, url, caller)
        self._feed = feed

    def _joined(self) -> None:
        self._feed.join(self)

    def _left(self) -> None:
        self._feed.leave(self)

    def _answer(self, text: bytes) -> None:
        with self._refusing():
            command = msgspec.json.decode(text, type=Command)
            is_watched, subject, name = parse_command(command)
            run = self._feed.watch if is_watched else self._feed.unwatch
            run(self, subject, name)
            self._confirm(command)
