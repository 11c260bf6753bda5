"""Catches up with many scattered changes in the order of the index's pages, and not of their etags.

A commit holds only so many changed pages. In etag order each document changes pages of its own, and a large index is
written many times over. In the order of its pages, the documents of a commit share them. The stored progress stays
before such a backlog until its changed documents are in, so after a restart they are fed again, which changes nothing.
New documents come last and keep their order.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from pynori_core.index import order_backlog

from pynori import limits

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter


class Backlog(NamedTuple):
    """What is left of the documents of a collection up to `last_etag`. Without `etags` they go in etag order."""

    collection: str
    etags: memoryview
    known_count: int  # of the first etags, whose documents the index has already
    last_etag: int

    @classmethod
    def of(
        cls, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, bytes_max: int
    ) -> Backlog:
        bytes_max = min(bytes_max, limits.INDEX_BACKLOG_SIZE_BYTES_MAX)
        etags, known_count, last_etag = order_backlog(writer, documents, collection, since_etag, bytes_max)
        return cls(collection, etags if known_count else memoryview(b""), known_count, last_etag)

    def after(self, count: int, etag: int) -> tuple[Backlog, int]:
        """What is left when so many are fed, and the etag up to which all are. etag: that etag before them."""
        if count == len(self.etags):
            return self._replace(etags=memoryview(b""), known_count=0), self.last_etag
        left = self._replace(etags=self.etags[count:], known_count=max(0, self.known_count - count))
        return left, self.etags[count - 1] if count > self.known_count else etag
