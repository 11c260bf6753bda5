"""Deletes the chains that a task no longer has to keep.

A task marks the folder of each chain that it begins with an empty file, and deletes only backups in folders with its
mark. So tasks, databases and people can share a destination. A chain goes from its end: what a crash leaves of it can
still be restored.

A chain is doubtful if its full backup is cut off, or if its node may have lacked changes when it began. The rules do
not count such a chain, so it never pushes a sound one out.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple

from pynori import limits
from pynori.backup import names
from pynori.backup.chains import read_summary
from pynori.backup.destinations import Destination
from pynori.backup.names import BEHIND, COPY_MARK, TASK_MARK
from pynori.errors import Corrupt, OperationFailed, StorageFailed

_CHAINS_WATCHED = 16  # the newest ones, among which a restored copy looks for backups of its original


@dataclass(frozen=True, slots=True)
class Retention:
    """A chain stays while either rule keeps it. Without a rule, all stay."""

    age: timedelta = timedelta(0)  # the state as of every time since then can be restored
    count: int = 0  # of the newest chains

    @property
    def has_rule(self) -> bool:
        return bool(self.age or self.count)

    def expired(
        self, chains: Sequence[names.Chain], now: datetime, doubtful: Sequence[names.Chain] = ()
    ) -> list[names.Chain]:
        """Those that may go. chains: the sound ones, in the order of their beginnings; the newest always stays."""
        if not self.has_rule:
            return []
        needed = max(1, self.count)

        def is_expired(chain: names.Chain) -> bool:
            later = bisect_right(chains, chain.files[0].time, key=lambda each: each.files[0].time)
            if len(chains) - later < needed:
                return False
            return max(chain.files[-1].time, chains[later].files[0].time) <= now - self.age

        return list(filter(is_expired, (*chains, *doubtful)))


class Restored(NamedTuple):
    """How a restore has brought a task from another database."""

    at: datetime
    original: str  # the id of that database's group; "": unknown
    is_paused: bool = False  # the task is disabled, so somebody has started this run by hand


def mark_name(group_id: str, task_id: int) -> str:
    """The name of the file with which a task of a database marks its chains."""
    return f"{TASK_MARK}{task_id}-{hashlib.sha256(group_id.encode()).hexdigest()[:16]}"


def _group_of(mark: str) -> str:
    return mark.removesuffix(BEHIND).rpartition("-")[2]


def yield_to_original(destination: Destination, database: str, mark: str, restored: Restored, now: datetime) -> None:
    """Raises: OperationFailed when an older database of this name has backed up there since the restore.

    Then the original is alive, and the copy marks its own chains. It does not yield to a copy of itself. A paused
    task does not make its first backup beside those of the original at all.
    """
    latest = now + timedelta(milliseconds=limits.RESTORE_FUTURE_MS_MAX)
    folders = [each.name for each in destination.list() if each.is_folder and names.is_chain_of(each.name, database)]
    by_group: dict[str, list[names.Chain]] = {}
    for chain in names.chains(path for name in folders[-_CHAINS_WATCHED:] for path in destination.files(name, 0)):
        for group in {_group_of(each) for each in chain.marks if each.startswith(TASK_MARK)}:
            by_group.setdefault(group, []).append(chain)
    own, original = by_group.pop(_group_of(mark), []), _group_of(mark_name(restored.original, 0))
    older = [
        chains for group, chains in by_group.items() if group == original or chains[0].files[0].time <= restored.at
    ]
    if restored.is_paused and older and not own:
        raise OperationFailed(
            f"this database is a restored copy, and its task is paused because {destination} has the backups of the "
            "original. Give the task its own destination, or enable it if this database replaces the original."
        )
    if any(restored.at < file.time <= latest for chains in older for chain in chains for file in chain.files):
        for chain in own:
            if COPY_MARK not in chain.marks:
                with destination.write(f"{chain.folder}/{COPY_MARK}"):
                    pass
        raise OperationFailed(
            f"this database is a restored copy, and another database named {database} has backed up to {destination} "
            "since the restore. Give this task its own destination, or define it again if the original is gone."
        )


def delete_expired(destination: Destination, mark: str, current: str, retention: Retention, now: datetime) -> None:
    """current: the folder of the task's newest chain. Also deletes what killed backups have left."""
    database, node_tag = names.owner_of(current)
    sound: list[names.Chain] = []
    doubtful: list[names.Chain] = []
    for entry in destination.list():
        folder = entry.name
        files = destination.files(folder, 0) if entry.is_folder and names.owner_of(folder)[0] == database else {}
        is_behind = f"{folder}/{mark}{BEHIND}" in files
        if not (is_behind or f"{folder}/{mark}" in files) or folder > current:
            continue
        for chain in names.chains(files):
            if retention.has_rule and chain.files[0].kind != "incremental":
                (doubtful if is_behind or _is_cut_off(destination, chain.files[0]) else sound).append(chain)
        is_old = now - names.time_of(folder) > timedelta(milliseconds=limits.BACKUP_ABANDONED_MS)
        is_empty = sum(not names.is_part(path) for path in files) == 1  # parts are of no use without a manifest
        if is_empty and (names.owner_of(folder)[1] == node_tag or is_old):  # another node may still be writing
            _delete_rest(destination, folder, mark)
    for chain in retention.expired(sound, now, doubtful):
        for file in reversed(chain.files):
            destination.delete(file.path)
        _delete_rest(destination, chain.folder, mark)


def _is_cut_off(destination: Destination, file: names.BackupFile) -> bool:
    try:
        read_summary(destination, file.path)
    except StorageFailed as error:
        return isinstance(error, Corrupt)  # a bucket may have archived the file, or the keys may not allow reading
    return False


def _delete_rest(destination: Destination, folder: str, mark: str) -> None:
    destination.delete_unfinished(folder)
    for path in filter(names.is_part, destination.files(folder, 0)):
        destination.delete(path)
    for name in (COPY_MARK, mark, mark + BEHIND):
        destination.delete(f"{folder}/{name}")
