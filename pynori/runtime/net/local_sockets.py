"""Unix sockets and file locks, through which the processes of one user coordinate their use of a folder.

The child of a fork closes its copies of them. Otherwise they would outlive the parent, and other processes would keep
waiting for it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import posix
import socket
from collections.abc import Iterator
from pathlib import Path

from pynori.limits import LISTEN_BACKLOG
from pynori.runtime.files import filesystem
from pynori.runtime.system.host import Listener, socket_address
from pynori.runtime.threadsafe.weak_set import SharedWeakSet


class FileLock:
    """The lock of a file or folder. It ends with `close`, or with its process."""

    def __init__(self, descriptor: int) -> None:
        self._descriptors = [descriptor]
        _open.add(self)

    @classmethod
    def take(cls, path: Path, is_shared: bool = False) -> FileLock | None:
        """Lock a file or folder without waiting, or return None if it is locked already.

        A missing file is created. Raises: OSError.
        """
        lock = cls(os.open(path, os.O_RDONLY if filesystem.is_dir(path) else os.O_RDWR | os.O_CREAT, 0o600))
        try:
            fcntl.flock(lock._descriptors[0], (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        except BlockingIOError:
            return None
        return lock

    def close(self) -> None:
        while self._descriptors:
            # gevent's `os.close` would keep a folder open, and so locked, until the program next waits.
            posix.close(self._descriptors.pop())

    __del__ = close


_open: SharedWeakSet[socket.socket | FileLock] = SharedWeakSet()


def _close_in_child() -> None:
    for each in _open.members():
        each.close()


os.register_at_fork(after_in_child=_close_in_child)


def listen(path: Path) -> Listener:
    """Listen at a socket that only this user may reach. It replaces one that was left behind. Raises: OSError."""
    if path.is_socket():
        path.unlink()
    with _socket_for(path) as (listener, address):
        listener.bind(address)
        path.chmod(0o600)  # nobody can connect before it listens
        listener.listen(LISTEN_BACKLOG)
        return Listener(listener)


def accept(listener: Listener) -> socket.socket:
    connection = listener.accept()
    connection.settimeout(None)
    _open.add(connection)
    return connection


def connect(path: Path, timeout_ms: float) -> socket.socket:
    """Connect to the socket at `path`. The timeout also applies to each later read and write. Raises: OSError."""
    with _socket_for(path) as (connection, address):
        connection.settimeout(timeout_ms / 1_000)
        connection.connect(address)
    return connection


@contextlib.contextmanager
def _socket_for(path: Path) -> Iterator[tuple[socket.socket, str]]:
    """Yield a new socket, which is closed if the block raises, and an address for `path`."""
    with socket_address(path) as address, contextlib.ExitStack() as on_error:
        made = on_error.enter_context(socket.socket(socket.AF_UNIX))
        made.settimeout(None)  # whatever default the program has set
        _open.add(made)
        yield made, address
        on_error.pop_all()


def take_over(connection: socket.socket) -> socket.socket:
    """Move a connection to a new socket object, so that closing the given object leaves it open."""
    return socket.socket(fileno=connection.detach())
