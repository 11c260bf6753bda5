"""Keeps a write that a joined process has given up, after Ctrl-C or a timeout, from overtaking its later calls.

The process closes only the sending side of the write's connection. A holder of any version notices that when it has
finished the call, and closes its own side. **Invariant:** once that end has been read, the write changes nothing more.
"""

from __future__ import annotations

import contextlib
import socket
import threading

from pynori import limits
from pynori.api.write_order import Leftover
from pynori.embed.channel import Channel
from pynori.runtime.net import local_sockets
from pynori.runtime.threadsafe.try_lock import call_if_acquired

_WAIT_S = 0.1  # The caller checks its own timeout in between.


class AbandonedWrite(Leftover):
    """Takes over the connection of a write that the holder may still run. It is closed with this object."""

    def __init__(self, connection: socket.socket) -> None:
        self._channel = Channel(local_sockets.take_over(connection))
        self._channel.connection.settimeout(_WAIT_S)
        self._channel.shut(socket.SHUT_WR)
        self._reading = threading.RLock()  # gevent lets only one greenlet wait for a socket.

    def wait_briefly(self) -> bool:
        return bool(call_if_acquired(self._reading, self._read_briefly, _WAIT_S))

    def _read_briefly(self) -> bool:
        try:
            _read_to_end(self._channel.connection)
        except TimeoutError:
            return False
        return True


def _read_to_end(connection: socket.socket) -> None:
    with contextlib.suppress(ConnectionError):
        while connection.recv(limits.CHUNK_SIZE_BYTES):
            pass
