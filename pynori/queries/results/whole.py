"""Writes results that are whole, unchanged documents, which the engine writes many at a time.

Most queries ask for such results. This way they need no `Row` or other Python object each.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from pynori_core.bulk import write_scan
from pynori_core.index import write_documents

from pynori.limits import QUERY_PIECES_SIZE_BYTES, QUERY_SCAN_SIZE_BYTES
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, SnapshotScan
    from pynori_core.index import IndexSnapshot

    from pynori.queries.match.entries import Ids

END_MARK = b"\0"  # JSON holds no zero byte


class WholeResults:
    """Writes the documents of index entries, in order. `missing` counts those that have been deleted since."""

    __slots__ = ("_documents", "_ids", "_index", "_job", "missing")

    def __init__(self, index: IndexSnapshot, ids: Ids, documents: DocumentSnapshot, job: jobs.Job) -> None:
        self._index = index
        self._ids = ids
        self._documents = documents
        self._job = job
        self.missing = 0

    def pieces(self, before: bytes, behind: bytes, score: float | None = None) -> Iterator[bytes]:
        """Yield the results in pieces, each between `before` and `behind`.

        A `score` is added to each one's metadata.
        """
        if score is not None:
            yield from _scored(self.pieces(before, END_MARK), score, behind)
            return
        start = 0
        while start < len(self._ids):
            self._job.check()
            piece, start, missing = write_documents(
                self._index, self._documents, self._ids, start, QUERY_PIECES_SIZE_BYTES, before, behind
            )
            self.missing += missing
            if piece:
                yield piece


class ScannedResults:
    """The documents of a scan, of which none is ever missing."""

    __slots__ = ("_scan",)
    missing = 0

    def __init__(self, scan: SnapshotScan) -> None:
        self._scan = scan

    def pieces(self, before: bytes, behind: bytes, score: float | None = None) -> Iterator[bytes]:
        """As in WholeResults."""
        if score is not None:
            yield from _scored(self.pieces(before, END_MARK), score, behind)
            return
        while piece := write_scan(self._scan, QUERY_SCAN_SIZE_BYTES, before, behind):
            yield piece
            jobs.check()


def _scored(pieces: Iterator[bytes], score: float, behind: bytes) -> Iterator[bytes]:
    """Add a score to each document's metadata, which is its last property. END_MARK must follow each document."""
    ending = b',"@index-score":%g}}%b' % (score, behind)
    return (piece.replace(b"}}" + END_MARK, ending) for piece in pieces)
