"""Keeps the key-value shards from voting while their files may be an old copy.

A replica that was started from old files may have forgotten votes and acknowledgements, which breaks Raft. When the
files are opened, they get a *verdict*, which is a `FileAge`. Unless they are current, each shard gets a *guard*
(`keyvalue/recovery_guards.py`), under which it does not vote. This module decides when the guards begin, and lifts them
on an operator's request. `cluster/recovery/DESIGN.md` compares its rules with those of the other stores.

The verdict OLD has to outlast a crash, although opening the files destroys the evidence: it creates a lost folder, and
renews the mark. So the verdict is first stored as the file `old-copy` beside the folder. That file is deleted once the
host has stored the verdict in the shards' own files. The verdict REBOOTED needs no such file, because the folder keeps
the mark of the earlier boot until the guards have ended.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.recovery.file_age import FileAge, assess_closed_files, assess_files, gather_evidence
from pynori.cluster.recovery.folder_marks import FolderMark, read_mark, write_mark
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.keyvalue.disk import LsmDisk
from pynori.keyvalue.host import Host
from pynori.keyvalue.reforming import Revival, end_old_groups, is_in_doubt, reach_of
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock

_OLD_COPY = "old-copy"
_OWNER = ""  # of the high-water mark. The folder's name has the raft id already.


def open_and_assess(
    folder: Path | None, open_disk: Callable[[], LsmDisk], has_replicas: bool, is_alone: bool
) -> tuple[LsmDisk, FileAge]:
    """Open the files of the shards by calling `open_disk`, and return them with their age. Blocks.

    A node that is alone or has no replicas has promised nothing to others, so it may run on a copy. But a node that has
    replicas must never mistake a missing folder for empty shards.
    """
    if folder is None:
        return open_disk(), FileAge.CURRENT
    evidence = gather_evidence(folder, _OWNER)
    has_promises = has_replicas and not is_alone
    is_lost = has_replicas and not filesystem.exists(folder)
    if is_lost or (has_promises and assess_closed_files(evidence) is FileAge.OLD):
        note_old_copy(folder.parent)

    disk = open_disk()
    age = assess_files(evidence, disk.round_number) if has_promises else FileAge.CURRENT
    if age is FileAge.OLD:
        note_old_copy(folder.parent)
    elif filesystem.exists(folder.parent / _OLD_COPY):
        age = FileAge.OLD

    disk.on_durable = HighWater(folder, _OWNER).note
    if age is not FileAge.REBOOTED:
        write_mark(folder)
    return disk, age


def note_old_copy(directory: Path) -> None:
    """Store the verdict OLD in the directory `Shards`. Blocks."""
    directory.mkdir(exist_ok=True)
    (directory / _OLD_COPY).touch()
    sync_directory(directory)


def forget_old_copy(directory: Path) -> None:
    """Delete what `note_old_copy` has stored."""
    (directory / _OLD_COPY).unlink(missing_ok=True)


def settle_revived_shards(
    disk: LsmDisk, age: FileAge, node_id: int, revived: dict[int, Revival], revived_earlier: dict[int, Revival]
) -> None:
    """End this node's old groups of the shards that the cluster has founded again. Blocks.

    A shard is left out if it was revived before this start, and old files lack it. It may have had writes since its
    revival, so it has to wait for its files instead of starting empty once more.
    """
    if age is FileAge.OLD or is_in_doubt(disk):
        lost = {shard: term for shard, (term, _) in revived_earlier.items() if reach_of(disk, shard) is None}
        revived = {shard: (term, replicas) for shard, (term, replicas) in revived.items() if term != lost.get(shard)}
    end_old_groups(disk, node_id, revived)


class ShardRecovery:
    """Begins and lifts the guards of one host."""

    def __init__(self, host: Host, folder: Path | None, state: ClusterState, clock: Clock) -> None:
        self._host = host
        self._folder = folder
        self._state = state
        self._clock = clock
        self._tasks = Tasks()
        self._mark: FolderMark | None = None  # of the folder, once it has been read after a reboot
        self._cause_in_state = Cause.NONE  # why the cluster's state was guarded at the last `follow_cluster_state`

    def start(self, age: FileAge) -> None:
        """Guard the shards of a host that has just opened, if its files may be old."""
        if age is FileAge.OLD:
            log.warn("shards", "the files of the shards were copied or lost; each shard votes when it has caught up")
            self._host.guard_until_caught_up()
            self._host.engine.after_sync(self._forget_old_copy)
        elif age is FileAge.REBOOTED:
            self._host.guard_after_reboot()
            self._host.after_last_guard(self._mark_folder)
            self._follow_trust()
            self._tasks.start("age of the shards", self._read_mark())

    async def _read_mark(self) -> None:
        if self._folder is not None:
            self._mark = await asyncio.to_thread(read_mark, self._folder)
            self._follow_trust()

    async def close(self) -> None:
        """Wait for a mark that is being written, so that the next opening of the folder reads a whole one."""
        await self._tasks.finish()

    def _mark_folder(self) -> None:
        if self._folder is not None:
            self._tasks.start("mark of the shards", asyncio.to_thread(write_mark, self._folder))

    def _forget_old_copy(self) -> None:
        if self._folder is not None:
            with contextlib.suppress(OSError):
                forget_old_copy(self._folder.parent)

    def follow_cluster_state(self) -> None:
        """Adopt what the cluster's state has learnt of the data directory: that it is old, or may be trusted."""
        cause = self._state.driver.guard.active_cause
        if cause is Cause.OLD_FILES and self._cause_in_state is not Cause.OLD_FILES:
            self._host.guard_until_caught_up()
        self._cause_in_state = cause
        self._follow_trust()

    def _follow_trust(self) -> None:
        if not self._host.is_guarded_after_reboot:
            return
        if self._state.recovery.accepts_rebooted_files:
            self._host.trust_files()
        elif self._mark is not None:
            self._host.excuse(self._state.recovery.excused_nodes(self._mark))

    # ------------------------------------------------------------ for operators

    def resume_voting(self) -> None:
        """Lift the guards of all shards. Those that may lose writes jump to the Unix time as their term."""
        self._host.resume_voting(int(self._clock.now().timestamp()))

    async def accept_files(self) -> str:
        """Take the files as they are. Shards that may lose writes by this begin a new history, in a later term.

        Return a warning if the new history cannot be recorded, and "" otherwise.
        """
        obstacle = await self._record_losses()
        self.resume_voting()
        if not obstacle:
            return ""
        warning = f"writes may be lost, and watchers are not told, so they must read their keys again: {obstacle}"
        log.warn("shards", warning)
        return warning

    async def _record_losses(self) -> str:
        """Have the cluster record which shards may lose writes. Return why it has not, or ""."""
        recorded: set[int] = set()
        # A node may fail during a proposal, which puts further shards at risk.
        while shards := set(self._host.shards_at_risk()) - recorded:
            try:
                await self._state.driver.propose("shards.note_loss", {"shards": sorted(shards)})
            except PynoriError as error:
                return error.message
            recorded |= shards
        return ""
