"""Samples of rows, which tell whether a database still has the history that a backup holds.

Files that somebody has put back from an older copy bring dead rows back, and give used etags to other rows. In one
history neither happens. Two histories differ at their ends, so the samples are densest there.
"""

from __future__ import annotations

from pynori_core.documents import DocumentSnapshot
from pynori_core.tools import backup_rows

from pynori.backup.blocks import digest_of
from pynori.backup.files import Piece, Sample, Summary
from pynori.security.keys import Key


def take_samples(snapshot: DocumentSnapshot, last_etag: int, key: Key | None) -> tuple[Sample, ...]:
    starts = {max(0, last_etag - 2**power) for power in range(last_etag.bit_length() + 1)}
    return tuple(_sample(snapshot, after, last_etag, key) for after in sorted(starts))


def fits_samples(snapshot: DocumentSnapshot, summary: Summary, key: Key | None) -> bool:
    """Each sampled row is unchanged or has died, and no row before it has come back."""
    for earlier in summary.samples:
        found = _sample(snapshot, earlier.after, summary.last_etag, key)
        if found.etag <= earlier.etag and found != earlier:
            return False
    return True


def _sample(snapshot: DocumentSnapshot, after: int, last_etag: int, key: Key | None) -> Sample:
    row = bytearray(backup_rows(snapshot, after, bytearray())[0])
    _, count, etag, _ = backup_rows(snapshot, after, row)
    if not count or etag > last_etag:
        return Sample(after, last_etag + 1, b"")
    return Sample(after, etag, digest_of(Piece.ROWS, bytes(row), key))
