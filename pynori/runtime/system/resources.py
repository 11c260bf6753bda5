"""What the system allows this process, and what it uses of that: processors, memory and open files."""

from __future__ import annotations

import errno
import functools
import resource
from pathlib import Path

from pynori.runtime.system import host


def memory_bytes_max(root: Path = Path("/")) -> int:
    """Return the memory of the machine, or the lowest limit of this process's control groups if that is less.

    `root` is the folder that contains `proc` and `sys`.
    """
    return min(host.memory_limits(root))


@functools.cache
def processors(root: Path = Path("/")) -> int:
    """How many processors the process can keep busy: those it may run on, or fewer by a container's CPU quota."""
    return min(host.processor_limits(root))


def private_bytes(process_id: int | None = None) -> int:
    """Return a process's resident memory that no file backs, and that cannot be reclaimed, or 0 if it is unknown."""
    return host.process_memory(process_id)[1]


def open_files_max() -> int:
    """How many files and sockets the process may have open."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def open_files() -> int:
    """Return how many files and sockets the process has open, or 0 if the system does not report it."""
    try:
        return host.count_descriptors()
    except OSError as error:
        return open_files_max() if error.errno == errno.EMFILE else 0
