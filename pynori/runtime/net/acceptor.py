"""Watches listening sockets on the event loop, and has the engine's transport accept their connections.

Accepting pauses while the connection budget is used up or the process is out of descriptors. New connections then wait
in the kernel's queue.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING

from pynori.runtime.net.connection_budget import REVIEW_S
from pynori.runtime.reporting import log

if TYPE_CHECKING:
    from pynori_core.net import Network

RETRY_S = 0.1  # the pause after the process has run out of descriptors or memory


class Acceptor:
    """Owns the listening sockets of one address. `accept` makes the protocol of each connection.

    While `may_accept` returns False, connections stay in the kernel's queue.
    """

    def __init__(
        self,
        network: Network,
        listening: list[socket.socket],
        accept: Callable[[], asyncio.Protocol],
        may_accept: Callable[[], bool],
    ) -> None:
        self._network = network
        self._listening = listening
        self._accept = accept
        self._may_accept = may_accept
        self._loop = asyncio.get_running_loop()
        self._is_failing = False
        self._watch()

    def close(self) -> None:
        self._unwatch()
        for listening in self._listening:
            listening.close()
        self._listening = []

    def _watch(self) -> None:
        for listening in self._listening:
            self._loop.add_reader(listening.fileno(), self._accept_waiting, listening.fileno())

    def _unwatch(self) -> None:
        for listening in self._listening:
            self._loop.remove_reader(listening.fileno())

    def _pause(self, duration_s: float) -> None:
        self._unwatch()
        self._loop.call_later(duration_s, self._watch)

    def _accept_waiting(self, descriptor: int) -> None:
        """Accept the queued connections of a socket. If that is not possible, pause so that the loop does not spin."""
        if not self._may_accept():
            self._pause(REVIEW_S)
            return
        try:
            self._network.accept(descriptor, self._accept)
        except OSError as error:
            if not self._is_failing:
                log.warn("network", f"new connections have to wait: {error.strerror}")
            self._is_failing = True
            self._pause(RETRY_S)
        else:
            self._is_failing = False
