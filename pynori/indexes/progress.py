"""The progress of an index: etags by collection, counts, and the errors of single documents.

The index's own meta holds it, and it is committed together with the entries. So an index that is opened again goes on
behind its last commit. The thread of a batch changes a copy; readers see that of the last commit.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import msgspec

from pynori import limits
from pynori.errors import OperationFailed
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, IndexWriter

PROGRESS_KEY = "progress"
ERRORS_KEY = "errors"


class CollectionProgress(msgspec.Struct):
    """The etags of a collection up to which its items are in the index."""

    document_etag: int = 0
    tombstone_etag: int = 0
    reference_etag: int = 0  # documents that this collection's are referred to by: looked at up to here

    @property
    def etag(self) -> int:
        return min(self.document_etag, self.tombstone_etag)


class IndexingError(msgspec.Struct):
    """An error while indexing. document: the one that failed; "" when it is about no single one."""

    timestamp: str
    document: str
    action: str  # Map, Reduce, Output
    error: str


class IndexProgress(msgspec.Struct):
    """What an index has done since it was made."""

    collections: dict[str, CollectionProgress] = {}  # by lower-case name
    references: dict[str, int] = {}  # by lower-case name of a collection that is loaded from: looked at up to here
    map_attempts: int = 0
    map_errors: int = 0
    reference_attempts: int = 0
    reduce_attempts: int = 0
    reduce_errors: int = 0
    outputs_max: int = 0  # the most entries that one document gave
    last_indexing: str | None = None
    failure: str | None = None  # why it has stopped for good

    @classmethod
    def read(cls, snapshot: IndexSnapshot) -> IndexProgress:
        stored = snapshot.meta(PROGRESS_KEY)
        return cls() if stored is None else _decode_progress(stored)

    def write(self, writer: IndexWriter) -> None:
        writer.set_meta(PROGRESS_KEY, msgspec.json.encode(self))

    def copied(self) -> IndexProgress:
        collections = {name: msgspec.structs.replace(progress) for name, progress in self.collections.items()}
        return msgspec.structs.replace(self, collections=collections, references=dict(self.references))

    def of(self, collection: str) -> CollectionProgress:
        """The progress of a collection, in any case; made when it is new."""
        return self.collections.setdefault(lower(collection), CollectionProgress())

    def etag_of(self, collection: str) -> int:
        """The etag up to which items of the collection are in the index."""
        found = self.collections.get(lower(collection))
        return 0 if found is None else found.etag

    def fails_too_often(self, is_behind: bool) -> bool:
        """Whether the index should stop, since too large a share of its documents fails."""
        for attempts, errors in ((self.map_attempts, self.map_errors), (self.reduce_attempts, self.reduce_errors)):
            if is_behind and attempts < limits.INDEX_FAILED_ATTEMPTS_MIN:
                continue
            if errors < attempts < limits.INDEX_FAILED_SHARE_ATTEMPTS_MIN:
                continue
            if errors * 100 > attempts * limits.INDEX_FAILED_PERCENT_MAX:
                return True
        return False

    def describe_failures(self) -> str:
        """Return why an index with these counts stops."""
        failed = f"{self.map_errors} of {self.map_attempts} documents"
        if self.reduce_errors:
            failed += f" and {self.reduce_errors} of {self.reduce_attempts} groups"
        return f"{failed} could not be indexed, more than {limits.INDEX_FAILED_PERCENT_MAX} %"


def check_shards(index_name: str, maps: Sequence[Sequence[int]], groups: Sequence[int] = (0, 0)) -> None:
    """Fail a query if an unsharded index would have stopped. The shards, none of which is stale, stop only later.

    maps: for each shard, the number of documents that it has tried and of those that have failed. groups: the same for
    the merged groups. Raises OperationFailed.
    """
    error_count = sum(errors for _, errors in maps)
    if not error_count and not groups[1]:
        return
    counts = IndexProgress(
        map_attempts=sum(attempts for attempts, _ in maps),
        map_errors=error_count,
        reduce_attempts=groups[0],
        reduce_errors=groups[1],
    )
    if counts.fails_too_often(is_behind=False):
        raise OperationFailed(
            f"Index '{index_name}' is in error state and cannot be queried: {counts.describe_failures()}. "
            "See the errors of the index."
        )


def read_errors(snapshot: IndexSnapshot) -> list[IndexingError]:
    """The errors that are kept, oldest first."""
    stored = snapshot.meta(ERRORS_KEY)
    return [] if stored is None else decode_errors(stored)


def write_errors(writer: IndexWriter, errors: list[IndexingError]) -> None:
    writer.set_meta(ERRORS_KEY, msgspec.json.encode(errors) if errors else None)


def with_errors(errors: list[IndexingError], new: Iterable[IndexingError]) -> list[IndexingError]:
    """The errors with the new ones behind them. The oldest go beyond INDEX_ERRORS_KEPT_MAX."""
    return [*errors, *new][-limits.INDEX_ERRORS_KEPT_MAX :]


_decode_progress = msgspec.json.Decoder(IndexProgress).decode
decode_errors = msgspec.json.Decoder(list[IndexingError]).decode
