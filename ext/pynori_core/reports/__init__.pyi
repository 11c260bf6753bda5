"""Scans a collection without an index, and folds its rows into groups."""

from typing import Any

from pynori_core.documents import DocumentSnapshot

class Scan:
    """One run of a `ScanPlan`. It belongs to one thread at a time. Raises ValueError for a malformed plan."""

    def __init__(self, snapshot: DocumentSnapshot, collection: str, plan: Any, may_expire: bool) -> None: ...
    @property
    def has_ended(self) -> bool: ...
    @property
    def is_inexact(self) -> bool:
        """Whether an aggregate of a field expression may differ from Python's."""

    @property
    def group_count(self) -> int: ...
    @property
    def distinct_count(self) -> int:
        """The number of values that all distinct counts keep."""

    @property
    def size_bytes(self) -> int:
        """The memory of the groups, which only grows."""

    def step(self, thread_count: int) -> tuple[list[str], float]:
        """Scan for some milliseconds. Return the ids of undecided documents, and the other threads' CPU time in ms."""

    def groups(self, start: int, count: int) -> list[tuple[Any, ...]]:
        """Return the keys and then the aggregates of some groups, in the order in which they were found."""

    def distinct_values(self, start: int, count: int) -> list[tuple[int, int, Any]]:
        """Return some of the kept values, each after the number of its group and that of its aggregate."""
