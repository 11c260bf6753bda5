"""Measures the CPU time of a child process, for timeouts that do not expire just because the machine is overloaded."""

from __future__ import annotations

import contextlib
import subprocess

from pynori.runtime.system.host import cpu_time_ms, is_runnable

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
