"""A channel: a connection between two nodes, on which both send frames.

The caller opens an HTTP connection to the other node, and asks for an upgrade. The request names an operation and holds
a *hello*, a JSON object with its parameters. After the status 101 both sides send frames. Any other response is an
ordinary HTTP error. Nodes thus use the same address as clients, with one certificate and one set of permissions.

Every hello has the caller's protocol number and release. A node with another number refuses it, and does nothing else.

    frame := size (u32, little endian; of what follows) | kind (u8) | flags (u8) | payload
    flags: 1 = the payload is an LZ4 block behind its plain size (u32)

Kind 0 is empty and keeps the connection alive. A side that has heard nothing for CHANNEL_SILENCE_MS closes it. A sender
looks at `is_full` or awaits `drain`, so that frames for a slow peer do not fill the memory.
"""

from __future__ import annotations

import asyncio
import json
import struct
from collections.abc import Callable
from typing import Any, cast

import httptools
import msgspec
from pynori_core.base import CorruptError, compress, decompress
from pynori_core.net import Frames

from pynori import limits
from pynori.errors import ProtocolMismatch, PynoriError, Unavailable
from pynori.errors.classes import CODE_FIELD
from pynori.letters import to_lower
from pynori.protocol.hello import PROTOCOL, RELEASE, require_same_protocol
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import ClientTls, dial

PATH = "/cluster/channel"
UPGRADE = "pynori-channel"  # in the field `Upgrade`. A server that lacks this name does not compare protocol numbers.
KEEP_ALIVE = 0
COMPRESSED = 1
_HEAD = struct.Struct("<IBB")
_JOINED_SIZE_MAX = 65536  # a larger payload is handed to the transport without a copy
_COMPRESS_FROM = 1024  # bytes; less is not worth it
_CODE_FIELD = to_lower(CODE_FIELD).encode()
_READ_FIELDS = (_CODE_FIELD, b"upgrade")  # of a refusal

Receiver = Callable[[int, bytes], object]  # kind, payload


class ChannelClosed(Unavailable):
    """The connection to another node has ended."""

    code = "channel_closed"
    refusal_code = ""  # the code of the error with which the node has refused to open the channel


class OtherProtocol(ChannelClosed):
    """The other node has another protocol number, so there can be no channel to it. The message names both releases."""

    code = "other_protocol"


class Channel(Frames, asyncio.Protocol):
    """One connection. `opened` is called once it can send, `receive` for each frame, and `lost` with why it ended."""

    _frame_errors = (PynoriError, ValueError, msgspec.MsgspecError)  # of `receive`; they close the channel

    def __init__(
        self, receive: Receiver, lost: Callable[[str], None], opened: Callable[[], None] | None = None
    ) -> None:
        super().__init__(receive, asyncio.get_running_loop(), limits.CHANNEL_FRAME_SIZE_BYTES_MAX)
        self._lost = lost
        self._opened = opened
        self._reason = ""
        self._drained: asyncio.Future[None] | None = None
        self._watch: asyncio.TimerHandle | None = None
        self.is_full = False  # the write buffer is full, because the peer reads too slowly

    # ---- sending

    def send(self, kind: int, payload: bytes = b"", compress: bool = False) -> None:
        """Send a frame. If the connection has ended, the frame is silently dropped."""
        flags, payload = packed(payload) if compress else (0, payload)
        self.send_packed(kind, flags, payload)

    def send_packed(self, kind: int, flags: int, payload: bytes) -> None:
        """Send a frame with the flags and payload that `packed` has returned.

        This lets a caller compress a large payload in a thread first.
        """
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if len(payload) > limits.CHANNEL_FRAME_SIZE_BYTES_MAX:
            raise AssertionError("a frame is larger than CHANNEL_FRAME_SIZE_BYTES_MAX")
        head = _HEAD.pack(len(payload) + 2, kind, flags)  # The size includes the bytes of kind and flags.
        self._sent_at = self._loop.time()
        if len(payload) < _JOINED_SIZE_MAX:
            transport.write(head + payload)
        else:
            transport.writelines((head, payload))

    async def drain(self) -> None:
        """Wait until the peer takes more. Raises: ChannelClosed."""
        if self._transport is None:
            raise ChannelClosed(self._reason or "the connection has ended")
        if self.is_full:
            if self._drained is None:
                self._drained = self._loop.create_future()
            await self._drained
            if self._transport is None:
                raise ChannelClosed(self._reason or "the connection has ended")

    @property
    def is_open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    def pause(self) -> None:
        """Stop reading until `resume`, so that the peer has to wait with further frames."""
        if self.is_open:
            assert self._transport is not None
            self._transport.pause_reading()

    def resume(self) -> None:
        if self.is_open:
            assert self._transport is not None
            self._heard_at = self._loop.time()
            self._transport.resume_reading()

    def close(self, reason: str = "closed on this side") -> None:
        """Close the connection once the frames that were sent have been written."""
        self._reason = self._reason or reason
        self._flush()
        if self._transport is not None:
            self._transport.close()

    # ---- the connection's side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=limits.CHANNEL_BUFFER_SIZE_BYTES_MAX)
        self._look()
        if self._opened is not None:
            self._opened()

    def _unpack(self, payload: bytes) -> bytes:
        return _unpacked(payload)

    def eof_received(self) -> bool:
        self._reason = self._reason or "closed by the other side"
        return False

    def connection_lost(self, failure: Exception | None) -> None:
        self._transport = None
        if self._watch is not None:
            self._watch.cancel()
        if self._drained is not None and not self._drained.done():
            self._drained.set_result(None)
        self._lost(self._reason or (str(failure) if failure else "closed by the other side"))

    def pause_writing(self) -> None:
        self.is_full = True

    def resume_writing(self) -> None:
        self.is_full = False
        if self._drained is not None and not self._drained.done():
            self._drained.set_result(None)
        self._drained = None

    def _look(self) -> None:
        """Send a keep-alive frame if one is due, and abort if the peer has long been silent. Runs on a timer."""
        now = self._loop.time()
        silence_s = limits.CHANNEL_SILENCE_MS / 1_000
        if now - self._heard_at > silence_s:
            self._reason = self._reason or f"nothing was received for {silence_s:g} s"
            if self._transport is not None:
                self._transport.abort()
            return
        if now - self._sent_at >= silence_s / 4:
            try:
                self.send(KEEP_ALIVE)
            except RuntimeError:  # uvloop closes the transport of a cancelled connect without telling its protocol
                return
        self._watch = self._loop.call_later(silence_s / 4, self._look)


def packed(payload: bytes) -> tuple[int, bytes]:
    """Return the flags and payload of a frame. A larger payload is compressed, which releases the GIL."""
    if len(payload) < _COMPRESS_FROM:
        return 0, payload
    return COMPRESSED, len(payload).to_bytes(4, "little") + compress(payload)


def _unpacked(payload: bytes) -> bytes:
    size = int.from_bytes(payload[:4], "little")
    if len(payload) < 4 or size > limits.CHANNEL_FRAME_SIZE_BYTES_MAX:
        raise ValueError(f"a compressed payload of {size} bytes")
    try:
        return decompress(memoryview(payload)[4:], size)
    except CorruptError as error:
        raise ValueError(str(error)) from None


# ---------------------------------------------------------------- the caller's handshake


class _Opening(asyncio.Protocol):
    """Reads the response to the upgrade request, and then hands the connection to the channel."""

    def __init__(self, address: Address, request: bytes, make_channel: Callable[[], Channel]) -> None:
        self._address = address
        self._request = request
        self._make_channel = make_channel
        self._parser = httptools.HttpResponseParser(self)
        self._transport: asyncio.Transport | None = None
        self._fields: dict[bytes, bytes] = {}  # those of _READ_FIELDS that the response has
        self._body = b""
        self.opened: asyncio.Future[Channel] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            self._switch(data[upgrade.args[0] :])
        except httptools.HttpParserError as error:
            self._refuse(f"a response that is not HTTP: {error}")

    def on_header(self, name: bytes, value: bytes) -> None:
        if to_lower(name) in _READ_FIELDS:
            self._fields[to_lower(name)] = value

    def on_body(self, data: bytes) -> None:
        self._body += data[: limits.CHANNEL_REFUSAL_SIZE_BYTES_MAX - len(self._body)]

    def on_message_complete(self) -> None:
        if self._parser.get_status_code() == 101:
            return
        try:
            message = msgspec.json.decode(self._body).get("Message")
        except msgspec.DecodeError, AttributeError:
            message = None
        reason = str(message or f"status {self._parser.get_status_code()}")
        code = self._fields.get(_CODE_FIELD, b"").decode("latin-1")
        if self._parser.get_status_code() == 426 and self._offers_other_upgrade():
            try:
                require_same_protocol(None, None, peer=f"the node at {self._address}", this="this node")
            except ProtocolMismatch as mismatch:
                reason = mismatch.message
                code = mismatch.code
        self._refuse(reason, code)

    def _offers_other_upgrade(self) -> bool:
        """Return whether the response is that of a Pynori server whose channels have no protocol number."""
        offered = self._fields.get(b"upgrade", b"")
        return offered.startswith(b"pynori") and offered != UPGRADE.encode()

    def _switch(self, rest: bytes) -> None:
        """Hand the connection to a new channel, with the bytes that have followed the response."""
        transport = self._transport
        channel = self._make_channel()
        assert transport is not None
        transport.set_protocol(channel)
        channel.connection_made(transport)
        if not self.opened.done():
            self.opened.set_result(channel)
        if rest:
            channel.data_received(rest)

    def _refuse(self, reason: str, code: str = "") -> None:
        if not self.opened.done():
            error = OtherProtocol(reason) if code == ProtocolMismatch.code else ChannelClosed(reason)
            error.refusal_code = code
            self.opened.set_exception(error)
        if self._transport is not None:
            self._transport.close()

    def connection_lost(self, failure: Exception | None) -> None:
        self._refuse(str(failure) if failure else "closed before a response")


async def connect(
    url: str, operation: str, hello: dict[str, Any], receive: Receiver, lost: Callable[[str], None],
    tls: ClientTls | None = None,
) -> Channel:  # fmt: skip
    """Open a channel to the node at `url` for an operation. The node reads `hello` before it accepts.

    With `tls`, the channel uses TLS whatever the scheme of `url`, because the URLs in a topology may date from before
    the cluster had certificates.

    Raises: ChannelClosed, with the reason why the node has refused, or was not reached; OtherProtocol.
    """
    try:
        address = Address.parse(url) if tls is None else Address.parse(url).secure()
    except ValueError:
        raise ChannelClosed(f"'{url}' is not the address of a node") from None
    hello = {**hello, "protocol": PROTOCOL, "release": RELEASE}
    # json.dumps writes ASCII, which a header field may hold.
    request = (
        f"GET {PATH} HTTP/1.1\r\nHost: {address.host_and_port}\r\nConnection: Upgrade\r\nUpgrade: {UPGRADE}\r\n"
        f"Pynori-Operation: {operation}\r\nPynori-Hello: {json.dumps(hello)}\r\n\r\n"
    ).encode("ascii")
    deadline = asyncio.get_running_loop().time() + limits.CHANNEL_OPEN_MS / 1_000
    try:
        transport, opening = await dial(
            address, lambda: _Opening(address, request, lambda: Channel(receive, lost)), limits.CHANNEL_OPEN_MS, tls
        )
    except (ConnectionError, ValueError) as error:
        raise ChannelClosed(str(error)) from None
    try:
        async with asyncio.timeout_at(deadline):
            return await opening.opened
    except TimeoutError:
        transport.abort()
        raise ChannelClosed(f"{address} did not respond within {limits.CHANNEL_OPEN_MS / 1_000:g} s") from None
    except BaseException:
        transport.abort()
        raise
