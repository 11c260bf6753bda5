"""The connection between two processes that share a database's folder.

The first process to open a folder is its *holder*, and has the files open (`holder.py`). Others *join* it, and send
their calls over a Unix socket in the folder (`joined.py`). Each message is its size followed by MessagePack.
PROTOCOL.md describes the messages.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Iterable
from typing import Any

import msgspec
from pynori_core.documents import CommandResult, StoredDocument, StreamItem

from pynori.api.records import ReceivedDocument, ReceivedItem, ReceivedResult
from pynori.errors import InvalidArgument, error_of_code
from pynori.runtime.system.host import SEND_WITHOUT_SIGNAL

SOCKET = "socket"
SIZE_BYTES = 8
SENT_AS: dict[type, type[msgspec.Struct]] = {
    CommandResult: ReceivedResult, StoredDocument: ReceivedDocument, StreamItem: ReceivedItem,
}  # fmt: skip


def _fields_of(value: Any) -> list[Any]:
    """Encode an object of the engine as the list of fields from which the receiver builds its type in SENT_AS."""
    if type(value) not in SENT_AS:
        raise TypeError(f"the type {type(value).__name__} is not supported")
    return [getattr(value, name) for name in SENT_AS[type(value)].__struct_fields__]


_encode = msgspec.msgpack.Encoder(enc_hook=_fields_of).encode


class Channel:
    """One connection, for one thread at a time. Its methods raise OSError when it has ended."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.is_reserved = False  # True while a snapshot has this connection to itself.
        self.first_etag = 0  # the holder's last etag when this connection was made
        self.on_abandon: Callable[[socket.socket], None] | None = None  # It gets the socket of an unfinished call.

    @property
    def is_closed(self) -> bool:
        return self.connection.fileno() < 0

    def close(self) -> None:
        self.connection.close()

    __del__ = close

    def shut(self, how: int) -> None:
        """Shut the socket down, which interrupts the reads or writes of another thread."""
        with contextlib.suppress(OSError):
            self.connection.shutdown(how)

    def send(self, *message: object) -> None:
        """Send one message. Raises InvalidArgument, without sending anything, if a value cannot be encoded."""
        try:
            data = _encode(message)
        except (TypeError, ValueError, OverflowError, msgspec.EncodeError) as error:
            raise InvalidArgument(
                f"an argument cannot be sent to the process that holds the folder: {error}"
            ) from error
        self.connection.sendall(len(data).to_bytes(SIZE_BYTES, "little") + data, SEND_WITHOUT_SIGNAL)

    def receive(self) -> Any:
        return msgspec.msgpack.decode(self._exactly(int.from_bytes(self._exactly(SIZE_BYTES), "little")))

    def _exactly(self, size: int) -> bytearray:
        data = bytearray(size)
        rest = memoryview(data)
        while rest:
            count = self.connection.recv_into(rest)
            if not count:
                raise ConnectionResetError("the other process has closed the connection")
            rest = rest[count:]
        return data

    def call(self, name: str, *arguments: object, pieces: Iterable[bytes] = ()) -> Any:
        """Call a method of the holder, and return its result or raise its error. `pieces` are sent after the call.

        If the call is interrupted, the channel is closed, because its response could otherwise be taken for that of the
        next call.
        """
        try:
            self.send(name, arguments)
            for piece in pieces:
                self.send(piece)
            result, failure = self.receive()
        except BaseException:
            if self.on_abandon is not None and not self.is_closed:
                self.on_abandon(self.connection)
            self.close()
            raise
        if failure is not None:
            raise error_of_code(*failure)
        return result
