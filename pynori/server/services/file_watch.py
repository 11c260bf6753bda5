"""Notices what no error reports: a disk that has stopped responding, and open files that were deleted or truncated.

A writer that makes no progress may be busy, idle or stuck. So its folder is probed with a small synced write of this
module's own, and the disk *hangs* once both have stood still for HANG_MS. A node in that state is worse than a dead one
unless it steps back: it is not ready, hands over its lead, and refuses the databases that other nodes have too. Its
reports make their instances rehabs. All that ends when the probe returns.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from pynori import limits
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError, StorageFailed
from pynori.runtime import log
from pynori.runtime.clock import Clock
from pynori.runtime.journal_folders import journal_folder
from pynori.runtime.problems import Problem, Severity
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase

LOOK_MS = 1_000
PROBE_AFTER_MS = 3_000  # without progress
HANG_MS = 10_000  # of a probe
THREADS = 8  # of its own, because those of the server may all be waiting for the disk
_DATA_FILE = "data.pynori"


@dataclass(slots=True, eq=False)
class _Writer:
    """What is known of the writer of one folder."""

    folder: Path
    handed_over: int  # transactions
    progress: int
    moved_ms: float  # when `progress` changed last
    is_suspect: bool = False  # it has got work that no probe has followed
    probe: asyncio.Future[None] | None = None
    probed_ms: float = 0.0
    hangs: bool = False
    inode: int | None = None  # of the data file; None: not seen yet
    size_bytes: int = 0  # of the data file, which never shrinks while it is open
    has_vanished: bool = False


class ShardFiles(Protocol):
    """The key-value service, as far as its files are watched."""

    files_lost: str  # why it stores no puts any more

    @property
    def folder(self) -> Path | None:
        """The folder of its shards while they are open."""


class FileWatch(Service):
    """Watches the folders of the cluster's state, the open databases and the shards. Belongs to one event loop."""

    def __init__(self, system: Path, databases: Databases, state: ClusterState, clock: Clock) -> None:
        self._databases = databases
        self._state = state
        self._clock = clock
        self._system = _Writer(system, 0, 0, clock.monotonic_ms())
        self._writers: dict[OpenDatabase, _Writer] = {}
        self.shards: ShardFiles | None = None
        self._shards: _Writer | None = None
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="pynori-disk-probe")

    def is_ready(self) -> bool:
        return not (
            self._system.has_vanished or self._hanging() or (self.shards is not None and self.shards.files_lost)
        )

    def _hanging(self) -> list[_Writer]:
        return [writer for writer in (self._system, *self._writers.values()) if writer.hangs]

    def problems(self) -> list[Problem]:
        problems = []
        if hanging := self._hanging():
            advice = "Check the disk and its file system. The node serves again when the disk responds."
            problems.append(Problem("hanging-disk", _hang_text(hanging[0]), advice, severity=Severity.CRITICAL))
        if self._system.has_vanished:
            advice = "The next start would forget the cluster. Back up the databases, then replace or restore the node."
            problems.append(Problem("vanished-files", _vanish_text(self._system), advice, severity=Severity.CRITICAL))
        if self.shards is not None and self.shards.files_lost:
            advice = "Take a snapshot of the keys at once, unless other nodes have them. Then restart the node."
            problems.append(
                Problem("vanished-files/shards", self.shards.files_lost, advice, severity=Severity.CRITICAL)
            )
        advice = "It can still be read. Back it up at once, or run `pynori database repair`."
        return problems + [
            Problem("vanished-files", _vanish_text(writer), advice, severity=Severity.CRITICAL, database=opened.name)
            for opened, writer in self._writers.items()
            if writer.has_vanished
        ]

    async def run(self) -> None:
        """Watch until cancelled. Reading a folder may hang too, so the two looks do not wait for each other."""
        try:
            await asyncio.gather(self._watch_writers(), self._watch_files())
        finally:
            self._threads.shutdown(wait=False, cancel_futures=True)

    # ------------------------------------------------------------ disks that hang

    async def _watch_writers(self) -> None:
        while True:
            self._look_at_writers()
            await asyncio.sleep(LOOK_MS / 1_000)

    def _look_at_writers(self) -> None:
        now_ms, driver = self._clock.monotonic_ms(), self._state.driver
        known, self._writers = self._writers, {}
        for opened in self._databases.open_databases():
            if (folder := opened.database.directory) is not None:
                with contextlib.suppress(PynoriError):  # it is being closed
                    handed_over, progress = opened.database.write_counts()
                    writer = self._writers[opened] = known.get(opened) or _Writer(folder, 0, progress, now_ms)
                    self._follow(writer, handed_over, progress, now_ms)
        self._follow(self._system, driver.rounds_begun, driver.rounds_written, now_ms)
        # A probe never waits for a thread, or its age would say nothing about the disk. One thread is kept for the
        # cluster's state, whose disk most databases share.
        probing = [writer for writer in self._writers.values() if writer.probe is not None]
        due = [writer for writer in self._writers.values() if _is_due(writer, now_ms)]
        self._system.is_suspect = bool(probing) or driver.rounds_begun > driver.rounds_written
        latest = sorted(due, key=lambda writer: -writer.moved_ms)[: THREADS - 1 - len(probing)]
        for writer in (*latest, *([self._system] if _is_due(self._system, now_ms) else [])):
            writer.is_suspect, writer.probed_ms = False, now_ms
            writer.probe = asyncio.get_running_loop().run_in_executor(self._threads, probe_disk, writer.folder)
        for opened, writer in self._writers.items():
            stuck = writer if writer.hangs else self._system if self._system.hangs else None
            has_siblings = self._state.records.has(opened.name) and len(self._state.records.instances(opened.name)) > 1
            opened.disk_failure = _hang_text(stuck) if stuck is not None and has_siblings else ""
        self._state.disk_hangs = self._system.hangs
        if self._hanging() and driver.is_leader:
            driver.step_down()

    def _follow(self, writer: _Writer, handed_over: int, progress: int, now_ms: float) -> None:
        writer.is_suspect |= handed_over != writer.handed_over
        if progress != writer.progress:
            writer.moved_ms = now_ms
        writer.handed_over, writer.progress = handed_over, progress
        if writer.probe is not None and writer.probe.done():
            writer.probe = None
        hangs = writer.probe is not None and now_ms - max(writer.probed_ms, writer.moved_ms) >= HANG_MS
        if hangs != writer.hangs:
            writer.hangs = hangs
            log.warn("disk", _hang_text(writer) if hangs else f"the disk of {writer.folder} responds again")

    # ------------------------------------------------------------ files that vanish

    async def _watch_files(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(limits.DISK_WATCH_MS / 1_000)
            # The files of a database are exchanged or removed only by who has its turn.
            watched = {opened: writer for opened, writer in self._writers.items() if self._is_in_use(opened)}
            gone = await loop.run_in_executor(None, _vanished, [self._system, *watched.values()])
            if self._system in gone and not self._state.driver.failure and not self._system.has_vanished:
                self._system.has_vanished = self._state.has_lost_files = True
                self._state.driver.fail(StorageFailed(_vanish_text(self._system)))
            for opened, writer in watched.items():
                if writer in gone and self._is_in_use(opened) and not writer.has_vanished:
                    writer.has_vanished = True
                    opened.files_lost = _vanish_text(writer)
                    opened.database.refuse_writes(opened.files_lost)
                    log.error("disk", f"database {opened.name} refuses writes: {opened.files_lost}", db=opened.name)
            if self.shards is not None and not self.shards.files_lost:
                await self._look_at_shards(self.shards)

    async def _look_at_shards(self, shards: ShardFiles) -> None:
        if (folder := shards.folder) is None:
            return
        if self._shards is None or self._shards.folder != folder:
            self._shards = _Writer(folder, 0, 0, self._clock.monotonic_ms())
        gone = await asyncio.get_running_loop().run_in_executor(None, _vanished, [self._shards])
        if gone and shards.folder == folder:
            shards.files_lost = _vanish_text(self._shards)
            log.error("disk", f"this node stores no puts: {shards.files_lost}")

    def _is_in_use(self, opened: OpenDatabase) -> bool:
        return self._databases.look_up(opened.name.lower())[0] is opened and not self._databases.has_turn(opened.name)


def _is_due(writer: _Writer, now_ms: float) -> bool:
    return writer.probe is None and writer.is_suspect and now_ms - writer.moved_ms >= PROBE_AFTER_MS


def probe_disk(folder: Path) -> None:
    """Write and sync a byte where the journals of a folder are. An error is a response too. Blocks."""
    with contextlib.suppress(OSError), tempfile.TemporaryFile(dir=journal_folder(folder), buffering=0) as file:
        file.write(b"\0")
        os.fdatasync(file.fileno())


def _vanished(writers: list[_Writer]) -> list[_Writer]:
    """Return the writers whose folder or data file is gone, is another one, or has shrunk. Blocks.

    Only this changes `inode` and `size_bytes`.
    """
    gone = []
    for writer in writers:
        try:
            status = (writer.folder / _DATA_FILE).stat()
        except FileNotFoundError:
            if writer.inode is not None or not writer.folder.exists():
                gone.append(writer)
        except OSError:
            continue  # the writer meets and reports errors of the disk
        else:
            writer.inode = writer.inode or status.st_ino
            writer.size_bytes = max(writer.size_bytes, status.st_size)
            if status.st_ino != writer.inode or status.st_size < writer.size_bytes:
                gone.append(writer)
    return gone


def _hang_text(writer: _Writer) -> str:
    return f"the disk of {writer.folder} has not finished a write for more than {HANG_MS / 1_000:g} s"


def _vanish_text(writer: _Writer) -> str:
    return f"the files in {writer.folder} were deleted, truncated or replaced while they were open"
