"""Manages the TLS handshakes of accepted connections: which certificate the server shows, and how long they may take.

The transport (`pynori_core.net`) does the TLS itself. A connection gets its real protocol only when the handshake has
succeeded, so that protocol never sees a peer that fails earlier. From then on, the transport's extra information
"peer_certificate" is None, or the DER of a certificate whose private key the peer has proved to hold.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, cast

from pynori import limits
from pynori.runtime.reporting import log

if TYPE_CHECKING:
    from pynori_core.net import Socket, TlsContext

    from pynori.runtime.net.connection_budget import ConnectionBudget

NODE_PROTOCOL = "pynori-node/1"  # a caller offers it by ALPN to see the certificate that all nodes know
_HANDSHAKE = 22  # the first byte of TLS
# A handshake cannot be told to try again. So one that has begun keeps its file until HANDSHAKE_TIMEOUT_MS.
_HELLO_GRACE_S = 3
_STALLED_S = 15  # Beyond HANDSHAKES_MAX, an older handshake gives its memory to a new one.


class Handshakes:
    """The unfinished handshakes of one address. `budget` bounds their number.

    `choose_context` is told whether the client asks for NODE_PROTOCOL. A peer that does not speak TLS is sent the bytes
    `not_tls`.
    """

    def __init__(
        self, choose_context: Callable[[bool], TlsContext], not_tls: bytes, budget: ConnectionBudget | None = None
    ) -> None:
        self.choose_context = choose_context
        self.not_tls = not_tls
        self.failed = 0
        # The time for `defer_accepts`. For this long the kernel keeps a connection that has sent nothing, without
        # using an open file, so a slow client does not have to be closed to make room.
        self.deferral_s = 0 if budget is None else limits.HANDSHAKE_TIMEOUT_MS // 1_000
        self._budget = budget
        self._waiting: dict[Handshake, asyncio.TimerHandle] = {}  # the oldest first

    def add(self, handshake: Handshake) -> None:
        self._cut_stalled()
        self.hold(handshake, _HELLO_GRACE_S)
        self._waiting[handshake] = asyncio.get_running_loop().call_later(
            limits.HANDSHAKE_TIMEOUT_MS / 1_000, self._cut, handshake, "it took longer than HANDSHAKE_TIMEOUT_MS"
        )

    def _cut_stalled(self) -> None:
        if len(self._waiting) < limits.HANDSHAKES_MAX:
            return
        oldest = next(iter(self._waiting))
        if asyncio.get_running_loop().time() - oldest.began_at >= _STALLED_S:
            self._cut(oldest, "HANDSHAKES_MAX others are in progress")
            if self._budget is not None:
                self._budget.note_closed("unknown")

    def hold(self, handshake: Handshake, grace_s: float) -> None:
        """Let a handshake keep its open file for `grace_s` from now, even if other connections wait for one."""
        if self._budget is not None:
            self._budget.hold(handshake.transport, grace_s, partial(self._cut, handshake, "others wait for its file"))

    def remove(self, handshake: Handshake) -> None:
        if self._budget is not None:
            self._budget.release(handshake.transport)
        timer = self._waiting.pop(handshake, None)
        if timer is not None:
            timer.cancel()

    def note_failure(self, handshake: Handshake, cause: str) -> None:
        self.failed += 1
        log.debug("tls", f"no handshake with {handshake.transport.get_extra_info('peername')}: {cause}")

    def close(self) -> None:
        for handshake in list(self._waiting):
            self._cut(handshake, "the server stops")

    def _cut(self, handshake: Handshake, cause: str) -> None:
        if not handshake.is_turned_away:
            self.note_failure(handshake, cause)
        self.remove(handshake)
        handshake.transport.abort()


class Handshake(asyncio.Protocol):
    """The protocol of a connection until its handshake has succeeded. `accept` makes the one that follows."""

    transport: Socket

    def __init__(self, handshakes: Handshakes, accept: Callable[[], asyncio.Protocol]) -> None:
        self.is_turned_away = False
        self.began_at = asyncio.get_running_loop().time()
        self._handshakes = handshakes
        self._accept = accept

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("Socket", transport)
        self._handshakes.add(self)

    def data_received(self, data: bytes) -> None:
        """Take the first bytes. The transport reads the rest of the handshake itself."""
        if data[0] != _HANDSHAKE:
            self._turn_away(self._handshakes.not_tls, "it does not speak TLS")
        elif len(data) > limits.HANDSHAKE_SIZE_BYTES_MAX:
            self._turn_away(b"", "it is larger than HANDSHAKE_SIZE_BYTES_MAX")
        else:
            # ALPN is near the start of a hello, and the context has to be chosen before OpenSSL reads it.
            is_for_node = NODE_PROTOCOL.encode("ascii") in data
            self._handshakes.hold(self, math.inf)
            self.transport.start_tls(self._handshakes.choose_context(is_for_node), data)

    def handshake_succeeded(self) -> None:
        self._handshakes.remove(self)
        protocol = self._accept()
        self.transport.set_protocol(protocol)
        protocol.connection_made(self.transport)

    def handshake_failed(self, cause: str) -> None:
        """Turn the peer away. An empty `cause` means that the peer has left, so the socket is simply closed."""
        if cause:
            self._turn_away(b"", cause)
        else:
            self.transport.close()

    def connection_lost(self, failure: Exception | None) -> None:
        self._handshakes.remove(self)

    def _turn_away(self, response: bytes, cause: str) -> None:
        """Send a last response. The socket stays open until the peer closes it, or the handshake times out."""
        self.is_turned_away = True
        self._handshakes.hold(self, _HELLO_GRACE_S)
        self._handshakes.note_failure(self, cause)
        self.transport.write(response)
        self.transport.write_eof()
