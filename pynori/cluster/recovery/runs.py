"""Lets the cluster tell whether a node's files are those that its last run has left.

When a cluster confirms a node that has started, it commits a random *stamp* for the run. The node has stored that stamp
first, so only these files and their later copies know it. Files without the recorded stamp are from an earlier run.

A copy that was made during the last run knows its stamp too. So the files also say whether the run has stopped cleanly.
If it has not, they count only while there is no sign of a copy or a rollback.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import threading
from pathlib import Path
from typing import Final, Literal

import msgspec

from pynori.cluster.commands.nodes import RUNS
from pynori.cluster.recovery.local_node import LocalNode
from pynori.errors import StorageFailed
from pynori.runtime.files.lost_files import has_lost_files
from pynori.runtime.system.rand import Rand
from pynori.security.sealed_files import replace_file

_FILE_NAME: Final = "last-run.json"
_STAMPS_KEPT: Final = 16  # A stamp whose proposal has timed out may still be committed, during a later run.
_EARLIER_RUN: Final = "its files are an old copy: it has run on later ones"
_UNFINISHED_RUN: Final = "its files may be an old copy: they were copied or rolled back without a clean stop"

Stage = Literal["running", "stopped", "suspect"]


class RunNotes(msgspec.Struct, frozen=True):
    """The content of the file. The defaults describe files that have not run with peers, or not in this release."""

    node_id: int
    stamps: tuple[int, ...] = ()  # the latest last
    stage: Stage = "stopped"  # "suspect": it was "running" when there was a sign, which catching up erases


class Runs:
    """The runs of one node. Call `load` first."""

    def __init__(self, node: LocalNode, folder: Path | None, rand: Rand) -> None:
        self._node = node
        self._folder = folder  # None in memory
        self._stamp = 1 + rand.below(2**53 - 1)  # Every reader of JSON gets such a number exactly.
        self._loaded = RunNotes(node.driver.node_id)
        self._current: RunNotes | None = None  # what this run has made of the loaded notes
        self._served_id = 0  # the raft id under which this run has served
        self._stored: RunNotes | None = None  # what it has written last
        self._file_lock = threading.Lock()
        self.failure = ""  # why the last write has failed

    async def load(self) -> None:
        if self._folder is not None:
            self._loaded = await asyncio.to_thread(read_run_notes, self._folder, self._loaded.node_id)

    @property
    def _notes(self) -> RunNotes:
        """A node that joins or leaves a cluster takes another raft id, and begins with empty notes."""
        own_id = self._node.driver.node_id
        notes = self._current or self._loaded
        return notes if notes.node_id == own_id else RunNotes(own_id)

    @property
    def _recorded_stamp(self) -> int:
        return int(self._node.tables["cluster"].get(RUNS, {}).get(str(self._node.driver.node_id), 0))

    @property
    def has_served(self) -> bool:
        return self._served_id == self._node.driver.node_id

    def find_objection(self, *, has_sign: bool) -> str:
        """Return why the files may lack writes of this node, or "". Call it when the cluster's state is up to date.

        A sign counts only until the run serves. Later ones concern Raft, and a stalled disk can cause them.
        """
        notes = self._notes
        if self._recorded_stamp not in (0, *notes.stamps):
            return _EARLIER_RUN
        is_unfinished = self._loaded.stage == "running" and not self.has_served
        if notes.stage == "suspect" or (has_sign and is_unfinished):
            return _UNFINISHED_RUN
        return ""

    async def keep_objection(self, objection: str) -> None:
        """Make an objection outlast a restart. The cluster keeps that of an earlier run. Raises StorageFailed."""
        if objection == _UNFINISHED_RUN:
            self._current = msgspec.structs.replace(self._notes, stage="suspect")
            await asyncio.to_thread(self._store)

    async def record(self) -> bool:
        """Make these files the latest ones, and return whether the cluster has agreed. Raises as `Driver.propose`."""
        if self._folder is None:
            return True
        previous_stamp = self._recorded_stamp
        self._note_running(previous_stamp, self._stamp)
        await asyncio.to_thread(self._store)
        if previous_stamp != self._stamp:  # An earlier attempt may have been committed after all.
            driver = self._node.driver
            fields = {"node": driver.node_id, "previous": previous_stamp, "stamp": self._stamp}
            await driver.propose("cluster.run", fields)
        return self._recorded_stamp == self._stamp

    def accept_files(self) -> None:
        """Take these files for those of the recorded run, because an operator says so. Blocks. Raises StorageFailed."""
        self._note_running(self._recorded_stamp)
        self._store()

    def note_serving(self) -> None:
        """Note that the files change from now on."""
        self._served_id = self._node.driver.node_id

    async def note_first_peers(self) -> None:
        """Note the run of a node that has started alone, and has peers now. It needs no stamp, being the first."""
        self._note_running()
        with contextlib.suppress(StorageFailed):  # The same disk then refuses the cluster's state.
            await asyncio.to_thread(self._store)

    async def note_clean_stop(self) -> None:
        """Note that the files have all writes of this run. Call it when nothing can write any more."""
        if self._notes.stage == "running" and (self.has_served or self._loaded.stage == "stopped"):
            self._current = msgspec.structs.replace(self._notes, stage="stopped")
            with contextlib.suppress(StorageFailed):  # The run then counts as unfinished.
                await asyncio.to_thread(self._store)

    def _note_running(self, *stamps: int) -> None:
        notes = self._notes
        new_stamps = [stamp for stamp in stamps if stamp]
        all_stamps = [stamp for stamp in notes.stamps if stamp not in new_stamps] + new_stamps
        self._current = RunNotes(notes.node_id, tuple(all_stamps[-_STAMPS_KEPT:]), "running")

    def _store(self) -> None:
        if self._folder is None:
            return
        path = self._folder / _FILE_NAME
        with self._file_lock:
            notes = self._current
            if notes == self._stored:
                return
            try:
                if has_lost_files(self._folder):  # The notes would vouch for a copy that was put in their place.
                    raise OSError(errno.ESTALE, "the node's files were deleted or replaced while they were open")
                replace_file(path, msgspec.json.encode(notes), None)
            except OSError as error:
                self._stored = None
                self.failure = f"{path} cannot be written: {error.strerror}"
                raise StorageFailed(self.failure) from error
            self._stored = notes
            self.failure = ""


def read_run_notes(folder: Path, node_id: int) -> RunNotes:
    """Return the notes that the node with this raft id has stored in a folder. Blocks."""
    try:
        notes = msgspec.json.decode((folder / _FILE_NAME).read_bytes(), type=RunNotes)
    except FileNotFoundError:
        return RunNotes(node_id)
    except OSError, ValueError:
        return RunNotes(node_id, stage="running")
    return notes if notes.node_id == node_id else RunNotes(node_id)
