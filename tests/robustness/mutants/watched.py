"""Runs a command within limits that mean the same on an idle and on a crowded machine.

Time in which a process waits for the CPU or for the disk counts for nothing. An endless loop uses up its CPU time. A
deadlock uses up its idle time, in which all threads of the command and of its children sleep.
"""

import contextlib
import math
import os
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

SAMPLE_SECONDS = 0.25
RESIDENT_BYTES_MAX = 4 << 30
# Positions in /proc/PID/stat, counted from the field after the name.
STATE = 0
GROUP = 2
CPU_TICKS = slice(11, 15)  # its own, and those of the children that it has waited for
RESIDENT_PAGES = 21


@dataclass(frozen=True, slots=True)
class Usage:
    """The time that a command has used, or may use."""

    cpu_seconds: float = math.inf
    idle_seconds: float = math.inf


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a command ended. `exceeded` names the limit for which it was killed, if any."""

    status: int
    output: str
    usage: Usage
    exceeded: str


def run_watched(command: Sequence[str], directory: Path, environment: Mapping[str, str], limit: Usage) -> Outcome:
    """Run a command to its end or to a limit, and kill whatever it leaves behind."""
    cpu_seconds = idle_seconds = 0.0
    exceeded = ""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        process = subprocess.Popen(
            command,
            cwd=directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            process_group=0,
        )
        try:
            while not exceeded and not ends_soon(process):
                members = group_members(process.pid)
                ticks = sum(int(field) for fields in members.values() for field in fields[CPU_TICKS])
                cpu_seconds = max(cpu_seconds, ticks / os.sysconf("SC_CLK_TCK"))
                if not any(is_active(folder) for folder in members):
                    idle_seconds += SAMPLE_SECONDS
                pages = sum(int(fields[RESIDENT_PAGES]) for fields in members.values())
                if cpu_seconds > limit.cpu_seconds:
                    exceeded = f"runs for more than {limit.cpu_seconds:.0f} s of CPU time"
                elif idle_seconds > limit.idle_seconds:
                    exceeded = f"hangs: all threads slept for {limit.idle_seconds:.0f} s"
                elif pages * os.sysconf("SC_PAGE_SIZE") > RESIDENT_BYTES_MAX:
                    exceeded = f"uses more than {RESIDENT_BYTES_MAX >> 30} GB of memory"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        output.seek(0)
        return Outcome(process.returncode, output.read(), Usage(cpu_seconds, idle_seconds), exceeded)


def ends_soon(process: subprocess.Popen[bytes]) -> bool:
    try:
        process.wait(SAMPLE_SECONDS)
    except subprocess.TimeoutExpired:
        return False
    return True


def group_members(group: int) -> dict[Path, list[str]]:
    """Return the status of each process of a group, by its folder in /proc."""
    statuses = {folder: status_of(folder) for folder in Path("/proc").iterdir() if folder.name.isdigit()}
    return {folder: fields for folder, fields in statuses.items() if fields and int(fields[GROUP]) == group}


def is_active(process: Path) -> bool:
    """Return whether a thread of the process runs, waits for the CPU or waits for the disk."""
    try:
        threads = [status_of(thread) for thread in (process / "task").iterdir()]
    except OSError:
        return False
    return any(fields and fields[STATE] in "RD" for fields in threads)


def status_of(folder: Path) -> list[str]:
    """Return the fields of a process or a thread, and none when it has ended."""
    try:
        return (folder / "stat").read_text(errors="replace").rpartition(")")[2].split()
    except OSError:
        return []
