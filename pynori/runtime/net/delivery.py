"""Asks the kernel how much of a TCP connection's output the peer has received, and selects how the connection ends.

The kernel buffers up to megabytes for a slow reader, and does not wake the writer until a large part of them is gone.
So the writer alone cannot tell a slow reader from one that has stopped.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import suppress
from typing import NamedTuple

from pynori.runtime.system.host import tcp_progress

_LINGER = struct.Struct("ii")


class Delivery(NamedTuple):
    acknowledged_size: int  # bytes that the peer's machine has received since the connection began
    has_unsent: bool  # some bytes have not even left this machine
    is_complete: bool  # it has received all that was written


def measure_delivery(transport: asyncio.Transport) -> Delivery | None:
    """Return how far the peer has received what was written, or None if the system does not tell."""
    connection_socket = transport.get_extra_info("socket")
    if connection_socket is None or (progress := tcp_progress(connection_socket)) is None:
        return None
    unacknowledged_count, acknowledged_size, unsent_size = progress
    has_unsent = unsent_size > 0 or transport.get_write_buffer_size() > 0
    return Delivery(acknowledged_size, has_unsent, not has_unsent and unacknowledged_count == 0)


def set_reset_on_close(transport: asyncio.Transport, is_on: bool) -> None:
    """Choose whether the peer sees a reset or a clean end when the socket is closed, even by the process's death."""
    connection_socket = transport.get_extra_info("socket")
    if connection_socket is not None:
        with suppress(OSError):
            connection_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER.pack(is_on, 0))
