"""Scans a collection without an index, and folds its rows into groups or writes them as columns."""

from collections.abc import Callable, Sequence
from typing import Any

from pynori_core.documents import DocumentSnapshot

class Scan:
    """One run of a `ScanPlan`. It belongs to one thread at a time. Raises ValueError for a malformed plan."""

    def __init__(self, snapshot: DocumentSnapshot, collection: str, plan: Any) -> None: ...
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

class ColumnScan:
    """Reads fields of all documents of a collection. It belongs to one thread at a time.

    A field is its path, which is empty for the id, and whether a missing value is omitted instead of null. Where a path
    is not plain in a document, `cut` gets the document's JSON and the field's position, and returns the value's JSON.
    """

    def __init__(
        self,
        snapshot: DocumentSnapshot,
        collection: str,
        fields: Sequence[tuple[Sequence[str], bool]],
        cut: Callable[[bytes, int], bytes | None],
    ) -> None: ...
    @property
    def size_bytes(self) -> int:
        """The size of the last batch, as `read_batch` counts it."""

    def read_batch(self, first_etag: int, end_etag: int, size_bytes: int) -> tuple[list[bytes], int | None]:
        """Read a range of etags, which excludes its end, until the batch has about `size_bytes`.

        Return its buffers, or none without rows, and the etag of the next document, or None if there is none.
        """
