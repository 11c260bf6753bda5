"""Runs blocking work that may take hours, such as a backup, in a thread of its own, and lets it be cancelled.

The thread belongs to no pool, so the work does not keep shorter work waiting. A thread cannot be interrupted, so the
work is given a *check*: a function that it calls between its steps, and that raises an exception to end it.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any

from pynori.errors import OperationCanceled
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.threads import stand_back

Check = Callable[[], object]  # called between two steps; it raises to end the work
CHECK_S = 0.1  # between two checks of a thread that waits for the event loop


def go_on() -> None:
    """Do nothing. This is the default check, which never ends the work."""


async def in_own_thread[T](work: Callable[[Check], T], check: Check = go_on, nice: int = 0) -> T:
    """Call `work` with a check in a new thread, and return its result. `nice` lowers the thread's priority.

    If this coroutine is cancelled, the work ends at its next check, and the coroutine waits for that.
    """
    is_cancelled = threading.Event()

    def checked() -> None:
        if is_cancelled.is_set():
            raise OperationCanceled("the operation was cancelled")
        check()

    executor = ThreadPoolExecutor(1, "pynori-backup", stand_back, (nice,))
    running = asyncio.get_running_loop().run_in_executor(executor, work, checked)
    executor.shutdown(wait=False)
    try:
        return await shield(running)
    except asyncio.CancelledError:
        is_cancelled.set()
        await asyncio.gather(running, return_exceptions=True)
        raise


def wait_on_loop[T](work: Coroutine[Any, Any, T], loop: asyncio.AbstractEventLoop, check: Check) -> T:
    """Run a coroutine on an event loop, and block until its end. A check that raises cancels it."""
    running = asyncio.run_coroutine_threadsafe(work, loop)
    try:
        check()
        while not wait([running], CHECK_S).done:
            check()
        return running.result()
    finally:
        running.cancel()
