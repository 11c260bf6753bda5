"""Stores what a node has learnt from its peers and needs after a restart, when those peers may be down.

There are two such facts:

- The *rivals*: peers that wrongly say that this node was removed (`state/removal_notices.py`). A node that forgot them
  would believe them after its next restart.
- The incarnation of each node (`incarnations.py`).

The notes are a file in the folder of the cluster's state. They belong to one raft id, so they end when the node leaves
its cluster. A missing or damaged file counts as empty.
"""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path

import msgspec

from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.security.sealed_files import replace_file

_FILE_NAME = "peers.json"


class PeerNotes(msgspec.Struct, frozen=True):
    """The content of the file. Nodes are named by their raft ids."""

    node_id: int  # the node that has made the notes
    rivals: frozenset[int] = frozenset()
    incarnations: dict[int, int] = {}  # the highest that is known of each node, also of this one


class PeerNotebook:
    """The present notes of this node. A change takes effect at once, and is written in the background."""

    def __init__(self, folder: Path | None, node_id: int, tasks: Tasks, folder_lock: asyncio.Lock) -> None:
        """`folder` is None for a node in memory. `folder_lock` keeps the writes in order."""
        self.notes = PeerNotes(node_id)
        self._folder = folder
        self._tasks = tasks
        self._folder_lock = folder_lock
        self._file_lock = threading.Lock()

    async def load(self) -> None:
        """Read the notes of the last run."""
        if self._folder is not None:
            self.notes = await asyncio.to_thread(read_notes, self._folder, self.notes.node_id)

    def use_node_id(self, node_id: int) -> None:
        """Start with empty notes if this node has got another raft id."""
        if node_id != self.notes.node_id:
            self.notes = PeerNotes(node_id)

    def set_rivals(self, rivals: frozenset[int]) -> None:
        """Replace the set of rivals."""
        self._replace(msgspec.structs.replace(self.notes, rivals=rivals))

    def set_incarnations(self, incarnations: dict[int, int]) -> None:
        """Replace the incarnations of all nodes."""
        self._replace(msgspec.structs.replace(self.notes, incarnations=incarnations))

    def _replace(self, notes: PeerNotes) -> None:
        if notes != self.notes:
            self.notes = notes
            self._tasks.start("notes about the other nodes", self._store())

    async def _store(self) -> None:
        if self._folder is not None:
            async with self._folder_lock:
                await asyncio.to_thread(self.store_now)

    def store_now(self) -> None:
        """Write the present notes. Blocks."""
        if self._folder is None:
            return
        with self._file_lock:
            try:
                write_notes(self._folder, self.notes)
            except OSError as error:
                log.warn("cluster", f"what this node knows of the others cannot be stored: {error}")


def read_notes(folder: Path, node_id: int) -> PeerNotes:
    """Return the notes that the node with this raft id has stored in a folder. Blocks."""
    try:
        notes = msgspec.json.decode((folder / _FILE_NAME).read_bytes(), type=PeerNotes)
    except OSError, ValueError:
        return PeerNotes(node_id)
    return notes if notes.node_id == node_id else PeerNotes(node_id)


def write_notes(folder: Path, notes: PeerNotes) -> None:
    """Replace the stored notes, or raise OSError. Blocks."""
    replace_file(folder / _FILE_NAME, msgspec.json.encode(notes), None)
