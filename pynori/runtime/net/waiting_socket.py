"""A client's socket, whose waits block a thread but only suspend a fiber (`scheduling/waits.py`)."""

from __future__ import annotations

import select
import socket
import ssl

from pynori.runtime.scheduling.waits import running

_POLL_MS_MAX = 2**31 - 1
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class WaitingSocket:
    """Owns a socket whose peer speaks only when it is asked. The socket itself never blocks.

    `timeout_ms` limits each wait, and is at first the timeout that the socket had. All failures are OSErrors.
    """

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self.timeout_ms = (connected.gettimeout() or 0) * 1_000 or _POLL_MS_MAX
        connected.setblocking(False)
        self._poll = select.poll()
        self._is_secure = isinstance(connected, ssl.SSLSocket)
        self._may_have_buffered = False  # TLS may hold received bytes, of which a poll knows nothing.

    def is_readable(self) -> bool:
        """Return, without waiting, whether bytes have arrived or the peer has closed the connection."""
        self._poll.register(self.socket, select.POLLIN)
        return bool(self._poll.poll(0))

    def send_all(self, data: bytes | memoryview) -> None:
        if (fiber := running.fiber) is not None:
            fiber.check_interruption()
        self._may_have_buffered = False
        is_in_time = True
        while True:
            try:
                sent_size = self.socket.send(data)
            except _WOULD_BLOCK as error:
                events = select.POLLIN if isinstance(error, ssl.SSLWantReadError) else select.POLLOUT
            else:
                if sent_size == len(data):
                    return
                if sent_size:
                    data = memoryview(data)[sent_size:]
                    is_in_time = True
                    continue
                events = select.POLLOUT  # gevent's TLS socket returns 0 where others raise.
            if not is_in_time:
                raise TimeoutError("timed out")
            is_in_time = self._wait(events)

    def receive(self, size_max: int) -> bytes:
        """Return the next bytes that arrive, or b"" at the end of the connection."""
        is_in_time = self._may_have_buffered or self._wait(select.POLLIN)
        self._may_have_buffered = self._is_secure
        while True:  # An attempt follows the timeout too, since an event loop may have been held up.
            try:
                return self.socket.recv(size_max)
            except _WOULD_BLOCK as error:
                events = select.POLLOUT if isinstance(error, ssl.SSLWantWriteError) else select.POLLIN
            if not is_in_time:
                raise TimeoutError("timed out")
            is_in_time = self._wait(events)

    def _wait(self, events: int) -> bool:
        """Wait for one of these poll events. Return False after the timeout."""
        descriptor = self.socket.fileno()
        if descriptor < 0:
            raise ConnectionError("the connection is closed")
        if (fiber := running.fiber) is not None:
            return fiber.wait_for_socket(descriptor, events, self.timeout_ms)
        self._poll.register(descriptor, events)
        return bool(self._poll.poll(self.timeout_ms if self.timeout_ms < _POLL_MS_MAX else _POLL_MS_MAX))
