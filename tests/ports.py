"""Ports for servers that must be told their port, or that start again on it, while other tests open sockets."""

import contextlib
import socket


def free_port() -> int:
    """Return a reserved port that is free on every address of the loopback range."""
    while True:
        with socket.socket() as probe:
            probe.bind(("0.0.0.0", 0))
            port = int(probe.getsockname()[1])
        if port < 60_000:
            return reserve(port)


def reserve(port: int) -> int:
    """Keep the system from giving a free port to another test for a minute. A server that names it still gets it."""
    with socket.socket() as holder, contextlib.suppress(OSError):  # it is in use, or reserved already
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", port))
        holder.connect(holder.getsockname())  # a connection to itself, which its close leaves in TIME_WAIT
    return port
