"""`pynori doctor`: measure this machine, and say what to expect of a server on it and what to change."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

import click

from pynori import limits
from pynori.cli import exit_codes
from pynori.cli.terminal import AS_JSON, end, print_json, show
from pynori.config import Settings
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.system import machine, resources
from pynori.runtime.system.host import clock_error_ms, disk_usage, file_system, raise_open_files_max

GIB = 1_024 * limits.MIB
OPEN_FILES_MIN = 8_192  # for 256 loaded databases with a few indexes each, and their clients
SYNCS_SUSPECT = 100_000  # per second; no device makes a write durable in 10 microseconds
REMOTE = ("nfs", "cifs", "smb", "fuse", "9p")  # beginnings of the types of file systems


@dataclass(frozen=True, slots=True)
class Finding:
    subject: str
    status: Literal["ok", "note", "problem"]
    found: str
    advice: str = ""
    value: float | None = None  # the first figure of `found`, in bytes where it is a size


@click.command
@click.option(
    "--data-dir", type=click.Path(file_okay=False, path_type=Path), default=Settings().data_dir, show_default=True,
    envvar=["PYNORI_DATA_DIR", "PYNORI_DATADIR"], help="The folder for the data. It need not exist yet.",
)  # fmt: skip
@click.option("--seconds", type=click.FloatRange(0.1, 600), default=2, show_default=True, help="Time for the syncs.")
@click.option("--syncs-min", type=click.IntRange(1), default=200, show_default=True, help="Fewer per second is slow.")
@AS_JSON
def command(data_dir: Path, seconds: float, syncs_min: int, as_json: bool) -> None:
    """Measure the disk, memory, limits and clock of this machine, and say what to change.

    Run it as the server's user, and in its container. It writes a temporary file of 32 MB. The exit code is 7 if it
    finds a problem.
    """
    folder = data_dir.resolve()
    while not os.path.exists(folder):  # `filesystem.exists` raises below a folder that may not be read
        folder = folder.parent
    findings = [*_of_disk(folder, seconds, syncs_min), *_of_resources(), _of_clock()]
    if as_json:
        print_json(folder=str(folder), findings=[asdict(finding) for finding in findings])
    else:
        for finding in findings:
            show(
                f"{finding.status:8} {finding.subject}: {finding.found}",
                *([f"{'':8} {finding.advice}"] if finding.advice else []),
            )
    if problems := [finding.subject for finding in findings if finding.status == "problem"]:
        end(exit_codes.PROBLEMS_FOUND, f"this machine has problems with: {', '.join(problems)}")


def _of_disk(folder: Path, seconds: float, syncs_min: int) -> Iterator[Finding]:
    yield _of_file_system(folder)
    usage = disk_usage(folder)
    percent = 100 * usage.free / max(1, usage.total)
    measured = f"{format_size(usage.free)} of {format_size(usage.total)} ({percent:.0f} %)"
    if percent < limits.DISK_FREE_WARN_PERCENT or usage.free < 2 * limits.DISK_FREE_REFUSE_BYTES:
        advice = "Free space or enlarge the disk. By default, writes are refused below 5 % or 512 MB."
        yield Finding("free space", "problem", measured, advice, usage.free)
    else:
        yield Finding("free space", "ok", measured, value=usage.free)
    try:
        rate, times_ms = machine.measure_disk(folder, seconds)
    except OSError as error:
        advice = "Give the server's user a folder in which it can write."
        yield Finding("syncs", "problem", f"no file can be written in {folder}: {error.strerror}", advice)
        return
    yield _of_syncs(times_ms, syncs_min)
    expectation = "Bulk loads, checkpoints and restores write no faster than this."
    yield Finding("writing", "ok" if rate >= 50 * limits.MIB else "note", f"{format_size(rate)}/s", expectation, rate)


def _of_file_system(folder: Path) -> Finding:
    kind, options = file_system(folder)
    description = f"{kind or 'unknown'} at {folder}"
    if kind in ("tmpfs", "ramfs"):
        return Finding("file system", "problem", description, "It is memory, which a reboot empties. Use a disk.")
    if kind.startswith(REMOTE):
        return Finding(
            "file system", "problem", description, "Its syncs and locks are not safe. Use a local file system."
        )
    if {"nobarrier", "barrier=0", "volatile"} & options:
        return Finding(
            "file system", "problem", description, "It is mounted without barriers, so syncs are not durable."
        )
    if kind == "overlay":
        return Finding("file system", "note", description, "It belongs to a container, and goes with it. Use a volume.")
    return Finding("file system", "ok", description)


def _of_syncs(times_ms: list[float], syncs_min: int) -> Finding:
    rate, ordered = 1_000 * len(times_ms) / sum(times_ms), sorted(times_ms)
    median_ms, p99_ms = ordered[len(ordered) // 2], ordered[len(ordered) * 99 // 100]
    measured = f"{rate:,.0f} per second, median {median_ms:.2f} ms, p99 {p99_ms:.2f} ms"
    expectation = f"One client gets at most {rate:,.0f} writes per second; concurrent writes and batches share a sync."
    if rate < syncs_min:
        return Finding("syncs", "problem", measured, f"{expectation} Use an SSD, or a volume with more IOPS.", rate)
    if rate > SYNCS_SUSPECT:
        return Finding("syncs", "note", measured, "No disk is that fast. Check that the device honours syncs.", rate)
    return Finding("syncs", "ok", measured, expectation, rate)


def _of_resources() -> Iterator[Finding]:
    memory = resources.memory_bytes_max()
    if memory < GIB // 2:
        yield Finding("memory", "problem", format_size(memory), "Give the server at least 512 MB.", memory)
    else:
        advice = (
            f"Writes and indexing may use {format_size(memory // 2)} (Memory.BudgetInMb); the rest caches the files."
        )
        yield Finding("memory", "ok", format_size(memory), advice, memory)
    count = resources.processors()
    advice = "Requests, commits and indexing share it. A second one lowers latency." if count == 1 else ""
    yield Finding("processors", "note" if count == 1 else "ok", str(count), advice, count)
    raise_open_files_max()
    files = resources.open_files_max()
    advice = f"Raise the hard limit to at least {OPEN_FILES_MIN:,} (LimitNOFILE, ulimit -Hn)."
    is_short = files < OPEN_FILES_MIN
    yield Finding("open files", "problem" if is_short else "ok", f"{files:,}", advice if is_short else "", files)
    if (size_bytes := machine.address_space_max()) is not None:
        advice = "Data files are mapped into large address ranges. Remove the limit (LimitAS, ulimit -v)."
        yield Finding("address space", "problem", f"limited to {format_size(size_bytes)}", advice, size_bytes)


def _of_clock() -> Finding:
    error_ms = clock_error_ms()
    if error_ms is None:
        advice = "Run chrony or systemd-timesyncd on the host. Expiration and certificates depend on the clock."
        return Finding("clock", "note", "the kernel does not report it as synchronized", advice)
    if error_ms > limits.CLOCK_SKEW_MS_MAX:
        return Finding("clock", "problem", f"may be wrong by {error_ms:,.0f} ms", "Check its time servers.", error_ms)
    return Finding("clock", "ok", f"synchronized, within {error_ms:,.0f} ms", value=error_ms)
