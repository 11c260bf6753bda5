"""A copy in memory of this node's durable Raft log, from which the Raft core reads.

The driver writes to the store first and then here, so everything here is durable. Applied entries are dropped from the
front (*compacted*), except for RAFT_LOG_ENTRIES_KEPT or more, which followers may still need. `_before` is the index
and term of the last entry that was dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from pynori import limits
from pynori.cluster.consensus.store import Loaded
from pynori.cluster.raft.types import Compacted, Entry, HardState, Membership, RaftSnapshot, limit_size


class RaftLog:
    """Implements the `Storage` protocol of `raft/storage.py`."""

    __slots__ = ("_before", "_entries", "_hard_state", "_membership", "_snapshot", "_wanted")

    def __init__(self, loaded: Loaded, snapshot_wanted: Callable[[], None]) -> None:
        """snapshot_wanted is called when the core asks for a newer snapshot than there is."""
        self._hard_state = loaded.hard_state
        self._membership = loaded.membership
        self._before = loaded.before
        self._entries = loaded.entries
        self._snapshot: RaftSnapshot | None = None
        self._wanted = snapshot_wanted

    # ---- what the core reads

    def initial_state(self) -> tuple[HardState, Membership]:
        return self._hard_state, self._membership

    def first_index(self) -> int:
        return self._before[0] + 1

    def last_index(self) -> int:
        return self._before[0] + len(self._entries)

    def term(self, index: int) -> int | None:
        before_index, before_term = self._before
        position = index - before_index
        if position <= 0:
            return before_term if position == 0 else None
        return self._entries[position - 1].term if position <= len(self._entries) else None

    def entries(self, low: int, high: int, size_bytes_max: int) -> list[Entry]:
        first = self.first_index()
        if low < first:
            raise Compacted(f"entry {low} is gone, the log begins at {first}")
        return limit_size(self._entries[low - first : high - first], size_bytes_max)

    def snapshot(self) -> RaftSnapshot | None:
        """Return the held snapshot if the log continues from it. Otherwise ask for a new one, and return None."""
        held = self._snapshot
        if held is None or held.index < self._before[0]:
            self._wanted()
            return None
        return held

    # ---- what the driver writes

    def hold(self, snapshot: RaftSnapshot | None) -> None:
        """Keep a snapshot that was made for followers, or let go of it."""
        self._snapshot = snapshot

    def append(self, entries: Sequence[Entry]) -> None:
        """Add entries that have become durable. They replace any existing entries from the first one's index on."""
        if entries:
            del self._entries[entries[0].index - self.first_index() :]
            self._entries += entries

    def restart(self, snapshot: RaftSnapshot) -> None:
        """Empty the log, because a snapshot has replaced it."""
        self._before = (snapshot.index, snapshot.term)
        self._entries = []
        self._snapshot = None

    def due_compaction(self, applied: int, needed: int | None) -> tuple[int, int] | None:
        """Return the index and term up to which the log should be compacted, or None while too few entries could go.

        `needed` is the index of a snapshot that is being sent, whose receiver will need the entries after it.
        """
        last = self.last_index()
        index = min(applied, last) - limits.RAFT_LOG_ENTRIES_KEPT
        if needed is not None and last - needed < limits.RAFT_LOG_ENTRIES_TRANSFER_MAX:
            index = min(index, needed)
        if index - self._before[0] < limits.RAFT_LOG_ENTRIES_KEPT:
            return None
        term = self.term(index)
        assert term is not None
        return index, term

    def compact(self, before: tuple[int, int]) -> None:
        """Drop the entries up to `before`, an index and its term."""
        del self._entries[: before[0] - self._before[0]]
        self._before = before
