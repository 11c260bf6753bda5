"""What matching hands to the rest of a query."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pynori_core.documents import SnapshotScan
    from pynori_core.index import IndexSnapshot

    from pynori.queries.match.candidates import Candidates
    from pynori.queries.match.entries import Ids
    from pynori.queries.match.rows import Row


class Found:
    """What matching found: the number of all results, and the rows of the page.

    entries: those of the rows, when an index has them and nothing but their documents matters. scan: what the rows
    are made of, when they are all its documents; it is read in their place. candidates: returns the same matches for a
    filter, if the engine can test them without their rows.
    """

    __slots__ = ("candidates", "entries", "rows", "scan", "total")

    def __init__(
        self,
        total: int,
        rows: Iterator[Row],
        entries: tuple[IndexSnapshot, Ids] | None = None,
        scan: SnapshotScan | None = None,
        candidates: Callable[[], Candidates] | None = None,
    ) -> None:
        self.candidates = candidates
        self.scan = scan
        self.total = total
        self.rows = rows
        self.entries = entries
