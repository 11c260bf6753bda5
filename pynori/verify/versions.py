"""Looks up the newest version of an id, also if another shard holds it."""

from __future__ import annotations

from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori.documents.database import Database
from pynori.documents.foreign_rows import ForeignRow
from pynori.etl.source import is_possible_id


def find_newest(database: Database, snapshot: DocumentSnapshot, id: str) -> StreamItem | ForeignRow | None:
    """Return the document, tombstone or conflict of an id. Another shard is read as it is now, which blocks."""
    if not is_possible_id(id):
        return None
    reads = database.blocking_reads()
    if reads is None or reads.holds(id):
        return snapshot.newest(id)
    return next(iter(reads.read_rows(id, "newest", (id,), {})), None)
