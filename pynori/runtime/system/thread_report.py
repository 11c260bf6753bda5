"""Reports the threads of a process for diagnostics: their state as the kernel sees it, and their Python stacks.

The stacks name files, lines and functions, but never contain values.
"""

from __future__ import annotations

import contextlib
import faulthandler
import os
import signal
import sys
import threading
import time
import traceback
from typing import Any

from pynori.runtime.system import host

_STACKS = "pynori-stacks"
_STACKS_POLL_S = 0.1
_STACKS_POLLS_MAX = 30  # a process that is stopped writes nothing


def threads_of(process_id: int) -> list[dict[str, Any]]:
    """Describe the threads of a process, those with the most CPU time first. The list is empty if it has ended."""
    threads = [{**thread, "Stack": []} for thread in host.describe_threads(process_id)]
    return sorted(threads, key=lambda thread: -thread["CpuSeconds"])


def own_threads() -> list[dict[str, Any]]:
    """Describe this process's threads as `threads_of` does, and add their Python stacks, innermost call last.

    The engine's threads run no Python, so their stacks are empty.
    """
    frames = sys._current_frames()
    python_threads = {thread.native_id: thread for thread in threading.enumerate()}
    descriptions = threads_of(os.getpid())
    for description in descriptions:
        thread = python_threads.get(description["Id"])
        if thread is not None and (frame := frames.get(thread.ident or 0)) is not None:
            calls = [f"{at.f_code.co_filename}:{line} {at.f_code.co_name}" for at, line in traceback.walk_stack(frame)]
            description.update(Name=thread.name, Stack=calls[::-1])
    return descriptions


# ---- the stacks of a process that hangs


def offer_stacks() -> None:
    """Let SIGUSR2 write the stacks of all threads to a file in memory. That needs no event loop, GIL or disk."""
    if (descriptor := host.offer_memory_file(_STACKS)) is not None:
        faulthandler.register(signal.SIGUSR2, descriptor)


def stacks_of(process_id: int) -> bytes:
    """Return the Python stacks of another process, by sending it SIGUSR2 and reading the file that it writes.

    If the process has not called `offer_stacks`, it gets no signal, and the result is empty.
    """
    if (path := host.find_memory_file(process_id, _STACKS)) is None:
        return b""
    stacks = b""
    with contextlib.suppress(OSError), path.open("rb") as file:
        file.seek(0, os.SEEK_END)
        os.kill(process_id, signal.SIGUSR2)
        for _ in range(_STACKS_POLLS_MAX):
            time.sleep(_STACKS_POLL_S)
            more = file.read()
            if stacks and not more:
                break
            stacks += more
    return stacks
