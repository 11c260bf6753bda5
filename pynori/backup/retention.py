"""Deletes the chains that a task no longer has to keep.

A task marks the folder of each chain that it begins with an empty file, and deletes only backups in folders with its
mark. So tasks, databases and people can share a destination. A chain goes from its end: what a crash leaves of it can
still be restored.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise

from pynori import limits
from pynori.backup import names
from pynori.backup.destinations import Destination


@dataclass(frozen=True, slots=True)
class Retention:
    """A chain stays while either rule keeps it. Without a rule, all stay."""

    age: timedelta = timedelta(0)  # the state as of every time since then can be restored
    count: int = 0  # of the newest chains

    def expired(self, chains: Sequence[names.Chain], now: datetime) -> list[names.Chain]:
        """Those that may go, of chains in the order of their beginnings. The newest always stays."""
        if not self.age and not self.count:
            return []
        pairs = list(pairwise(chains))[: max(0, len(chains) - self.count)]
        return [chain for chain, later in pairs if max(chain.files[-1].time, later.files[0].time) <= now - self.age]


def mark_name(group_id: str, task_id: int) -> str:
    """The name of the file with which a task of a database marks its chains."""
    return f".task-{task_id}-{hashlib.sha256(group_id.encode()).hexdigest()[:16]}"


def delete_expired(destination: Destination, mark: str, current: str, retention: Retention, now: datetime) -> None:
    """current: the folder of the chain that the task has just begun. Also deletes what killed backups have left."""
    database, node_tag = names.owner_of(current)
    whole = []
    for entry in destination.list():
        folder = entry.name
        files = destination.files(folder, 0) if entry.is_folder and names.owner_of(folder)[0] == database else {}
        if f"{folder}/{mark}" not in files or folder > current:
            continue
        whole += [chain for chain in names.chains(files) if chain.files[0].kind != "incremental"]
        is_old = now - names.time_of(folder) > timedelta(milliseconds=limits.BACKUP_ABANDONED_MS)
        if len(files) == 1 and (names.owner_of(folder)[1] == node_tag or is_old):  # another node may still be writing
            _delete_rest(destination, folder, mark)
    for chain in retention.expired(whole, now):
        for file in reversed(chain.files):
            destination.delete(file.path)
        _delete_rest(destination, chain.folder, mark)


def _delete_rest(destination: Destination, folder: str, mark: str) -> None:
    destination.delete_unfinished(folder)
    destination.delete(f"{folder}/{mark}")
