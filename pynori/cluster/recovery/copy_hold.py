"""Keeps a node that runs on a copy of a data directory from acting on the targets and sources of the original's tasks.

The copy has the same tasks, connection strings and positions as its original. So its ETL tasks, CDC sinks, scheduled
backups and external replications wait, and it drops no replication slot. An empty file keeps that state through
restarts, since the folder's mark says only once that it is a copy.

An operator ends the hold. So does the hello of another member that has no hold: the node has then returned to its real
cluster, which gives each task to only one node. The members of a cluster that was copied as a whole all have a hold.
"""

from __future__ import annotations

import asyncio
from collections.abc import Set
from pathlib import Path
from typing import Any, Final

from pynori.cluster.recovery.folder_marks import Origin, read_mark
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem

HOLD_FILE: Final = "tasks-held"
_CAUSE: Final = "this node runs on a copy of a data directory"
_ADVICE: Final = (
    "If the original is gone for good, run: pynori cluster resume-tasks. "
    "To use the copy as a test system, stop it and run: pynori cluster detach DIRECTORY"
)


class CopyHold:
    """The hold of one node. `folder` is that of the cluster's state, or None if that is kept in memory."""

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._member_ids: Set[int] = frozenset()  # at the start; a node that joins later proves nothing
        self.is_active = False

    @property
    def reason(self) -> str:
        """Why tasks must wait, or "" if they may run."""
        return f"paused: {_CAUSE}. {_ADVICE}" if self.is_active else ""

    async def start(self, has_copied_tasks: bool, member_ids: Set[int]) -> None:
        """Begin a hold, or go on with the stored one. Call it before the folder is marked as current."""
        assert self._folder is not None
        self._member_ids = member_ids
        if has_copied_tasks:
            await asyncio.to_thread(_store_hold, self._folder)
        self.is_active = await asyncio.to_thread(filesystem.exists, self._folder / HOLD_FILE)
        if self.is_active:
            log.warn("cluster", f"ETL, CDC, scheduled backups and external replication are {self.reason}")

    async def release(self) -> None:
        """Let the tasks run."""
        if self.is_active and self._folder is not None:
            await asyncio.to_thread(remove_hold, self._folder)
            self.is_active = False
            log.info("cluster", "this node runs its tasks again")

    def is_ended_by(self, hello: dict[str, Any]) -> bool:
        """Return whether the hello of a peer shows that this node is part of its real cluster."""
        return self.is_active and hello.get("held") is False and hello.get("id") in self._member_ids

    def problems(self) -> list[Problem]:
        text = f"{_CAUSE}, so ETL, CDC, scheduled backups and external replication are paused"
        return [Problem("copied-tasks", text, _ADVICE)] if self.is_active else []


def is_unconfirmed_copy(folder: Path) -> bool:
    """Return whether the cluster state of a stopped node has a hold, or is a copy that was never started. Blocks."""
    return filesystem.exists(folder / HOLD_FILE) or read_mark(folder).origin is Origin.COPIED


def remove_hold(folder: Path) -> None:
    """Remove the stored hold from the folder of a cluster's state. Blocks."""
    (folder / HOLD_FILE).unlink(missing_ok=True)
    sync_directory(folder)


def _store_hold(folder: Path) -> None:
    (folder / HOLD_FILE).touch(0o600)
    sync_directory(folder)
