"""The waits of a client, which block a thread but only suspend a fiber (`fibers.py`).

**Invariant:** a fiber never waits while it holds a lock, because the next call on its event loop could ask for that
lock. Code that has to wait under a lock, or in any other way than on a `WaitingSocket`, passes through `run_blocking`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from typing import Protocol, TypeVar

T = TypeVar("T")


class Suspendable(Protocol):
    def check_interruption(self) -> None: ...
    def wait_for_socket(self, descriptor: int, events: int, timeout_ms: float) -> bool: ...
    def run_in_thread(self, call: Callable[[], T]) -> T: ...


class _Running(threading.local):
    fiber: Suspendable | None = None


running = _Running()


def run_blocking[**P, T](call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> T:
    """Call a function that may block. A fiber hands it to a thread."""
    if (fiber := running.fiber) is None:
        return call(*arguments, **keywords)
    return fiber.run_in_thread(partial(call, *arguments, **keywords))
