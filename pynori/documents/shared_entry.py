"""The entry of change vectors that all members of a strong database share.

Its count is the etag that a version has at the member which has made it. Each member continues above the etags of the
commits that it has written, so the counts rise along the sequence, whoever the author is. Two rules follow:

- On any member, the rows with an etag up to a count n belong to the commits up to n.
- A member has its rows in the order of their counts.

A reader's progress on one member can thus be turned into a position on any other, without an entry for that member.
"""

from __future__ import annotations

import hashlib
from contextlib import closing

from pynori_core.documents import format_database_id, merge_vectors
from pynori_core.writer import STRONG_ENTRY

from pynori.documents.database import Database
from pynori.documents.wire import counts_of


def seed_of(origin: str) -> int:
    """Return a value for the position STRONG_ENTRY, from which the writer makes the entry's id. It is never 0."""
    return int.from_bytes(hashlib.blake2b(origin.encode(), digest_size=8).digest()) or 1


def shared_id(database: Database) -> str:
    """Return the id of the entry, or "" unless the instance is a member of a strong database."""
    seed = 0 if database.read_barrier is None else database.position(STRONG_ENTRY)
    return format_database_id(seed.to_bytes(8, "little") * 2) if seed else ""


def etag_covered_by(database: Database, vector: str) -> int:
    """Return the etag of this instance up to which a reader with a change vector has passed everything."""
    counts = counts_of(vector)
    return max(counts.get(database.id, 0), min(counts.get(shared_id(database), 0), database.last_etag))


def with_progress(database: Database, vector: str, etag: int) -> str:
    """Return the change vector of a reader that has also passed everything up to an etag of this instance."""
    if not etag:
        return vector
    vector = merge_vectors(vector, f"{database.node_tag}:{etag}-{database.id}")
    if not (id := shared_id(database)):
        return vector
    with closing(database.snapshot()) as snapshot:
        rows = [row for row in snapshot.heads_since(etag - 1, 1, True) if row.etag == etag and row.kind != "NOTE"]
    count = counts_of(rows[0].change_vector).get(id, 0) if rows else 0
    return merge_vectors(vector, f"{database.node_tag}:{count}-{id}") if count else vector
