"""Keeps a write that a joined process has given up, after Ctrl-C or a timeout, from overtaking its later calls.

The process closes only the sending side of the write's connection. A holder of any version notices that when it has
finished the call, and closes its own side. **Invariant:** once that end has been read, the write changes nothing more.
"""

from __future__ import annotations

import contextlib
import socket

from pynori import limits
from pynori.embed.channel import Channel
from pynori.runtime.net import local_sockets


class AbandonedWrites:
    """The connections of writes that the holder may still run. Any thread may use it."""

    def __init__(self, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        # Each use of this dict is one atomic operation, because an interrupt could leave a lock held.
        self._is_long: dict[Channel, bool] = {}

    def add(self, connection: socket.socket, is_long: bool) -> None:
        """Take over the connection of a write. A long one, such as a patch by query, may run for hours."""
        channel = Channel(local_sockets.take_over(connection))
        channel.connection.settimeout(self._timeout_ms / 1_000)
        channel.shut(socket.SHUT_WR)
        self._is_long[channel] = is_long

    def wait(self, includes_long: bool) -> bool:
        """Wait until the writes have ended. Return False after the timeout."""
        for channel, is_long in self._is_long.copy().items():
            if is_long and not includes_long:
                continue
            try:
                _read_to_end(channel.connection)
            except TimeoutError:
                return False
            self._is_long.pop(channel, None)  # It closes itself when no other thread reads it.
        return True

    def clear(self) -> None:
        self._is_long.clear()


def _read_to_end(connection: socket.socket) -> None:
    with contextlib.suppress(ConnectionError):
        while connection.recv(limits.CHUNK_SIZE_BYTES):
            pass
