"""Runs an event loop in a thread of its own.

This lets asynchronous code of Pynori run inside a program that is synchronous, or that has an event loop of its own.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Protocol, TypeVar

from pynori import limits
from pynori.runtime.scheduling import green, threads
from pynori.runtime.scheduling.threads import Pool
from pynori.runtime.time.clock import SystemClock

T = TypeVar("T")


class OnLoop(Protocol):
    """Lets a thread wait for work on an event loop."""

    def __call__(self, work: Callable[[], Awaitable[T]]) -> T: ...


class _SteadyLoop(asyncio.SelectorEventLoop):
    """An event loop whose timers go on while a test has frozen the time."""

    def time(self) -> float:
        return SystemClock().monotonic_ms() / 1_000


class LoopThread:
    """Starts a thread that runs `loop`, or a new one, until `close` is called."""

    def __init__(self, name: str, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self.loop = loop = loop or _SteadyLoop()
        self.pool = Pool(limits.LOOP_POOL_THREADS_MAX, f"pynori-{name}")
        loop.set_default_executor(self.pool)
        self.is_green = green.is_patched()
        self._thread = threads.start(name, loop.run_forever)

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop, and block for its result. Ctrl-C ends the wait, but not the coroutine.

        It must be called from a thread other than the loop's.
        """
        return asyncio.run_coroutine_threadsafe(work, self.loop).result()

    def is_current(self) -> bool:
        return threading.current_thread() is self._thread

    def close(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()
