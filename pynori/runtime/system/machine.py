"""Measurements of a machine for `pynori doctor`: its disk, the file system of a folder, and its clock."""

from __future__ import annotations

import contextlib
import ctypes
import os
import re
import resource
import tempfile
import time
from pathlib import Path

from pynori import limits

_FILE_MEGABYTES = 32
_RECORD_SIZE_BYTES = 4_096
_TIME_ERROR = 5  # what adjtimex returns for a clock that is not synchronized


class _Timex(ctypes.Structure):
    """The beginning of `struct timex`, and room for the rest. With no modes, a call only reads."""

    _fields_ = (
        ("modes", ctypes.c_uint), ("offset", ctypes.c_long), ("freq", ctypes.c_long), ("maxerror", ctypes.c_long),
        ("rest", ctypes.c_long * 64),
    )  # fmt: skip


def measure_disk(folder: Path, seconds: float) -> tuple[float, list[float]]:
    """Return the bytes per second of one long write, and the milliseconds of each of many small, synced writes.

    The small writes go on for `seconds`. As in a journal, they go into blocks that the file already has.

    Raises: OSError.
    """
    block = os.urandom(limits.MIB)
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        began = time.monotonic()
        for _ in range(_FILE_MEGABYTES):
            file.write(block)
        os.fsync(file.fileno())
        bytes_per_second = _FILE_MEGABYTES * limits.MIB / (time.monotonic() - began)
        times_ms: list[float] = []
        deadline = time.monotonic() + seconds
        while (began := time.monotonic()) < deadline or not times_ms:
            offset = len(times_ms) * _RECORD_SIZE_BYTES % (_FILE_MEGABYTES * limits.MIB)
            os.pwrite(file.fileno(), block[:_RECORD_SIZE_BYTES], offset)
            os.fdatasync(file.fileno())
            times_ms.append((time.monotonic() - began) * 1_000)
    return bytes_per_second, times_ms


def file_system(folder: Path, mounts: Path = Path("/proc/self/mounts")) -> tuple[str, set[str]]:
    """The type and the options of the mount that holds a resolved path; "" when the system does not tell."""
    mount: tuple[str, set[str]] = ("", set())
    deepest = 0
    with contextlib.suppress(OSError):
        for line in mounts.read_text(errors="surrogateescape").splitlines():
            _, escaped, kind, options, *_ = line.split(" ")
            point = Path(re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), escaped))
            if folder.is_relative_to(point) and len(point.parts) >= deepest:  # a later mount hides an earlier one
                mount = (kind, set(options.split(",")))
                deepest = len(point.parts)
    return mount


def address_space_max() -> int | None:
    """Return the limit of the process's address space in bytes, or None if there is none."""
    size_bytes = resource.getrlimit(resource.RLIMIT_AS)[0]
    return None if size_bytes == resource.RLIM_INFINITY else size_bytes


def clock_error_ms() -> float | None:
    """The kernel's bound on the error of the clock; None: it is not synchronized, or the system does not tell."""
    state = _Timex()
    return None if ctypes.CDLL(None).adjtimex(ctypes.byref(state)) in (-1, _TIME_ERROR) else state.maxerror / 1_000
