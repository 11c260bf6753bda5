"""Lets an import read the database that it writes to, even where another shard holds the document.

In an unsharded database, and for this shard's own ids, these are ordinary reads. Any other read is a call to the shard
that holds the id, which blocks the calling thread.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, cast

from pynori_core.documents import DocumentSnapshot

from pynori.documents.database import Database, StoredDocument
from pynori.documents.export.differences import owner_of_other_entries
from pynori.documents.foreign_rows import OTHER_ENTRIES, ForeignRow
from pynori.documents.other_shards import BlockingReads, ForeignDocument, as_read
from pynori.errors import with_our_errors


@contextmanager
def snapshot_with(database: Database, id: str | None) -> Iterator[DocumentSnapshot]:
    """Yield a snapshot that can read the rows of a document. Pass None to look up a revision by its change vector.

    If another shard holds the document, each read blocks, and sees that shard as it is then.
    """
    reads = database.blocking_reads()
    if reads is None or (id is not None and reads.holds(id)):
        with closing(database.snapshot()) as snapshot:
            yield snapshot
    else:
        yield cast(DocumentSnapshot, _ForeignSnapshot(reads))


def head_of(database: Database, id: str) -> StoredDocument | ForeignDocument | None:
    """Return a document like `Database.head`. It blocks if another shard holds it."""
    reads = database.blocking_reads()
    if reads is None or reads.holds(id):
        return database.head(id)
    return with_our_errors(as_read)(reads.fetch([id], has_json=False)[0], True)


def overwrites_entries(
    database: Database, id: str, name: str, low: int, high: int, wanted: Sequence[tuple[int, Sequence[float]]] | None
) -> bool:
    """Return whether `owner_of_other_entries` finds a difference. It blocks if another shard holds the document."""
    reads = database.blocking_reads()
    if reads is not None and not reads.holds(id):
        return bool(reads.read_rows(id, OTHER_ENTRIES, (id, name, low, high, wanted), {}))
    with closing(database.snapshot()) as snapshot:
        return owner_of_other_entries(snapshot, id, name, low, high, wanted) is not None


async def count_documents(database: Database) -> int:
    """Return the number of documents, in all shards if there are any."""
    if database.neighbours is None:
        return database.document_count()
    return await database.neighbours.imports.count_documents()


class _ForeignSnapshot:
    """The methods of a snapshot that imports use, for the documents of other shards."""

    def __init__(self, reads: BlockingReads) -> None:
        self._reads = reads

    def get(self, id: str) -> ForeignDocument | None:
        return as_read(self._reads.fetch([id])[0], False)

    def head(self, id: str) -> ForeignDocument | None:
        return as_read(self._reads.fetch([id], has_json=False)[0], False)

    def newest(self, id: str) -> ForeignRow | None:
        return next(iter(self._reads.read_rows(id, "newest", (id,), {})), None)

    def extension(self, kind: int, id: str, name: bytes) -> ForeignRow | None:
        return next(iter(self._reads.read_rows(id, "extension", (kind, id, name), {})), None)

    def extensions(self, kind: int, id: str, prefix: bytes = b"", **options: Any) -> list[ForeignRow]:
        return self._reads.read_rows(id, "extensions", (kind, id, prefix), options)

    def revision(self, change_vector: str, metadata_only: bool = False) -> ForeignRow | None:
        return next(iter(self._reads.read_rows(None, "revision", (change_vector, metadata_only), {})), None)
