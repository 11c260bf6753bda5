"""What the system allows this process, and what it uses of that: processors, memory and open files."""

from __future__ import annotations

import contextlib
import errno
import functools
import math
import os
import resource
from collections.abc import Iterator
from pathlib import Path

DESCRIPTORS = Path("/proc/self/fd")


def memory_bytes_max(root: Path = Path("/")) -> int:
    """Return the memory of the machine, or the lowest limit of this process's control groups if that is less.

    `root` is the folder that contains `proc` and `sys`.
    """
    limits_bytes = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    for group in _groups(root, "memory"):
        texts = (_text(group / name).strip() for name in ("memory.max", "memory.high", "memory.limit_in_bytes"))
        limits_bytes += [int(text) for text in texts if text.isdecimal()]
    return min(limits_bytes)


def machine_memory(root: Path = Path("/")) -> tuple[int, int] | None:
    """Return the machine's available and total memory in bytes, or None if the system does not report them."""
    sizes = {line.partition(":")[0]: line.split()[1:2] for line in _text(root / "proc/meminfo").splitlines()}
    sizes_bytes = [int(size) * 1_024 for name in ("MemAvailable", "MemTotal") for size in sizes.get(name, ())]
    return (sizes_bytes[0], sizes_bytes[1]) if len(sizes_bytes) == 2 else None


@functools.cache
def processors(root: Path = Path("/")) -> int:
    """How many processors the process can keep busy: those it may run on, or fewer by a container's CPU quota."""
    counts = [len(os.sched_getaffinity(0))]
    for group in _groups(root, "cpu"):
        quota = _text(group / "cpu.max") or f"{_text(group / 'cpu.cfs_quota_us')} {_text(group / 'cpu.cfs_period_us')}"
        with contextlib.suppress(ValueError, ZeroDivisionError):  # "max", or no such file
            time_us, period_us = map(int, quota.split())
            if time_us > 0:
                counts.append(math.ceil(time_us / period_us))
    return min(counts)


def _groups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of the process's control group and its ancestors. A container may see its own as the top."""
    for line in _text(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            # Version 2 of cgroups lists no controllers, and has no subfolder for each.
            top = root / "sys/fs/cgroup" / (controller if controllers else "")
            group = Path(path.lstrip("/"))
            yield from (top / folder for folder in (group, *group.parents))


def private_bytes(process: int | str = "self") -> int:
    """Return a process's resident memory that no file backs, and that cannot be reclaimed, or 0 if it is unknown."""
    pages = _text(Path(f"/proc/{process}/statm")).split()  # 1: resident pages, 2: those of them that are shared
    return (int(pages[1]) - int(pages[2])) * os.sysconf("SC_PAGE_SIZE") if pages else 0


def raise_open_files_max() -> None:
    """Raise the soft limit of open files to the hard one, where the system allows that."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def open_files_max() -> int:
    """How many files and sockets the process may have open."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def open_files() -> int:
    """Return how many files and sockets the process has open, or 0 if the system does not report it."""
    try:
        return DESCRIPTORS.stat().st_size or sum(1 for _ in os.scandir(DESCRIPTORS))  # the size, since Linux 6.2
    except OSError as error:
        return open_files_max() if error.errno == errno.EMFILE else 0


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="surrogateescape")
    except OSError:
        return ""
