"""The threads of a process as the kernel sees them, with the Python stacks of this process's own.

Stacks name files, lines and functions, and never a value.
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
    """Those with the most CPU time first; none if the process is gone."""
    found = []
    for folder in Path(f"/proc/{process_id}/task").glob("*"):
        with contextlib.suppress(OSError, ValueError, IndexError):  # it has ended meanwhile
            head, _, rest = (folder / "stat").read_text(errors="replace").rpartition(") ")
            words = rest.split()
            found.append({
                "Id": int(folder.name), "Name": head.partition("(")[2], "State": _STATES.get(words[0], words[0]),
                "CpuSeconds": (int(words[11]) + int(words[12])) / os.sysconf("SC_CLK_TCK"),
                "WaitsIn": _waits_in(folder), "Stack": [],
            })  # fmt: skip
    return sorted(found, key=lambda each: -each["CpuSeconds"])


def own_threads() -> list[dict[str, Any]]:
    """As `threads_of`, with the innermost call last in each stack. Threads of the engine run no Python."""
    frames, named = sys._current_frames(), {each.native_id: each for each in threading.enumerate()}
    found = threads_of(os.getpid())
    for each in found:
        if (thread := named.get(each["Id"])) is not None and (frame := frames.get(thread.ident or 0)) is not None:
            calls = [f"{at.f_code.co_filename}:{line} {at.f_code.co_name}" for at, line in traceback.walk_stack(frame)]
            each.update(Name=thread.name, Stack=calls[::-1])
    return found


def _waits_in(folder: Path) -> str | None:
    """The function of the kernel, if it tells."""
    with contextlib.suppress(OSError):
        return (folder / "wchan").read_text().removeprefix("0") or None
    return None


# ---- the stacks of a process that hangs


def offer_stacks() -> None:
    """Let SIGUSR2 write the stacks of all threads to a file in memory. That needs no event loop, GIL or disk."""
    with contextlib.suppress(OSError, AttributeError):  # the system has no such files
        faulthandler.register(signal.SIGUSR2, os.memfd_create(_STACKS))


def stacks_of(process_id: int) -> bytes:
    """Those of another process that has called `offer_stacks`; else nothing, and it gets no signal."""
    if (path := descriptor_of(process_id, f"/memfd:{_STACKS} (deleted)")) is None:
        return b""
    found = b""
    with contextlib.suppress(OSError), path.open("rb") as file:
        file.seek(0, os.SEEK_END)
        os.kill(process_id, signal.SIGUSR2)
        for _ in range(_STACKS_POLLS_MAX):
            time.sleep(_STACKS_POLL_S)
            more = file.read()
            if found and not more:
                break
            found += more
    return found


def descriptor_of(process_id: int, target: str) -> Path | None:
    """The path by which a file that a process has open can be opened again."""
    with contextlib.suppress(OSError):
        for each in Path(f"/proc/{process_id}/fd").iterdir():
            with contextlib.suppress(OSError):  # it was closed meanwhile
                if os.readlink(each) == target:
                    return each
    return None
