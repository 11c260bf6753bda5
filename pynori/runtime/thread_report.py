"""The threads of a process as the kernel sees them, with the Python stacks of this process's own.

Stacks name files, lines and functions, and never a value.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import traceback
from pathlib import Path
from typing import Any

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
