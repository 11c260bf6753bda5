"""Threads of a library inside somebody else's program: they never keep it from ending."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable
from typing import Any

from pynori import limits


def start(name: str, call: Callable[..., object], *arguments: Any) -> threading.Thread:
    """Raises: RuntimeError, when the process gets no further thread."""
    thread = threading.Thread(target=call, args=arguments, name=f"pynori-{name}", daemon=True)
    thread.start()
    return thread


def run_aside(call: Callable[..., object], *arguments: Any) -> None:
    """Run the call of a finalizer. The garbage collector may have interrupted a thread for which the call waits."""
    try:
        thread = start("finalizer", call, *arguments)
    except RuntimeError:
        call(*arguments)
    else:
        thread.join(limits.FINALIZER_WAIT_MS / 1_000)


def sleep(ms: float) -> None:
    threading.Event().wait(ms / 1_000)


def stand_back(nice: int) -> None:
    """Lower the priority of the calling thread for good, and so of those that it starts, where the platform can."""
    with contextlib.suppress(AttributeError, OSError):
        serving = os.getpriority(os.PRIO_PROCESS, os.getpid())
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), serving + nice)
