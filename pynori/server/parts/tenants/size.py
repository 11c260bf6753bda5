"""Measures the size of a database for its size limit, including journals, indexes and compare-exchange values.

Files never shrink, but deleting data has to bring a database below its limit again. Free pages therefore do not count.
Journals count for at most a quarter of the limit, because even an empty database keeps the journal files of its busiest
period.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from pathlib import Path

from pynori_core.base import EngineError

from pynori.cluster.model.compare_exchange import VALUES
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.indexes.index import Index
from pynori.limits import LIMIT_VALUES_STEP, LIMIT_VALUES_STEP_SIZE_BYTES
from pynori.runtime.files.journal_folders import journal_folder, journals_in

JOURNAL_SHARE = 4
PAGE_SIZE_BYTES = 8192  # ext/FORMAT.md


class ValuesSize:
    """Adds up the compare-exchange values of a database, a few at each step. Belongs to the event loop."""

    def __init__(self, state: ClusterState, group_id: str) -> None:
        self.size_bytes = 0
        self._state = state
        self._prefix = f"{group_id}/"
        self._raft_index = -1  # when the last pass began
        self._next_key = ""  # of the pass under way
        self._passed_bytes = 0

    def step(self) -> None:
        """Add up the next few values. A new pass over all values begins only if the cluster's state has changed."""
        if not self._next_key:
            if self._raft_index == self._state.raft_index:
                return
            self._raft_index = self._state.raft_index
            self._passed_bytes = 0
        until_bytes = self._passed_bytes + LIMIT_VALUES_STEP_SIZE_BYTES
        for count, (key, value) in enumerate(self._state.store.scan(VALUES, self._prefix, start=self._next_key)):
            if count == LIMIT_VALUES_STEP or self._passed_bytes >= until_bytes:
                self._next_key = key
                self.size_bytes = max(self.size_bytes, self._passed_bytes)  # Only a finished pass can lower it.
                return
            self._passed_bytes += len(key) + len(value)
        self._next_key = ""
        self.size_bytes = self._passed_bytes


def used_bytes(database: Database, indexes: Iterable[Index], limit_bytes: int) -> int:
    """Return the bytes that a database and its indexes use. Blocks. Raises EngineError if the database is closed."""
    size_bytes = pages_bytes(database.store.environment())
    folders = [str(database.directory)]
    for index in indexes:
        if (store := index.store) is not None:
            with contextlib.suppress(EngineError):  # it is being replaced or deleted
                size_bytes += pages_bytes(store.statistics())
                folders.append(store.directory)
    if database.directory is None:
        return size_bytes
    return size_bytes + min(sum(map(_journal_bytes, folders)), limit_bytes // JOURNAL_SHARE)


def pages_bytes(statistics: Mapping[str, int]) -> int:
    return (statistics["file_pages"] - statistics["free_pages"]) * PAGE_SIZE_BYTES


def _journal_bytes(folder: str) -> int:
    size_bytes = 0
    for file in journals_in(journal_folder(Path(folder))):
        with contextlib.suppress(FileNotFoundError):  # it has been recycled
            size_bytes += file.stat().st_size
    return size_bytes
