"""`Moment`: a snapshot of an index together with a snapshot of the documents."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import msgspec

if TYPE_CHECKING:
    from concurrent.futures import Future

    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexSnapshot


class Moment(msgspec.Struct, gc=False):
    """What one query reads. Its owner must close it soon.

    The documents are never older than anything that the index has read. Unless the moment is stale, the entries are
    exactly those that a new index would make of these documents.
    """

    entries: IndexSnapshot
    documents: DocumentSnapshot
    last_etag: int  # of the documents
    is_stale: bool
    # A scan makes only the entries that its query needs. This counts the matches after the page that have none.
    omitted_count: int = 0

    def close(self) -> None:
        self.documents.close()
        self.entries.close()


class CatchesUp(Protocol):
    """What queries need of an `Indexer`, which describes each member."""

    @property
    def takes_targets(self) -> bool: ...
    def aim_at(self, documents: DocumentSnapshot, is_exact: bool) -> Future[Moment | None]: ...
    def catch_up_briefly(self, wait_s: float = 0) -> Moment | None: ...
