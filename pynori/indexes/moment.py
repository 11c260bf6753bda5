"""`Moment`: a snapshot of an index together with a snapshot of the documents."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import msgspec

from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from collections.abc import Iterable
    from concurrent.futures import Future

    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexSnapshot


class Sharers(Locked):
    """Those who read one snapshot of the documents."""

    def __init__(self, members: Iterable[object]) -> None:
        super().__init__()
        self._members = set(members)

    def leave(self, member: object) -> bool:
        """Return whether nobody is left. Leaving twice is harmless."""
        with self._lock:
            self._members.discard(member)
            return not self._members


class Moment(msgspec.Struct, gc=False):
    """What one query reads. Its owner must close it soon.

    The documents are never older than anything that the index has read. Unless the moment is stale, the entries are
    exactly those that a new index would make of these documents.
    """

    entries: IndexSnapshot
    documents: DocumentSnapshot
    last_etag: int  # of the documents
    is_stale: bool
    sharers: Sharers | None = None  # if others read the same snapshot of the documents; it is there as its entries

    def close(self) -> None:
        if self.sharers is None or self.sharers.leave(self.entries):
            self.documents.close()
        self.entries.close()


class CatchesUp(Protocol):
    """What queries need of an `Indexer`, which describes each member."""

    @property
    def takes_targets(self) -> bool: ...
    def aim_at(self, documents: DocumentSnapshot, is_exact: bool) -> Future[Moment | None]: ...
    def catch_up_briefly(self, wait_s: float = 0) -> Moment | None: ...
