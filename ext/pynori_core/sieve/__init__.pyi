"""Scans a collection for the documents that a temporary index needs in order to run one query."""

from collections.abc import Sequence
from typing import Any

from pynori_core.documents import DocumentSnapshot

class Sieve:
    """One scan, which belongs to one thread at a time. Raises ValueError for a bound that an index refuses.

    fields: the path of each, and whether it is case-sensitive. Conditions and the order name them by position.
    condition: a tree of `("and", *trees)`, `("or", *trees)`, `("not", tree)`, `("maybe",)`, `("exists", field)`,
        `("in", field, values)`, `("startsWith", field, text)`, `("endsWith", field, text)` and
        `("range", field, low, high, includes_low, includes_high)`.
    depth: how many of the first matches are needed, or None for all.
    order: the first sort key as (field, descending), or None for the order of etags.
    """

    def __init__(
        self,
        snapshot: DocumentSnapshot,
        collection: str,
        fields: Sequence[tuple[str, bool]],
        condition: tuple[Any, ...],
        depth: int | None,
        order: tuple[int, bool] | None,
    ) -> None: ...
    @property
    def has_ended(self) -> bool: ...
    @property
    def size_bytes(self) -> int:
        """The memory of the candidates so far."""

    def step(self, thread_count: int) -> float:
        """Scan for some milliseconds, and return the other threads' CPU time in ms."""

    def finish(self) -> tuple[memoryview, int]:
        """Return the ascending etags of the kept documents, and the number of the matches that are left out."""

class FieldTest:
    """One leaf, as the JSON of `[is case-sensitive, name, *arguments]`. Threads may share it. Raises ValueError.

    Unlike in an index, a range of times never finds other strings.
    """

    def __init__(self, json: str) -> None: ...
    def passes(self, json: bytes) -> bool:
        """Return whether a value, or an item of its arrays at any depth, passes the test."""
