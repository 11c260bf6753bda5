"""TLS for accepted connections: a layer between a socket and a protocol, which sees a transport like the plain one.

OpenSSL speaks TLS; this layer moves its bytes. The event loop has such a layer too, but that cannot close one direction
alone, so a client that still sends loses the answer that refuses it. Nor can it count handshakes, answer plain HTTP, or
change its certificate.

Invariants:
- The protocol is made when the handshake has ended. It gets nothing of a peer that fails before.
- Steps of handshakes wait in one queue, and their sockets are paused meanwhile. A turn of the loop takes only a few.
- All that has arrived is decrypted at once, so to pause reading is to pause the socket.
- `_unsent` holds something only while the socket is full. A large answer is encrypted as fast as the peer takes it.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, cast

from pynori import limits
from pynori.runtime import log

Bytes = bytes | bytearray | memoryview

NODE_PROTOCOL = "pynori-node/1"  # a caller offers it by ALPN to see the certificate that all nodes know
RECORD_SIZE_BYTES = 16 * 1024  # the most that a record of TLS holds
PIECE_SIZE_BYTES = 64 * 1024  # the most that OpenSSL gets at once, since its buffers never shrink
_HANDSHAKE = 22  # the first byte of TLS


@dataclass(frozen=True, slots=True)
class Session:
    """OpenSSL's side of one connection. Its calls raise the errors of `ssl`."""

    feed: Callable[[Bytes], object]  # takes bytes from the socket
    has_input: Callable[[], object]  # false when `read` would find nothing
    output: Callable[[], bytes]  # gives the bytes for the socket
    shake_hands: Callable[[], None]
    read: Callable[[int], bytes]  # one record; empty at the peer's end
    write: Callable[[Bytes], object]
    end: Callable[[], object]
    certificate: Callable[[], bytes | None]  # the peer's, as DER


class Handshakes:
    """The connections of one address whose handshake has not ended. Their number and their time are bounded."""

    def __init__(self, begin: Callable[[bool], Session], not_tls: bytes) -> None:
        self.begin = begin
        self.not_tls = not_tls  # the answer for a peer that speaks something else
        self.failed = 0
        self._waiting: dict[TlsTransport, asyncio.TimerHandle] = {}  # the oldest first
        self._steps: dict[TlsTransport, bytes] = {}  # what has arrived and waits for its turn, the oldest first
        self._turn: asyncio.Handle | None = None

    def add(self, connection: TlsTransport) -> None:
        # The oldest makes room, so that silent connections cannot keep clients out.
        if len(self._waiting) >= limits.HANDSHAKES_MAX:
            self._cut(next(iter(self._waiting)), "HANDSHAKES_MAX others are in progress")
        self._waiting[connection] = asyncio.get_running_loop().call_later(
            limits.HANDSHAKE_TIMEOUT_MS / 1_000, self._cut, connection, "it took longer than HANDSHAKE_TIMEOUT_MS"
        )

    def queue(self, connection: TlsTransport, data: bytes) -> None:
        """Have `take_step` called in its turn. A step costs as much as a hundred small requests."""
        self._steps[connection] = data
        self._turn = self._turn or asyncio.get_running_loop().call_soon(self._take_turn)

    def _take_turn(self) -> None:
        try:
            for _ in range(limits.HANDSHAKE_STEPS_PER_TURN):
                if connection := next(iter(self._steps), None):
                    connection.take_step(self._steps.pop(connection))
        finally:
            self._turn = asyncio.get_running_loop().call_soon(self._take_turn) if self._steps else None

    def remove(self, connection: TlsTransport) -> None:
        self._steps.pop(connection, None)
        timer = self._waiting.pop(connection, None)
        if timer is not None:
            timer.cancel()

    def note_failure(self, connection: TlsTransport, cause: str) -> None:
        self.failed += 1
        log.debug("tls", f"no handshake with {connection.get_extra_info('peername')}: {cause}")

    def close(self) -> None:
        for connection in list(self._waiting):
            self._cut(connection, "the server stops")

    def _cut(self, connection: TlsTransport, cause: str) -> None:
        if not connection.is_turned_away:
            self.note_failure(connection, cause)
        self.remove(connection)
        connection.abort()


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """The protocol of a socket, and the transport of the protocol that `accept` makes.

    `get_extra_info` also knows "peer_certificate" (DER or None), whose key the peer has.
    """

    _socket: asyncio.Transport
    _session: Session  # from the first byte on

    def __init__(self, handshakes: Handshakes, accept: Callable[[], asyncio.Protocol]) -> None:
        self.is_turned_away = False
        self._handshakes = handshakes
        self._accept = accept
        self._protocol: asyncio.Protocol | None = None
        self._certificate: bytes | None = None
        self._handshake_size_bytes = 0
        self._unsent = deque[memoryview]()
        self._is_full = False  # the socket
        self._is_protocol_paused = False
        self._hears = True  # false: what arrives is thrown away
        self._peer_has_ended = False
        self._is_ending = False  # nothing more is taken for writing
        self._has_ended = False  # and the peer was told
        self._is_closing = False

    # ---------------------------------------------------------------- from the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        self._handshakes.add(self)

    def data_received(self, data: bytes) -> None:
        if not self._hears:
            return
        if self._protocol is not None:
            self._decrypt((data,) if len(data) <= PIECE_SIZE_BYTES else _pieces(data))
        elif len(data) > limits.HANDSHAKE_SIZE_BYTES_MAX:  # too much to keep waiting
            self._shake_hands(data)
        else:
            self._socket.pause_reading()
            self._handshakes.queue(self, data)

    def take_step(self, data: bytes) -> None:
        if self.is_closing():
            return
        self._socket.resume_reading()
        try:
            self._shake_hands(data)
        except BaseException:  # the event loop does the same when `data_received` raises
            self.abort()
            raise

    def _shake_hands(self, data: bytes) -> None:
        if not self._handshake_size_bytes:
            if data[0] != _HANDSHAKE:
                self._turn_away(self._handshakes.not_tls, "it does not speak TLS")
                return
            # ALPN stands near the start of a hello, and `ssl` cannot choose a certificate by it.
            self._session = self._handshakes.begin(NODE_PROTOCOL.encode("ascii") in data)
        session = self._session
        self._handshake_size_bytes += len(data)
        try:
            session.feed(data)
            session.shake_hands()
            self._certificate = session.certificate()
        except ssl.SSLWantReadError:
            self._socket.write(session.output())
            if self._handshake_size_bytes > limits.HANDSHAKE_SIZE_BYTES_MAX:
                self._turn_away(b"", "it is larger than HANDSHAKE_SIZE_BYTES_MAX")
            return
        except ssl.SSLError as error:
            self._turn_away(session.output(), str(error))
            return
        self._socket.write(session.output())
        self._handshakes.remove(self)
        self._protocol = self._accept()
        self._protocol.connection_made(self)
        if self._hears:
            self._decrypt((b"",))  # a request may have come with the end of the handshake

    def _turn_away(self, answer: bytes, cause: str) -> None:
        """The socket stays until the peer has read the answer and closes, or the time of a handshake is over."""
        self.is_turned_away, self._hears = True, False
        self._handshakes.note_failure(self, cause)
        self._socket.write(answer)
        if not self._socket.is_closing():
            self._socket.write_eof()

    def _decrypt(self, pieces: Iterable[Bytes]) -> None:
        session, records, is_last = self._session, [], False
        for piece in pieces:
            try:
                if piece:
                    session.feed(piece)
                while not is_last and session.has_input():
                    record = session.read(RECORD_SIZE_BYTES)
                    records.append(record)
                    is_last = not record
            except ssl.SSLWantReadError:
                if answer := session.output():  # such as the refusal of a renegotiation
                    if self._is_full:  # they would pile up
                        self.abort()
                        return
                    self._socket.write(answer)
            except ssl.SSLZeroReturnError:
                is_last = True
            except ssl.SSLError:
                self.abort()
                return
        if self._protocol is not None and (data := b"".join(records)):
            self._protocol.data_received(data)
        if is_last:
            self.eof_received()

    def eof_received(self) -> bool:
        """The peer ends by TLS, by TCP or by both. Messages know their own length, so a cut shows either way."""
        if self._protocol is None:
            return False
        if not self._peer_has_ended:
            self._peer_has_ended, self._hears = True, False
            if not self._protocol.eof_received():
                self.close()
        return True

    def pause_writing(self) -> None:
        self._is_full = True
        if self._protocol is not None and not self._is_protocol_paused:
            self._is_protocol_paused = True
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._is_full = False
        self._send()
        if self._protocol is not None and self._is_protocol_paused and not self._is_full:
            self._is_protocol_paused = False
            self._protocol.resume_writing()

    def connection_lost(self, failure: Exception | None) -> None:
        self._handshakes.remove(self)
        self._stop()
        protocol, self._protocol = self._protocol, None
        if protocol is not None:
            protocol.connection_lost(failure)

    # ---------------------------------------------------------------- from the protocol

    def write(self, data: Bytes) -> None:
        if self._is_ending or not data:
            return
        if self._unsent or len(data) > PIECE_SIZE_BYTES:
            self._unsent.extend(_pieces(bytes(data)))
            self._send()
        else:
            self._encrypt(data)

    def _encrypt(self, data: Bytes) -> None:
        try:
            self._session.write(data)
        except ssl.SSLError:  # the peer has begun a message of TLS itself; a writer expects no error
            self.abort()
        else:
            self._socket.write(self._session.output())

    def writelines(self, parts: Iterable[Bytes]) -> None:
        for part in parts:
            self.write(part)

    def _send(self) -> None:
        """Write as much as the socket takes, and then the end if that is due."""
        session, socket = self._session, self._socket
        while self._unsent and not (self._is_full or socket.is_closing()):
            self._encrypt(self._unsent.popleft())
        if self._unsent or not self._is_ending or socket.is_closing():
            return
        if not self._has_ended:
            self._has_ended = True
            with contextlib.suppress(ssl.SSLError):  # it would wait for the peer's end
                session.end()
            socket.write(session.output())
        if self._is_closing or socket.is_closing():
            socket.close()
        else:
            socket.write_eof()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        """End this direction. Of the other one the protocol hears only the end."""
        self._is_ending, self._hears = True, False
        self._send()

    def close(self) -> None:
        self._is_closing = True
        self.write_eof()

    def abort(self) -> None:
        self._stop()
        self._socket.abort()

    def _stop(self) -> None:
        self._is_closing = self._is_ending = True
        self._hears = False
        self._unsent.clear()

    def is_closing(self) -> bool:
        return self._is_closing or self._socket.is_closing()

    def pause_reading(self) -> None:
        self._socket.pause_reading()

    def resume_reading(self) -> None:
        self._socket.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._socket.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return self._socket.get_write_buffer_size() + sum(map(len, self._unsent))

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._certificate if name == "peer_certificate" else self._socket.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast(asyncio.Protocol, protocol)

    def get_protocol(self) -> asyncio.BaseProtocol:
        return cast(asyncio.Protocol, self._protocol)


def _pieces(data: bytes) -> list[memoryview]:
    whole = memoryview(data)
    return [whole[offset : offset + PIECE_SIZE_BYTES] for offset in range(0, len(whole), PIECE_SIZE_BYTES)]
