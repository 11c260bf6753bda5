"""The waits of a client, which block a thread but only suspend a fiber (`fibers.py`).

**Invariant:** a fiber never waits while it holds a lock, because the next call on its event loop could ask for that
lock. Code that has to wait under a lock, or in any other way than these, passes through `run_blocking`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, ParamSpec, Protocol, TypeVar

if TYPE_CHECKING:
    import socket

T = TypeVar("T")
P = ParamSpec("P")


class Suspendable(Protocol):
    def send_all(self, connected: socket.socket, data: bytes | memoryview) -> None: ...
    def receive(self, connected: socket.socket, size_max: int) -> bytes: ...
    def run_in_thread(self, call: Callable[[], T]) -> T: ...


class _Running(threading.local):
    fiber: Suspendable | None = None


running = _Running()


def send_all(connected: socket.socket, data: bytes | memoryview) -> None:
    """Send bytes within the socket's timeout. Raises OSError."""
    if (fiber := running.fiber) is None:
        connected.sendall(data)
    else:
        fiber.send_all(connected, data)


def receive(connected: socket.socket, size_max: int) -> bytes:
    """Return the next bytes that arrive within the socket's timeout. Raises OSError."""
    fiber = running.fiber
    return connected.recv(size_max) if fiber is None else fiber.receive(connected, size_max)


def run_blocking(call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> T:
    """Call a function that may block. A fiber hands it to a thread."""
    if (fiber := running.fiber) is None:
        return call(*arguments, **keywords)
    return fiber.run_in_thread(partial(call, *arguments, **keywords))
