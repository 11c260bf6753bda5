"""Decides up to which etag an instance may purge tombstones, as far as the other Members are concerned.

**Invariant:** a tombstone is purged only when the database's vector covers what the other Members had when they
accepted it.

After the purge, that vector stands in for the tombstone. It makes the instance ignore an older version that was still
on its way. And a document that is created again inherits it, so the Members that still have the tombstone know that the
document is later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.wire import Counts, counts_of, covers, merged
from pynori.replication.outgoing import OutgoingLink

LOOKS_MAX = 20  # If the Members have not been heard after so many looks, the next purge looks again.


@dataclass(frozen=True, slots=True)
class _Accepted:
    """An etag that all other Members have accepted, and the merge of their vectors at that time."""

    etag: int
    counts: Counts


class PurgeLimit:
    """The limit of one instance. Belongs to its event loop."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._earlier = _Accepted(0, {})  # from the last purge, for links that always lag

    async def find(self, etag_max: int, links_to_members: Iterable[OutgoingLink]) -> int:
        """Return the etag up to which tombstones may be purged, which is at most `etag_max`."""
        accepted = _Accepted(etag_max, {})
        for link in links_to_members:
            counts = merged(accepted.counts, counts_of(link.receiver_vector))
            accepted = _Accepted(min(accepted.etag, link.accepted), counts)
        earlier = self._earlier
        self._earlier = accepted
        for _ in range(LOOKS_MAX):
            if self._has_heard(accepted):
                return accepted.etag
            await asyncio.sleep(limits.REPLICATION_NEWS_MS / 1_000)
        return min(earlier.etag, etag_max) if self._has_heard(earlier) else 0

    def _has_heard(self, accepted: _Accepted) -> bool:
        return covers(counts_of(self._database.change_vector), accepted.counts)
