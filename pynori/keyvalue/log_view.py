"""Presents the log of a shard through the `Storage` interface of `pynori.cluster.raft`.

Elections and recovery guards use code of that package, which reads the log through this adapter.
"""

from __future__ import annotations

from pynori_core.keyvalue import CHANGE, Engine, Group

from pynori.cluster.raft.types import Compacted, Entry, EntryKind, HardState, Membership, RaftSnapshot, limit_size
from pynori.keyvalue.node import ENTRY


class LogView:
    """A read-only view of a group's log. It offers no snapshot, because `snapshots.py` transfers those."""

    __slots__ = ("_engine", "_group")

    def __init__(self, engine: Engine, group: Group) -> None:
        self._engine, self._group = engine, group

    def initial_state(self) -> tuple[HardState, Membership]:
        group = self._group
        return HardState(group.term, group.vote, group.commit), group.membership

    def first_index(self) -> int:
        return self._group.before + 1

    def last_index(self) -> int:
        return self._group.last

    def term(self, index: int) -> int | None:
        term = self._engine.term_at(self._group, index)
        return None if term < 0 else term

    def entries(self, low: int, high: int, size_bytes_max: int) -> list[Entry]:
        if low <= self._group.before:
            raise Compacted(f"entry {low} is compacted away, the first is {self.first_index()}")
        entries = []
        for index in range(low, high):
            data = self._engine.entry(self._group, index)
            term, _, _, kind = ENTRY.unpack_from(data)
            entries.append(
                Entry(term, index, data[ENTRY.size :], EntryKind.CHANGE if kind == CHANGE else EntryKind.NORMAL)
            )
        return limit_size(entries, size_bytes_max)

    def snapshot(self) -> RaftSnapshot | None:
        return None
