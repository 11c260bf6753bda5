"""Measurements of a machine for `pynori doctor`: its disk and its address space."""

from __future__ import annotations

import os
import resource
import tempfile
import time
from pathlib import Path

from pynori import limits
from pynori.runtime.system.host import sync_data, sync_file

_FILE_MEGABYTES = 32
_RECORD_SIZE_BYTES = 4_096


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
        sync_file(file.fileno())
        bytes_per_second = _FILE_MEGABYTES * limits.MIB / (time.monotonic() - began)
        times_ms: list[float] = []
        deadline = time.monotonic() + seconds
        while (began := time.monotonic()) < deadline or not times_ms:
            offset = len(times_ms) * _RECORD_SIZE_BYTES % (_FILE_MEGABYTES * limits.MIB)
            os.pwrite(file.fileno(), block[:_RECORD_SIZE_BYTES], offset)
            sync_data(file.fileno())
            times_ms.append((time.monotonic() - began) * 1_000)
    return bytes_per_second, times_ms


def address_space_max() -> int | None:
    """Return the limit of the process's address space in bytes, or None if there is none."""
    size_bytes = resource.getrlimit(resource.RLIMIT_AS)[0]
    return None if size_bytes == resource.RLIM_INFINITY else size_bytes
