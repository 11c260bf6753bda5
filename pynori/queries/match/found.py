"""`Found`, the result of matching, from which `results/` builds the response."""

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
    """The number of all matches, and the rows of the requested page.

    The other attributes allow faster ways to read the same matches, and are None where those do not apply.

    page: the entries of the page, if they come from an index.
    entries: the index snapshot and the page's entries, if the results need nothing but their documents.
    scan: a scan of exactly the page's documents. Read either this or `rows`, which consumes it.
    candidates: returns the matches in a form that a `filter` can test without creating rows.
    sort_keys: of a find, returns the key by which each id is sorted.
    """

    __slots__ = ("candidates", "entries", "page", "rows", "scan", "sort_keys", "total")

    def __init__(
        self,
        total: int,
        rows: Iterator[Row],
        entries: tuple[IndexSnapshot, Ids] | None = None,
        scan: SnapshotScan | None = None,
        candidates: Callable[[], Candidates] | None = None,
        page: Ids | None = None,
    ) -> None:
        self.sort_keys: Callable[[], dict[str, bytes]] | None = None
        self.page = page
        self.candidates = candidates
        self.scan = scan
        self.total = total
        self.rows = rows
        self.entries = entries
