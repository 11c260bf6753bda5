"""Holds a process and its children to a size of memory, and kills beyond it.

The cap is a control group below the one that this process is in, so the limits above it still hold. Where the system
gives none, a thread watches the memory that no file backs.
"""

from __future__ import annotations

import contextlib
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from harness import private_megabytes

GROUPS = Path("/sys/fs/cgroup")
WATCH_S = 0.005


@contextlib.contextmanager
def capped(process: subprocess.Popen[str], megabytes: int) -> Iterator[Path | None]:
    """Gives the control group, or None. Ends the process afterwards."""
    with contextlib.ExitStack() as undo:
        try:
            group = enter_group(process.pid, megabytes, undo)
        except OSError as error:
            print(f"no control group ({error}): the server is watched, and killed at {megabytes} MB")
            threading.Thread(target=watch, args=(process, megabytes), daemon=True).start()
            group = None
        undo.callback(process.wait)
        undo.callback(process.terminate)
        yield group


def kills(group: Path) -> int:
    """How many processes of the group the kernel has killed for want of memory."""
    file = group / ("memory.events" if (group / "memory.max").exists() else "memory.oom_control")
    return int(dict(map(str.split, file.read_text().splitlines()))["oom_kill"])


def enter_group(pid: int, megabytes: int, undo: contextlib.ExitStack) -> Path:
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    size_bytes = (megabytes - private_megabytes(pid)) << 20  # what it has already stays with its old group
    if "memory" in own:
        parent, limit, swap = GROUPS / "memory" / own["memory"][1:], "memory.limit_in_bytes", "memory.swappiness"
    else:
        parent, limit, swap = GROUPS / own.get("", "")[1:], "memory.max", "memory.swap.max"
    group = parent / f"pynori-{pid}"
    group.mkdir()
    undo.callback(remove_group, group)
    for name, value in ((limit, size_bytes), (swap, 0), ("cgroup.procs", pid)):
        with (group / name).open("r+") as file:  # a folder that is no group lacks the file
            file.write(str(value))
    return group


def remove_group(group: Path) -> None:
    members = group / "cgroup.procs"
    while members.exists() and members.read_text():  # children end when they find their parent gone
        time.sleep(WATCH_S)
    group.rmdir()


def watch(process: subprocess.Popen[str], megabytes: int) -> None:
    with contextlib.suppress(OSError):  # it has ended
        while private_megabytes(process.pid) < megabytes:
            time.sleep(WATCH_S)
        print(f"the server has reached {megabytes} MB, and is killed")
        process.kill()
