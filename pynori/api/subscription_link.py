"""The connection of a subscription's *worker*, which is the client that consumes its documents.

The worker and the database exchange JSON messages over a socket that any backend can supply
(`pynori/subscriptions/PROTOCOL.md`). After a handshake, the database sends the documents of a batch and then
`EndOfBatch`. The worker acknowledges the batch when it has processed it, and the database confirms that. A batch that
was not acknowledged is delivered again, so after a failure the link simply reconnects, to the next node.
"""

from __future__ import annotations

import contextlib
import math
import os
import socket
import threading
from typing import Any

import msgspec

from pynori import limits
from pynori.api.connected import Connected
from pynori.errors import (
    DatabaseClosed,
    DatabaseDoesNotExist,
    Forbidden,
    NodesNotReachable,
    PynoriError,
    RequestTimeout,
    SubscriptionClosed,
    SubscriptionDoesNotExist,
    SubscriptionInUse,
    Unavailable,
    error_of_code,
)
from pynori.runtime.time.clock import SystemClock

VERSION = 51_000
ENDS: dict[str, type[PynoriError]] = {
    "InUse": SubscriptionInUse, "NotFound": SubscriptionDoesNotExist, "Closed": SubscriptionClosed,
}  # fmt: skip
now_ms = SystemClock().monotonic_ms


class Message(msgspec.Struct, rename="pascal", gc=False):
    type: str = ""
    status: str | None = None
    data: msgspec.Raw = msgspec.Raw(b"{}")
    message: str | None = None
    exception: str | None = None
    code: str = ""


_decode = msgspec.json.Decoder(Message).decode


class _Finished(Exception):
    """Ends the iteration normally: no documents are left, the timeout has passed, or the link was closed."""


class _Redirected(Unavailable):
    """Another node serves the subscription."""

    code = "subscription_redirected"


class Link:
    """One worker's connection, which reconnects whenever that may help.

    Only one thread may use it at a time, but any thread may close it.
    """

    def __init__(self, database: Connected, options: dict[str, Any]) -> None:
        self._database = database
        self._options = options
        self._socket: socket.socket | None = None
        self._received = b""
        self._start = 0  # The offset in `_received` of the first byte that is not parsed yet.
        self._turn = 0  # The number of failed attempts, which chooses the next node.
        self._closed = threading.Event()
        self._process_id = os.getpid()
        database.links.add(self)

    def close(self) -> None:
        self._closed.set()
        self._disconnect()

    def _disconnect(self) -> None:
        connected, self._socket = self._socket, None
        if connected is not None:
            # A shutdown also wakes a waiting thread, and ends the copies that child processes have inherited. A child
            # must not do that to its parent.
            if os.getpid() == self._process_id:
                with contextlib.suppress(OSError):
                    socket.socket.shutdown(connected, socket.SHUT_RDWR)
            connected.close()

    def next_batch(self, quiet_ms: float) -> list[Message] | None:
        """Return the documents of the next batch, or None if the iteration has ended.

        It ends if no batch comes for `quiet_ms`. With 0 there is no such timeout, because the database then ends it
        when no documents are left. Raises PynoriError. NodesNotReachable is raised only if `quiet_ms` is finite.
        """
        deadline_ms = now_ms() + quiet_ms if quiet_ms else math.inf
        give_up_ms = now_ms() + max(quiet_ms, self._database.options.timeout_ms)
        failures = 0
        cause: Exception | None = None  # A redirection says less than the failure of the node that it names.
        while not self._closed.is_set():
            try:
                if self._socket is None:
                    self._connect(deadline_ms)
                    deadline_ms = now_ms() + quiet_ms if quiet_ms else math.inf
                return self._read_batch(deadline_ms)
            except _Finished, DatabaseClosed:
                break
            except (OSError, Unavailable, RequestTimeout) as error:
                self._disconnect()
                if isinstance(error, DatabaseDoesNotExist):
                    raise
                if cause is None or not isinstance(error, _Redirected):
                    cause = error
                if now_ms() > give_up_ms:
                    raise NodesNotReachable(f"no node serves the subscription: {cause}") from cause
            self._turn += 1
            failures += 1
            self._closed.wait(min(failures * failures * 5, limits.NODE_PROBE_MS) / 1_000)
        return None

    def acknowledge(self) -> bool:
        """Acknowledge the current batch. Return False if that was not confirmed, so that it may be delivered again."""
        try:
            self._send({"Type": "Acknowledge"})
            if self._next(math.inf).type == "Confirm":
                return True
        except (OSError, PynoriError, _Finished) as error:
            if isinstance(error, SubscriptionInUse | SubscriptionClosed | Forbidden):
                raise
        self._disconnect()
        return False

    def _connect(self, deadline_ms: float) -> None:
        """Open a socket and do the handshake. `deadline_ms` applies only to waiting for another worker to leave."""
        backend = self._database.backend
        self._received = b""
        self._start = 0
        self._socket = backend.worker_socket(self._turn)
        header = {"DatabaseName": backend.name, "Operation": "Subscription", "OperationVersion": VERSION}
        self._send(header | {"Identity": backend.identity() if backend.is_remote else ""})
        if (response := self._next(math.inf)).status != "Ok":
            raise Forbidden(response.message or "the server has refused the worker")
        self._send(self._options)
        self._next(deadline_ms if self._options["Strategy"] == "WaitForFree" else math.inf)

    def _read_batch(self, deadline_ms: float) -> list[Message]:
        documents: list[Message] = []
        while (message := self._next(math.inf if documents else deadline_ms)).type != "EndOfBatch":
            if message.type == "Data":
                documents.append(message)
        return documents

    def _send(self, message: dict[str, Any]) -> None:
        self._connected().sendall(msgspec.json.encode(message))

    def _connected(self) -> socket.socket:
        if (connected := self._socket) is None or self._closed.is_set():
            raise _Finished
        return connected

    def _next(self, deadline_ms: float) -> Message:
        """Return the next message. Raises OSError, or the error with which the server ends the connection."""
        from pynori_core.bulk import object_end

        while True:
            start = self._received.find(b"{", self._start)
            if start < 0:
                self._receive(deadline_ms)
                continue
            end = object_end(self._received, start)
            if end >= 0:
                break
            self._receive(math.inf)  # The deadline does not apply to a message that has begun.
        message = _decode(self._received[start:end])
        self._start = end
        if message.type == "Error" or (message.type == "ConnectionStatus" and message.status != "Accepted"):
            raise _reason_in(message)
        return message

    def _receive(self, deadline_ms: float) -> None:
        connected = self._connected()
        connected.settimeout(max(1, min(limits.SUBSCRIPTION_SILENCE_MS, deadline_ms - now_ms())) / 1_000)
        try:
            data = connected.recv(limits.CHUNK_SIZE_BYTES)
        except TimeoutError:
            if now_ms() >= deadline_ms:
                raise _Finished from None
            raise
        if not data:
            raise ConnectionResetError("the server has closed the connection")
        self._received = self._received[self._start :] + data
        self._start = 0


def _reason_in(message: Message) -> Exception:
    """Return the exception for a message with which the server ends the connection."""
    text = message.message or message.exception or ""
    data = msgspec.json.decode(message.data) or {}
    if data.get("NoDocsLeft"):
        return _Finished()
    if data.get("IsForbidden"):
        return Forbidden(text)
    if data.get("RedirectedTag"):
        return _Redirected(text)
    if message.status == "Redirect" or data.get("CanReconnect"):
        return Unavailable(text)
    return ENDS[message.status](text) if message.status in ENDS else error_of_code(message.code, text, {})
