"""Work that may take hours: how it is ended, and a thread for it that belongs to no pool."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from pynori.errors import OperationCanceled
from pynori.runtime.scheduling.threads import stand_back

T = TypeVar("T")
Check = Callable[[], object]  # called between two steps; it raises to end the work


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
