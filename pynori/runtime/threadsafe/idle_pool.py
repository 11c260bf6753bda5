"""Connections and other resources that are not in use at the moment, for any thread to take."""

from __future__ import annotations

import socket

from pynori.runtime.threadsafe.locking import Locked


class IdlePool[Resource](Locked):
    """A stack of idle resources. The child of a fork starts with an empty one, since they belong to its parent."""

    def __init__(self) -> None:
        super().__init__()
        self._resources: list[Resource] = []
        self._socket_class = socket.socket

    def put(self, resource: Resource) -> None:
        with self._lock:
            self._resources.append(resource)

    def take(self) -> Resource | None:
        """Remove and return the resource that was put last, or None if the pool is empty."""
        with self._lock:
            if self._socket_class is not socket.socket:  # Sockets from before gevent's patch would block all greenlets.
                self._socket_class = socket.socket
                self.clear()
            return self._resources.pop() if self._resources else None

    def clear(self) -> None:
        """Drop all resources, without closing them."""
        with self._lock:
            self._resources = []

    def _reset_after_fork(self) -> None:
        super()._reset_after_fork()
        self.clear()
