"""Watches the free space of the disk: warns early, and refuses documents before the disk is full.

When the free space falls below a *watermark*, the databases refuse new documents and say why. Reads, deletions and
checkpoints continue. When there is space again, documents are accepted without a restart.

The space is measured every DISK_WATCH_MS, so a fast writer may pass the watermark and fill the disk in between. For
that case, a *reserve* file occupies DISK_RESERVE_BYTES from the start. When the disk is nearly full, the watch deletes
this file, so that deletions and the checkpoint that frees journals have room to work. It creates the file again once
there is space. If the cluster's state or a database has stopped because of the full disk anyway, it is reopened then.

A database whose folder is on a separate file system is watched separately. When that is full, the others continue.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from prometheus_client.core import GaugeMetricFamily, Metric
from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.documents.database import Database
from pynori.errors import PynoriError, lacks_space
from pynori.runtime.files import filesystem
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.system.host import allocate_file, disk_usage
from pynori.runtime.time.backoff import Backoff
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases

RESERVE_NAME = "reserve"
# Above the watermark, copies of shards leave as much again for the writes of the databases, within these bounds.
HEADROOM_BYTES_MIN = 32 * limits.MIB
HEADROOM_BYTES_MAX = 4_096 * limits.MIB


@dataclass(frozen=True, slots=True)
class DiskSpace:
    """Free space of a disk, and the watermarks."""

    free_bytes: int
    total_bytes: int
    warn_bytes: int  # with less free space health is degraded
    refuse_bytes: int  # with less free space databases refuse documents

    @property
    def free_percent(self) -> float:
        return 100.0 * self.free_bytes / max(self.total_bytes, 1)

    @property
    def warns(self) -> bool:
        return self.free_bytes < max(self.warn_bytes, self.refuse_bytes)

    @property
    def refuses(self) -> bool:
        return self.free_bytes < self.refuse_bytes

    @property
    def spare_bytes(self) -> int:
        """The space that copies of shards may take."""
        headroom_bytes = min(max(self.refuse_bytes, HEADROOM_BYTES_MIN), HEADROOM_BYTES_MAX)
        return max(0, self.free_bytes - self.refuse_bytes - headroom_bytes)


class DiskWatch(Service):
    """Looks at the disk of a data directory and tells the databases. Belongs to one event loop."""

    def __init__(self, directory: Path, settings: Settings, databases: Databases, state: ClusterState) -> None:
        self._state = state
        self._directory = directory
        self._settings = settings
        self._databases = databases
        self._poll = databases.create_poll()
        self._reserve = directory / RESERVE_NAME
        self._refusing = self._is_stopping = False
        self._recovering = asyncio.Lock()
        self.last: DiskSpace | None = None  # as the last look found it
        self._device = directory.stat().st_dev
        self._devices: dict[Path, int] = {}  # of the databases' folders
        databases.listen_to_opens(self._opened)
        databases.register_disk(lambda: self.measure().spare_bytes)

    def _opened(self, database: Database) -> None:
        """Apply the watermark to a database that has just opened, so that it takes no write before the next check."""
        if self.last is not None and database.directory is not None:
            with contextlib.suppress(OSError):
                if database.directory.stat().st_dev == self._device:
                    database.admission.growth_refused = _refusal(self._directory, self.last)
                else:
                    space = self._measure_at(database.directory)
                    database.admission.growth_refused = _refusal(database.directory, space)

    def measure(self) -> DiskSpace:
        """The free space of the data directory's disk now."""
        try:
            space = self._measure_at(self._directory)
        except FileNotFoundError:
            if self.last is None:
                raise
            return self.last  # the directory was deleted, which `FileWatch` reports
        if space.refuse_bytes and not filesystem.exists(self._reserve):
            # The blocks of the reserve are not for documents: the file is made again first.
            return replace(space, refuse_bytes=space.refuse_bytes + limits.DISK_RESERVE_BYTES)
        return space

    def _measure_at(self, directory: Path) -> DiskSpace:
        usage = disk_usage(directory)
        settings = self._settings
        refuse_bytes = max(
            usage.total * settings.disk_free_refuse_percent // 100, settings.disk_free_refuse_megabytes * limits.MIB
        )
        return DiskSpace(usage.free, usage.total, usage.total * settings.disk_free_warn_percent // 100, refuse_bytes)

    def _measure_other_disks(self, directories: list[Path]) -> dict[Path, DiskSpace]:
        """The free space of each folder that is a file system of its own. Blocks."""
        spaces = {}
        for directory in directories:
            try:
                if directory not in self._devices:
                    self._devices[directory] = directory.stat().st_dev
                if self._devices[directory] != self._device:
                    spaces[directory] = self._measure_at(directory)
            except OSError as error:
                log.warn("disk", f"the free space of {directory} cannot be read: {error}")
        self._devices = {directory: self._devices[directory] for directory in directories if directory in self._devices}
        return spaces

    async def open(self) -> None:
        await self.look()

    def problems(self) -> list[Problem]:
        space = self.measure()
        if not space.warns:
            return []
        effect = "documents are refused" if space.refuses else "documents are still accepted"
        return [Problem("disk", f"disk of {self._settings.data_dir}: {space.free_percent:.1f} % free; {effect}")]

    def families(self) -> Iterator[Metric]:
        space = self.measure()
        for name, sentence, value in (
            ("free_bytes", "Free space of the data directory's disk.", space.free_bytes),
            ("size_bytes", "Size of the data directory's disk.", space.total_bytes),
            ("refuse_bytes", "Free space below which documents are refused.", space.refuse_bytes),
            ("refuses", "1 while documents are refused for lack of space, else 0.", int(space.refuses)),
        ):
            yield GaugeMetricFamily(f"pynori_disk_{name}", sentence, value=value)

    async def run(self) -> None:
        """Look again and again, until cancelled."""
        await asyncio.gather(self._watch(), self._recover())

    async def _watch(self) -> None:
        while True:
            await self.look()
            await sleep_until_tick(limits.DISK_WATCH_MS)

    async def _recover(self) -> None:
        """Reopen what a full disk has stopped. Free space does not show an exhausted quota, so the pauses grow."""
        backoff = Backoff(limits.DISK_WATCH_MS, limits.DISK_RECOVERY_MS_MAX)
        while True:
            await asyncio.sleep(backoff.next_ms() / 1_000)
            failure = self._state.driver.failure
            names = self._databases.stopped_by_full_disk()
            has_state_stopped = failure is not None and lacks_space(failure)
            has_space = self.last is not None and self.last.free_bytes >= limits.DISK_RESERVE_BYTES // 2
            if not (has_state_stopped or names) or not has_space:
                backoff.reset()
                continue
            async with self._recovering:
                if self._is_stopping:
                    return
                if has_state_stopped:
                    await self._recover_state()
                for name in names:
                    await self._databases.reopen(name)

    async def _recover_state(self) -> None:
        try:
            await self._state.recover()
            log.warn("disk", "the cluster's state was recovered after a full disk")
        except (EngineError, OSError) as error:
            log.error("disk", f"the cluster's state cannot be recovered yet: {error}")

    async def stop(self) -> None:
        """Wait for a recovery in progress, which must not be cancelled halfway, and start no other."""
        async with self._recovering:
            self._is_stopping = True

    async def look(self) -> None:
        """Look once: measure the free space, and tell the databases whether they take documents."""
        if self._refusing:
            for instance in self._databases.open_databases():
                instance.wake()
        due = self._poll.take_due()
        opened = [instance.database for instance in due if not instance.files_lost]
        directories = [database.directory for database in opened if database.directory is not None]
        look = functools.partial(self._measure_and_reserve, directories)
        space, other_disks = await asyncio.get_running_loop().run_in_executor(None, look)
        self.last = space
        reason = _refusal(self._directory, space)
        lost = {instance.database for instance in due if instance.files_lost}
        for database in opened:
            if database in lost:
                continue
            own_disk = None if database.directory is None else other_disks.get(database.directory)
            database.admission.growth_refused = (
                reason if own_disk is None else _refusal(str(database.directory), own_disk)
            )
        if space.refuses == self._refusing:
            return
        self._refusing = space.refuses
        if reason is None:
            log.info("disk", f"databases accept documents again: {space.free_bytes:,} bytes are free")
            return
        log.error("disk", f"databases refuse documents: {reason}")
        await self._checkpoint_all()

    async def _checkpoint_all(self) -> None:
        """Free journals for the next commits, which then need no new blocks."""
        loop = asyncio.get_running_loop()
        for opened in self._databases.open_databases():
            try:
                await loop.run_in_executor(None, opened.database.checkpoint)
            except PynoriError as error:
                log.warn("disk", f"the checkpoint of database {opened.name} failed: {error}", db=opened.name)

    def _measure_and_reserve(self, directories: list[Path]) -> tuple[DiskSpace, dict[Path, DiskSpace]]:
        space = self.measure()
        if space.refuses and space.free_bytes < limits.DISK_RESERVE_BYTES:
            self._delete_reserve()
        elif space.refuse_bytes and not space.refuses:
            self._create_reserve()
        return space, self._measure_other_disks(directories)

    def _delete_reserve(self) -> None:
        """Delete the reserve file, to free its space."""
        if filesystem.exists(self._reserve):
            self._reserve.unlink()
            log.warn("disk", f"the disk is full: the reserve of {limits.DISK_RESERVE_BYTES:,} bytes is used up")

    def _create_reserve(self) -> None:
        """Create the reserve file, if it is missing and there is space for it."""
        if filesystem.exists(self._reserve):
            return
        temporary = self._reserve.with_suffix(".new")
        try:
            with temporary.open("wb") as file:
                allocate_file(file.fileno(), limits.DISK_RESERVE_BYTES)
            temporary.rename(self._reserve)
        except OSError as error:
            temporary.unlink(missing_ok=True)
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                log.warn("disk", f"the reserve file cannot be created: {error}")


def _refusal(directory: object, space: DiskSpace) -> str | None:
    """Return the message with which databases refuse documents, or None if there is enough space."""
    if not space.refuses:
        return None
    return (
        f"the disk of {directory} has {space.free_bytes:,} bytes free, and documents need {space.refuse_bytes:,} "
        "(Storage.FreeSpaceRefusePercent, Storage.FreeSpaceRefuseInMb); reads and deletions continue"
    )
