"""The progress of an index: the etags reached in each collection, its counts, and the errors of single documents.

The progress is stored in the index's metadata and committed together with the entries, so a reopened index continues
after its last commit. A batch modifies a copy, and readers see the progress of the last commit.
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
PROGRESS_VERSION = 2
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
    # For each collection that the maps load from (in lower case), the etag up to which its changes are handled.
    references: dict[str, int] = {}
    map_attempts: int = 0
    map_errors: int = 0
    reference_attempts: int = 0
    reduce_attempts: int = 0  # It must never be reset in an open index: `group_log.py` tells commits apart by it.
    reduce_errors: int = 0
    outputs_max: int = 0  # the most entries that one document gave
    last_indexing: str | None = None
    failure: str | None = None  # Why the index has stopped permanently.
    version: int = 1  # of this record; 1 has neither of the next two fields
    # The documents that a static index lacks at present because their maps have failed: the etag of each, by its id.
    missing: dict[str, int] = {}
    # How many of all errors are accounted for: they have cost only a field, or their documents were put into `missing`.
    accounted_errors: int = 0

    @classmethod
    def read(cls, snapshot: IndexSnapshot | IndexWriter) -> IndexProgress:
        stored = snapshot.meta(PROGRESS_KEY)
        return cls() if stored is None else _decode_progress(stored)

    def write(self, writer: IndexWriter) -> None:
        self.version = PROGRESS_VERSION
        writer.set_meta(PROGRESS_KEY, msgspec.json.encode(self))

    def copied(self) -> IndexProgress:
        collections = {name: msgspec.structs.replace(progress) for name, progress in self.collections.items()}
        return msgspec.structs.replace(
            self, collections=collections, references=dict(self.references), missing=dict(self.missing)
        )

    @property
    def has_unaccounted_errors(self) -> bool:
        """Whether documents or groups have failed of which nothing tells whether they have succeeded since."""
        return self.map_errors + self.reduce_errors > self.accounted_errors

    @property
    def is_incomplete(self) -> bool:
        """Whether the index may lack a document or a group."""
        return bool(self.missing) or self.has_unaccounted_errors

    def of(self, collection: str) -> CollectionProgress:
        """Return the progress of a collection, creating it if necessary. The name is case-insensitive."""
        return self.collections.setdefault(lower(collection), CollectionProgress())

    def etag_of(self, collection: str) -> int:
        """The etag up to which items of the collection are in the index."""
        position = self.collections.get(lower(collection))
        return 0 if position is None else position.etag

    def fails_too_often(self, is_behind: bool) -> bool:
        """Return whether the index should stop because too large a share of its documents or groups fails.

        A small sample does not count while the index is still behind, or while some of its attempts have succeeded.
        """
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
    """Raise OperationFailed if the shards together have so many errors that an unsharded index would have stopped.

    A query calls this when no shard is stale, because the shards themselves stop only later. `maps` has (attempts,
    errors) for the documents of each shard, and `groups` the same for the merged groups.
    """
    error_count = sum(errors for _, errors in maps)
    group_attempts, group_errors = groups[0], groups[1]
    if not error_count and not group_errors:
        return
    counts = IndexProgress(
        map_attempts=sum(attempts for attempts, _ in maps),
        map_errors=error_count,
        reduce_attempts=group_attempts,
        reduce_errors=group_errors,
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
    """Return the errors followed by the new ones, keeping only the last INDEX_ERRORS_KEPT_MAX."""
    return [*errors, *new][-limits.INDEX_ERRORS_KEPT_MAX :]


_decode_progress = msgspec.json.Decoder(IndexProgress).decode
decode_errors = msgspec.json.Decoder(list[IndexingError]).decode
