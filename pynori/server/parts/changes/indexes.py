"""Finds the changes of a database's indexes that `feed.py` reports to watching clients.

`Indexes` calls its `watcher` whenever something happens to an index, without saying what. This module then compares the
state of every index with the state that it saw last, and reports the differences under RavenDB's names.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import NamedTuple

from pynori.indexes.index import Index
from pynori.indexes.indexes import Indexes
from pynori.indexes.progress import IndexProgress

STATE_CHANGES = {"Idle": "IndexDemotedToIdle", "Disabled": "IndexDemotedToDisabled", "Error": "IndexMarkedAsErrored"}


class IndexState(NamedTuple):
    """The properties of an index whose changes are reported to clients."""

    name: str
    state: str
    priority: str
    lock_mode: str
    is_paused: bool
    is_replacement: bool
    progress: IndexProgress  # Each batch creates a new object, so a different identity means a completed batch.

    @classmethod
    def of(cls, index: Index) -> IndexState:
        definition = index.definition
        return cls(
            index.name, index.state, definition.priority, definition.lock_mode, index.is_paused, index.is_replacement,
            index.progress,
        )  # fmt: skip


class IndexChanges:
    """Calls `report(name, type)` for what happens to indexes from now on, until `stop`."""

    def __init__(self, indexes: Indexes, report: Callable[[str, str], None]) -> None:
        self._indexes = indexes
        self._report = report
        self._states = self._read()
        self._pending_comparison: asyncio.Handle | None = None
        indexes.watcher = self._schedule_comparison

    def stop(self) -> None:
        self._indexes.watcher = None
        if self._pending_comparison is not None:
            self._pending_comparison.cancel()

    def _read(self) -> dict[Index, IndexState]:
        return {index: IndexState.of(index) for index in self._indexes.all()}

    def _schedule_comparison(self) -> None:
        if (
            self._pending_comparison is None
        ):  # Compare later, because replacing one index by another causes several calls.
            self._pending_comparison = asyncio.get_running_loop().call_soon(self._compare)

    def _compare(self) -> None:
        self._pending_comparison = None
        before = self._states
        self._states = self._read()
        # A replacement has taken over its predecessor's name, which therefore is not reported as removed.
        kept_names = {state.name for index, state in self._states.items() if index in before}
        for index, state in before.items():
            if index not in self._states and state.name not in kept_names:
                self._report(state.name, "IndexRemoved")
        for index, state in self._states.items():
            changes = _changes(before[index], state) if index in before else _changes_of_new_index(index)
            for change in changes:
                self._report(state.name, change)


def _changes_of_new_index(index: Index) -> Iterator[str]:
    yield "IndexAdded"
    if index.has_replaced:
        yield "SideBySideReplace"
    if index.batches:  # A batch runs in another thread, and may have ended before the index was first seen here.
        yield "BatchCompleted"


def _changes(before: IndexState, now: IndexState) -> Iterator[str]:
    if before.is_replacement and not now.is_replacement:
        yield "SideBySideReplace"
    if now.progress is not before.progress:
        yield "BatchCompleted"
    if now.priority != before.priority:
        yield "PriorityChanged"
    if now.lock_mode != before.lock_mode:
        yield "LockModeChanged"
    if now.is_paused and not before.is_paused:
        yield "IndexPaused"
    if now.state != before.state and now.state in STATE_CHANGES:
        yield STATE_CHANGES[now.state]
    elif (before.state, now.state) == ("Idle", "Normal"):
        yield "IndexPromotedFromIdle"
