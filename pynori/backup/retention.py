"""Deletes the chains of backups that a task no longer has to keep.

A *chain* is a full backup with its incremental backups, in one folder. A task puts a *mark*, an empty file, into the
folder of each chain that it begins, and deletes backups only in folders with its mark. Several tasks, databases and
people can therefore share a destination. A chain is deleted from its newest file to its oldest, so whatever a crash
leaves of it can still be restored.

A chain is *doubtful* if its full backup is truncated, or if its node may have lacked changes when it began. Other
chains are *sound*. The retention rules count only sound chains, so a doubtful one never causes a sound one to be
deleted.

This module also keeps a restored copy of a database from writing its backups among those of the original
(`yield_to_original`).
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

_CHAINS_WATCHED = 16  # A restored copy looks for backups of its original in this many of the newest chains.


@dataclass(frozen=True, slots=True)
class Retention:
    """The two rules for keeping chains. A chain stays while either rule keeps it, and all stay if neither is set."""

    age: timedelta = timedelta(0)  # Keep what is needed to restore the state as of any time within this period.
    count: int = 0  # Keep this many of the newest chains.

    @property
    def has_rule(self) -> bool:
        return bool(self.age or self.count)

    def expired(
        self, chains: Sequence[names.Chain], now: datetime, doubtful: Sequence[names.Chain] = ()
    ) -> list[names.Chain]:
        """Return the chains that may be deleted, sound or doubtful.

        `chains` are the sound ones, in the order in which they began. The newest of them always stays.
        """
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
    """Describes the restore by which a backup task has come from another database, the original."""

    at: datetime
    original: str  # The id of the original's group, or "" if it is unknown.
    is_paused: bool = False  # the task is disabled, so somebody has started this run by hand


def mark_name(group_id: str, task_id: int) -> str:
    """Return the name of the file with which a task of a database marks its chains."""
    return f"{TASK_MARK}{task_id}-{hashlib.sha256(group_id.encode()).hexdigest()[:16]}"


def _group_of(mark: str) -> str:
    """Return the hash of the database's group id with which a mark ends."""
    return mark.removesuffix(BEHIND).rpartition("-")[2]


def yield_to_original(destination: Destination, database: str, mark: str, restored: Restored, now: datetime) -> None:
    """Raise OperationFailed if the task of a restored database must not back up to this destination.

    That is so if an older database of the same name has backed up there since the restore, which shows that the
    original is still in use. The copy then adds COPY_MARK to its own chains, so that they are not restored by default.
    A database that was itself restored from this one later does not count as older.

    It is also so for the first backup of a paused task, if the destination has any backups of such an older database.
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
    """Delete the expired chains that have this task's mark, and whatever killed backups have left behind.

    `current` is the folder of the task's newest chain.
    """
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
    """Return whether a file is certainly truncated or damaged. One that merely cannot be read is not."""
    try:
        read_summary(destination, file.path)
    except StorageFailed as error:
        return isinstance(error, Corrupt)  # a bucket may have archived the file, or the keys may not allow reading
    return False


def _delete_rest(destination: Destination, folder: str, mark: str) -> None:
    """Delete what remains in a chain's folder after its backups: unfinished files, parts of shards, and marks."""
    destination.delete_unfinished(folder)
    for path in filter(names.is_part, destination.files(folder, 0)):
        destination.delete(path)
    for name in (COPY_MARK, mark, mark + BEHIND):
        destination.delete(f"{folder}/{name}")
