"""Lists the revisions that have a certain flag: those of deleted documents (the *bin*), or of resolved conflicts.

There is no stored index of them, so revisions have to be scanned from the newest one backwards. The database caches the
etags of the flagged revisions in the range that was scanned. That list stays complete, because a row never changes and
a new one gets a higher etag. A later search thus scans only the revisions written since, and older ones if its page
needs them.

A *head* is a revision that was read without its JSON.
"""

from __future__ import annotations

from typing import NamedTuple

from pynori_core.bulk import flagged_revisions, select_revisions
from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori.documents.kinds import Flag
from pynori.limits import LOOP_ITEMS_MAX, MIB

_ETAG_SIZE_BYTES = 8
_REMEMBERED_SIZE_BYTES_MAX = MIB  # of the etags for one flag
_QUICK_SIZE_BYTES_MAX = 512 * _ETAG_SIZE_BYTES  # of the etags whose revisions the event loop checks
_FIRST_READ_REVISIONS = 1_024  # Each further read of a search takes twice as many.
_ALL = 2**64 - 1


class FlaggedEtags(NamedTuple):
    """The etags of all flagged revisions above `low` and up to `high`. Some of these revisions may be gone."""

    low: int
    high: int
    etags: bytes  # descending, as the engine lists them

    def newest(self, size_bytes: int) -> FlaggedEtags:
        """Return the part of the list that fits a size."""
        if len(self.etags) <= size_bytes:
            return self
        first_left_out = int.from_bytes(self.etags[size_bytes : size_bytes + _ETAG_SIZE_BYTES], "little")
        return FlaggedEtags(first_left_out, self.high, self.etags[:size_bytes])


class FlaggedSearch:
    """Finds one page of flagged revisions, newest first. With `Flag.DELETE_REVISION`, that is a page of the bin.

    Create it before the snapshot that it reads. A list from a later snapshot could lack revisions that this one has.
    """

    def __init__(self, remembered: dict[Flag, FlaggedEtags], flag: Flag, since_ticks: int, start: int, count: int):
        """`remembered` is the database's cache of etags by flag, which the search reads and updates."""
        self._remembered = remembered
        self._known = remembered.get(flag)
        self._flag = flag
        self._since_ticks = since_ticks
        self._start = start
        self._count = count

    def quick_page(self, snapshot: DocumentSnapshot) -> list[StreamItem] | None:
        """Return the heads of the page if the event loop can find them at once, and otherwise None."""
        if self._known is None or snapshot.counts()[2] - self._known.high > LOOP_ITEMS_MAX:
            return None
        listed = self._with_newer(snapshot)
        self._remember(listed)
        return self._select(snapshot, listed.newest(_QUICK_SIZE_BYTES_MAX))

    def page(self, snapshot: DocumentSnapshot) -> list[StreamItem]:
        """Return the heads of the page. This may read all revisions, so call it in a thread."""
        listed = self._with_newer(snapshot)
        steps_max = _FIRST_READ_REVISIONS
        while (heads := self._select(snapshot, listed)) is None:
            older, low = flagged_revisions(snapshot, self._flag, 0, listed.low, steps_max)
            listed = FlaggedEtags(low, listed.high, listed.etags + older)
            steps_max *= 2
        self._remember(listed)
        return heads

    def _with_newer(self, snapshot: DocumentSnapshot) -> FlaggedEtags:
        """Return the cached list, extended up to the snapshot's last etag. Start an empty one if that means less
        reading.
        """
        cached = self._known
        last_etag = snapshot.counts()[2]
        if cached is None or last_etag - cached.high > max(cached.high - cached.low, LOOP_ITEMS_MAX):
            return FlaggedEtags(last_etag, last_etag, b"")
        if last_etag == cached.high:
            return cached
        newer, _ = flagged_revisions(snapshot, self._flag, cached.high, last_etag, _ALL)
        return FlaggedEtags(cached.low, last_etag, newer + cached.etags)

    def _select(self, snapshot: DocumentSnapshot, listed: FlaggedEtags) -> list[StreamItem] | None:
        """Return the heads of the page, or None if older revisions than those listed may belong to it."""
        in_bin = self._flag is Flag.DELETE_REVISION
        heads = select_revisions(snapshot, listed.etags, in_bin, self._since_ticks, self._start, self._count)
        return heads if len(heads) == self._count or listed.low == 0 else None

    def _remember(self, listed: FlaggedEtags) -> None:
        self._remembered[self._flag] = listed.newest(_REMEMBERED_SIZE_BYTES_MAX)


def is_in_bin(snapshot: DocumentSnapshot, head: StreamItem) -> bool:
    """Return whether a revision is the deletion with which its document's history ends."""
    if not head.item_flags & Flag.DELETE_REVISION:
        return False
    return bool(select_revisions(snapshot, head.etag.to_bytes(_ETAG_SIZE_BYTES, "little"), True, 0, 0, 1))
