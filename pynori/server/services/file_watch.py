"""Detects two failures that raise no error: a disk that hangs, and open files that were deleted or truncated.

A writer that makes no progress may be busy, idle or stuck. To find out, this module *probes* its folder with a small
synced write. The disk *hangs* when neither the writer nor the probe has advanced for HANG_MS. A node in that state is
worse than a dead one unless it steps back. It therefore reports that it is not ready, gives up the cluster's
leadership, and refuses requests for databases that other nodes have too. Its reports lead the supervisor to make those
instances Rehabs. All of this ends when the probe returns.

At every commit, the engine confirms that its files are still in place, and restores deleted journals. This module has
it do so periodically for idle databases too, and reports the results. Files that are lost have *vanished*, and their
database refuses writes from then on.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from pynori_core.storage import check_open_files

from pynori import limits
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError, StorageFailed
from pynori.letters import to_lower
from pynori.runtime.files.journal_folders import journal_folder
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.system.host import sync_data
from pynori.runtime.time.clock import Clock
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase

LOOK_MS = 1_000
PROBE_AFTER_MS = 3_000  # without progress
HANG_MS = 10_000  # of a probe
THREADS = 8  # of its own, because those of the server may all be waiting for the disk
RESTORED_SHOWN_MS = 3_600_000  # how long a restored journal stays a problem


@dataclass(slots=True, eq=False)
class _Writer:
    """What is known of the writer of one folder."""

    folder: Path
    handed_over: int  # The number of transactions that have been submitted to the writer.
    progress: int
    moved_ms: float  # when `progress` changed last
    is_suspect: bool = False  # It has been given work since the last probe.
    probe: asyncio.Future[None] | None = None
    probed_ms: float = 0.0
    hangs: bool = False
    index_folder: Path | None = None  # of a database
    # The folders within `index_folder` that have lost their files.
    lost_indexes: list[Path] = field(default_factory=list)
    journals_restored: dict[str, int] = field(default_factory=dict)  # by the folder of each open environment
    has_restored: bool = False  # A journal was restored between the last two checks.
    has_vanished: bool = False


class ShardFiles(Protocol):
    """The key-value service, as far as its files are watched."""

    files_lost: str  # why it stores no puts any more
    confirm_files: Callable[[], Awaitable[None]] | None  # It brings `files_lost` up to date.

    @property
    def folder(self) -> Path | None:
        """The folder of its shards while they are open."""


class FileWatch(Service):
    """Watches the folders of the cluster's state, the open databases and the shards. Belongs to one event loop."""

    def __init__(
        self, system: Path, databases: Databases, state: ClusterState, clock: Clock, shards: ShardFiles | None
    ) -> None:
        self._databases = databases
        self._writer_poll = databases.create_poll()
        self._state = state
        self._clock = clock
        self._system = _Writer(system, 0, 0, clock.monotonic_ms())
        self._writers: dict[OpenDatabase, _Writer] = {}
        # The writers that are probed, wait for a probe or hang. They are followed even while their databases rest.
        self._unsettled: list[OpenDatabase] = []
        databases.roster.on_remove.append(lambda opened: self._writers.pop(opened, None))
        databases.removal.reports.check_files = self._check_now
        self.shards = shards
        if shards is not None:
            shards.confirm_files = self._look_at_shards
        self._shards: _Writer | None = None
        self._restored: tuple[Problem, float] | None = None  # about the last restored journal, and when it ends
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="pynori-disk-probe")

    def is_ready(self) -> bool:
        return not (
            self._system.has_vanished or self._hanging() or (self.shards is not None and self.shards.files_lost)
        )

    def _hanging(self) -> list[_Writer]:
        unsettled = (self._writers[opened] for opened in self._unsettled if opened in self._writers)
        return [writer for writer in (self._system, *unsettled) if writer.hangs]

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
        if self._restored is not None and self._clock.monotonic_ms() < self._restored[1]:
            problems.append(self._restored[0])
        for opened, writer in self._writers.items():
            if writer.lost_indexes and not writer.has_vanished:
                text = f"the files in {writer.lost_indexes[0]} were deleted, truncated or replaced while they were open"
                problems.append(Problem("vanished-files/index", text, "Reset the index.", database=opened.name))
        for opened, writer in self._writers.items():
            if writer.has_vanished:
                repair = format_group_command("repair", opened.name, self._state.node_tag)
                advice = f"If it can still be read, back it up at once. Then restore a backup, or run: {repair}"
                text = _vanish_text(writer)
                problems.append(Problem("vanished-files", text, advice, severity=Severity.CRITICAL).of(opened.name))
        return problems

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
            await sleep_until_tick(LOOK_MS)

    def _look_at_writers(self) -> None:
        """Update the progress of all writers, start the probes that are due, and act on disks that hang."""
        now_ms, driver = self._clock.monotonic_ms(), self._state.driver
        self._follow(self._system, driver.rounds_begun, driver.rounds_written, now_ms)
        unsettled = [opened for opened in self._unsettled if opened in self._writers]
        polled = self._databases.open_databases() if self._system.hangs else self._writer_poll.take_due()
        writers = self._follow_databases(dict.fromkeys(unsettled + polled), now_ms)
        # A probe never waits for a thread, or its age would say nothing about the disk. One thread is kept for the
        # cluster's state, whose disk most databases share.
        probing = [writer for writer in writers.values() if writer.probe is not None]
        due = [writer for writer in writers.values() if _is_due(writer, now_ms)]
        self._system.is_suspect = bool(probing) or driver.rounds_begun > driver.rounds_written
        latest = sorted(due, key=lambda writer: -writer.moved_ms)[: THREADS - 1 - len(probing)]
        for writer in (*latest, *([self._system] if _is_due(self._system, now_ms) else [])):
            writer.is_suspect, writer.probed_ms = False, now_ms
            writer.probe = asyncio.get_running_loop().run_in_executor(self._threads, probe_disk, writer.folder)
        self._unsettled = [
            opened
            for opened, writer in writers.items()
            if writer.probe is not None or writer.is_suspect or self._system.hangs
        ]
        for opened, writer in writers.items():
            stuck = writer if writer.hangs else self._system if self._system.hangs else None
            if stuck is None:
                opened.disk_failure = ""
                continue
            opened.wake()
            opened.disk_failure = _hang_text(stuck) if self._has_siblings(opened) else ""
        self._state.disk_hangs = self._system.hangs
        if self._hanging() and driver.is_leader:
            driver.step_down()

    def _follow_databases(self, databases: Iterable[OpenDatabase], now_ms: float) -> dict[OpenDatabase, _Writer]:
        """Update the writers of those databases that have a folder, and return them."""
        writers = {}
        for opened in databases:
            if (folder := opened.database.directory) is None:
                continue
            try:
                handed_over, progress = opened.database.write_counts()
            except PynoriError:  # it is being closed
                self._writers.pop(opened, None)
                continue
            writer = self._writers.get(opened) or _Writer(folder, 0, progress, now_ms)
            writers[opened] = self._writers[opened] = writer
            writer.index_folder = writer.index_folder or self._databases.files.index_path_of(folder)
            self._follow(writer, handed_over, progress, now_ms)
        return writers

    def _follow(self, writer: _Writer, handed_over: int, progress: int, now_ms: float) -> None:
        """Record a writer's current counts, and decide whether its disk hangs."""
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
        poll = self._databases.create_poll()
        while True:
            await sleep_until_tick(limits.DISK_WATCH_MS)
            due = [opened for opened in poll.take_due() if opened in self._writers]
            # Skip a database whose turn is held, because the holder may be replacing or removing its files on purpose.
            watched = {opened: self._writers[opened] for opened in due if self._is_in_use(opened)}
            stamps = {opened: opened.topology_stamp for opened in watched}
            gone = await self._find_vanished([self._system, *watched.values()])
            if self._system in gone and not self._system.has_vanished:
                self._system.has_vanished = self._state.has_lost_files = True
                self._state.driver.fail(StorageFailed(_vanish_text(self._system)))
            for opened, writer in watched.items():
                self._note_check(opened, writer, stamps[opened], is_gone=writer in gone)
            await self._look_at_shards()

    async def _check_now(self, opened: OpenDatabase) -> None:
        """Check the files of one database without waiting for the next round."""
        folder = opened.database.directory
        if folder is None:
            return
        stamp = opened.topology_stamp
        writer = _Writer(folder, 0, 0, self._clock.monotonic_ms())  # A round may be using the usual one in its thread.
        gone = await asyncio.get_running_loop().run_in_executor(None, _vanished, [writer])
        if self._databases.look_up(to_lower(opened.name))[0] is opened:
            writer = self._writers.setdefault(opened, writer)
        self._note_check(opened, writer, stamp, is_gone=bool(gone))

    def _note_check(self, opened: OpenDatabase, writer: _Writer, stamp: int, is_gone: bool) -> None:
        """Record the result of a check that began when the database's topology had this stamp."""
        if not is_gone:
            opened.checked_stamp = max(opened.checked_stamp, stamp)
        elif self._is_in_use(opened) and not writer.has_vanished:
            writer.has_vanished = True
            opened.wake()
            opened.files_lost = _vanish_text(writer)
            opened.database.admission.refuse_writes(opened.files_lost)
            log.error("disk", f"database {opened.name} refuses writes: {opened.files_lost}", db=opened.name)

    async def _look_at_shards(self) -> None:
        shards = self.shards
        if shards is None or shards.files_lost or (folder := shards.folder) is None:
            return
        if self._shards is None or self._shards.folder != folder:
            self._shards = _Writer(folder, 0, 0, self._clock.monotonic_ms())
        gone = await self._find_vanished([self._shards])
        if gone and shards.folder == folder and not shards.files_lost:
            shards.files_lost = _vanish_text(self._shards)
            log.error("disk", f"this node stores no puts: {shards.files_lost}")

    async def _find_vanished(self, writers: list[_Writer]) -> list[_Writer]:
        """Return the writers that have lost their files, and report the journals that the others have restored."""
        gone = await asyncio.get_running_loop().run_in_executor(None, _vanished, writers)
        for writer in writers:
            if writer.has_restored:
                text = f"journals of {writer.folder} were deleted or replaced while they were open, and were restored"
                advice = "Stop whatever deletes files named journal.*. They hold acknowledged writes, and are not logs."
                problem = Problem("vanished-files/journals", text, advice)
                self._restored = problem, self._clock.monotonic_ms() + RESTORED_SHOWN_MS
                log.error("disk", f"{text}. {advice}")
        return gone

    def _has_siblings(self, opened: OpenDatabase) -> bool:
        records = self._state.records
        return records.has(opened.name) and len(records.instances(opened.name)) > 1

    def _is_in_use(self, opened: OpenDatabase) -> bool:
        return self._databases.look_up(to_lower(opened.name))[0] is opened and not self._databases.has_turn(opened.name)


def _is_due(writer: _Writer, now_ms: float) -> bool:
    return writer.probe is None and writer.is_suspect and now_ms - writer.moved_ms >= PROBE_AFTER_MS


def probe_disk(folder: Path) -> None:
    """Write and sync one byte next to the journals of a folder. Blocks.

    Errors are ignored, because an error also shows that the disk responds.
    """
    with contextlib.suppress(OSError), tempfile.TemporaryFile(dir=journal_folder(folder), buffering=0) as file:
        file.write(b"\0")
        sync_data(file.fileno())


def _vanished(writers: list[_Writer]) -> list[_Writer]:
    """Have the engine confirm the files of the writers, and return those that have lost theirs. Blocks.

    Only this changes `lost_indexes`, `journals_restored` and `has_restored`.
    """
    gone = []
    for writer in writers:
        reports = check_open_files(writer.folder)
        if writer.index_folder is not None:
            reports += check_open_files(writer.index_folder)
        lost = {Path(folder) for folder, _, is_lost in reports if is_lost}
        writer.lost_indexes = sorted(lost - {writer.folder})
        restored = {folder: count for folder, count, _ in reports}
        writer.has_restored = any(count > writer.journals_restored.get(folder, 0) for folder, count in restored.items())
        writer.journals_restored = restored
        if _has_moved(writer) or writer.folder in lost:
            gone.append(writer)
    return gone


def _has_moved(writer: _Writer) -> bool:
    """Return whether a folder has left its path. The engine follows it, but the next start would not. Blocks."""
    try:
        writer.folder.stat()
    except FileNotFoundError:
        return True
    except OSError:
        pass  # the writer meets and reports errors of the disk
    return False


def _hang_text(writer: _Writer) -> str:
    return f"the disk of {writer.folder} has not finished a write for more than {HANG_MS / 1_000:g} s"


def _vanish_text(writer: _Writer) -> str:
    return f"the files in {writer.folder} were deleted, truncated or replaced while they were open"
