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
from pathlib import Path
from typing import Any

_STACKS = "pynori-stacks"
_STACKS_POLL_S = 0.1
_STACKS_POLLS_MAX = 30  # a process that is stopped writes nothing
_STATES = {"R": "running", "S": "sleeping", "D": "waiting for the disk", "T": "stopped", "t": "traced"}


def threads_of(process_id: int) -> list[dict[str, Any]]:
    """Describe the threads of a process, those with the most CPU time first. The list is empty if it has ended."""
    threads = []
    for folder in Path(f"/proc/{process_id}/task").glob("*"):
        with contextlib.suppress(OSError, ValueError, IndexError):  # it has ended meanwhile
            head, _, rest = (folder / "stat").read_text(errors="replace").rpartition(") ")
            fields = rest.split()  # 0: state, 11: user time, 12: system time
            threads.append({
                "Id": int(folder.name), "Name": head.partition("(")[2], "State": _STATES.get(fields[0], fields[0]),
                "CpuSeconds": (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"),
                "WaitsIn": _waits_in(folder), "Stack": [],
            })  # fmt: skip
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


def _waits_in(folder: Path) -> str | None:
    """Return the kernel function in which a thread waits, or None if the kernel does not report one."""
    with contextlib.suppress(OSError):
        return (folder / "wchan").read_text().removeprefix("0") or None
    return None


# ---- the stacks of a process that hangs


def offer_stacks() -> None:
    """Let SIGUSR2 write the stacks of all threads to a file in memory. That needs no event loop, GIL or disk."""
    with contextlib.suppress(OSError, AttributeError):  # the system has no such files
        faulthandler.register(signal.SIGUSR2, os.memfd_create(_STACKS))


def stacks_of(process_id: int) -> bytes:
    """Return the Python stacks of another process, by sending it SIGUSR2 and reading the file that it writes.

    If the process has not called `offer_stacks`, it gets no signal, and the result is empty.
    """
    if (path := descriptor_of(process_id, f"/memfd:{_STACKS} (deleted)")) is None:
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


def descriptor_of(process_id: int, target: str) -> Path | None:
    """Return the path in /proc through which a process's open file `target` can be opened, or None."""
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{process_id}/fd").iterdir():
            with contextlib.suppress(OSError):  # it was closed meanwhile
                if os.readlink(descriptor) == target:
                    return descriptor
    return None
