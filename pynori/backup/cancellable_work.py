"""Work that may take hours: how it is ended, and a thread for it that belongs to no pool."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, TypeVar

from pynori.errors import OperationCanceled
from pynori.runtime.scheduling.threads import stand_back

T = TypeVar("T")
Check = Callable[[], object]  # called between two steps; it raises to end the work
CHECK_S = 0.1  # between two checks of a thread that waits for the event loop


def go_on() -> None:
    """The check that never ends the work."""


async def in_own_thread(work: Callable[[Check], T], check: Check = go_on, nice: int = 0) -> T:
    """When this call is cancelled, it ends the work at its next check, and waits for that."""
    is_cancelled = threading.Event()

    def checked() -> None:
        if is_cancelled.is_set():
            raise OperationCanceled("the operation was cancelled")
        check()

    executor = ThreadPoolExecutor(1, "pynori-backup", stand_back, (nice,))
    running = asyncio.get_running_loop().run_in_executor(executor, work, checked)
    executor.shutdown(wait=False)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        is_cancelled.set()
        await asyncio.gather(running, return_exceptions=True)
        raise


def wait_on_loop(work: Coroutine[Any, Any, T], loop: asyncio.AbstractEventLoop, check: Check) -> T:
    """Run a coroutine on an event loop, and block until its end. A check that raises cancels it."""
    running = asyncio.run_coroutine_threadsafe(work, loop)
    try:
        check()
        while not wait([running], CHECK_S).done:
            check()
        return running.result()
    finally:
        running.cancel()
