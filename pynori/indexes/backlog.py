"""Lets an index catch up with many scattered updates in the order of its own pages, instead of in etag order.

A commit can hold only a limited number of changed pages. In etag order, each updated document tends to touch different
pages, so a large index is rewritten many times over. In page order, the documents of one commit share their pages.

A *backlog* is the list of pending etags in that order: first the documents that the index already has, then the new
ones in etag order. The stored progress does not advance until all of the first kind are indexed. After a restart they
are thus indexed again, which is harmless.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from pynori_core.index import order_backlog

from pynori import limits

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter


class Backlog(NamedTuple):
    """The documents of a collection, up to `last_etag`, that remain to be indexed.

    If `etags` is empty, there is no special order, and the documents are read in etag order.
    """

    collection: str
    etags: memoryview
    known_count: int  # How many of the leading etags belong to documents that the index already has.
    last_etag: int

    @classmethod
    def of(
        cls, writer: IndexWriter, documents: DocumentSnapshot, collection: str, since_etag: int, bytes_max: int
    ) -> Backlog:
        bytes_max = min(bytes_max, limits.INDEX_BACKLOG_SIZE_BYTES_MAX)
        etags, known_count, last_etag = order_backlog(writer, documents, collection, since_etag, bytes_max)
        return cls(collection, etags if known_count else memoryview(b""), known_count, last_etag)

    def after(self, count: int, etag: int) -> tuple[Backlog, int]:
        """Return the backlog that remains after its first `count` documents are indexed, and the new progress.

        The progress is the etag up to which every document is indexed. `etag` is its previous value.
        """
        if count == len(self.etags):
            return self._replace(etags=memoryview(b""), known_count=0), self.last_etag
        remaining = self._replace(etags=self.etags[count:], known_count=max(0, self.known_count - count))
        # Only the new documents are in etag order, so the progress advances only among them.
        return remaining, self.etags[count - 1] if count > self.known_count else etag
