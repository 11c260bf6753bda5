"""Measures the CPU time of a child process, for timeouts that do not expire just because the machine is overloaded."""

from __future__ import annotations

import contextlib
import subprocess
import time
from pathlib import Path

SAMPLE_MS = 100


def output_within(process: subprocess.Popen[bytes], time_ms: float) -> bytes | None:
    """Wait for a child to end and return its output, or return None once it has used up `time_ms`.

    Its CPU time and the time in which it sleeps count. The time in which it waits for a processor does not.
    """
    slept_ms = used_ms = 0.0
    while slept_ms + used_ms < time_ms:
        try:
            return process.communicate(timeout=SAMPLE_MS / 1_000)[0]
        except subprocess.TimeoutExpired:
            with contextlib.suppress(OSError):  # it has just ended
                used_ms = cpu_time_ms(process.pid)
            if not is_runnable(process.pid):
                slept_ms += SAMPLE_MS
    return None


def cpu_time_ms(process_id: int) -> float:
    """Return the CPU time of a child that has not been waited for. Raises OSError when there is no such process."""
    clock_id = ~process_id << 3 | 2  # as clock_getcpuclockid computes it on Linux; Python lacks that function
    return time.clock_gettime(clock_id) * 1_000


def is_runnable(process_id: int) -> bool:
    """Return whether the main thread of a process runs or waits for the CPU, also under a container's quota."""
    try:
        status = Path(f"/proc/{process_id}/stat").read_bytes()
    except OSError:
        return False
    return status.rpartition(b") ")[2].startswith(b"R")
