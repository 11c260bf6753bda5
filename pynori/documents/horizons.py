"""Reads how far the deletions of a collection have been purged. The writer stores that with each purge (TABLES.md)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from pynori_core.documents import DocumentSnapshot, format_database_id, key_of

from pynori.documents.wire import Counts

LAST_PURGED = "purged/0/"  # The position with the etag of the last purged tombstone of any collection.
POSITIONS = b"position/"
_RECORDS_STEP = 8  # Most prefixes have one record for each instance.


class Horizon(NamedTuple):
    """The highest etag among some purged deletions, and a change vector that covers them all."""

    etag: int
    vector: Counts


def read_horizon(snapshot: DocumentSnapshot, collection: str | None) -> Horizon:
    """Return the horizon of a collection or, for None, of all."""
    from pynori_core.tools import backup_records  # slow to import

    number = 0
    if collection is not None:
        key = b"n" + key_of(collection)
        if (stored_number := dict(backup_records(snapshot, True, key, 1)).get(key)) is None:
            return Horizon(0, {})
        number = int.from_bytes(stored_number)
    counts = dict(positions_under(snapshot, f"purged/{number}/"))
    etag = counts.pop("", 0)
    return Horizon(etag, {format_database_id(bytes.fromhex(id)): count for id, count in counts.items()})


def positions_under(snapshot: DocumentSnapshot, prefix: str) -> Iterator[tuple[str, int]]:
    """Yield the rest of the name, and the value, of each stored position whose name has a prefix."""
    from pynori_core.tools import backup_records

    start = key_prefix = POSITIONS + prefix.encode()
    while records := backup_records(snapshot, False, start, _RECORDS_STEP):
        for key, value in records:
            if not key.startswith(key_prefix):
                return
            yield key.removeprefix(key_prefix).decode(), int.from_bytes(value, "little")
        start = records[-1][0] + b"\0"
