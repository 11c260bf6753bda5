"""Tracks which documents are removed by deletions by prefix that are prepared, but not yet written.

A `PreparedView` (`view.py`) uses this to show patches the effect of earlier commands. A list of the deleted ids would
not do, because more documents may be stored before the writer executes the deletion. Instead, the deletions are
numbered, and a document is deleted if one of its prefixes was deleted after its last write.
"""

from __future__ import annotations

from collections.abc import Iterable


class DeletedPrefixes:
    """The deleted prefixes of one view, and the documents that it has written after them. All are given as keys."""

    __slots__ = ("_deletion_count", "_deletion_numbers", "_prefix_sizes", "_written_after")

    def __init__(self) -> None:
        self._deletion_count = 0
        self._deletion_numbers: dict[bytes, int] = {}  # of the last deletion of each prefix, counted from 1
        self._prefix_sizes: set[int] = set()
        self._written_after: dict[bytes, int] = {}  # by document: the number of deletions before its last write

    def add(self, prefix: bytes) -> None:
        """Note the deletion of all documents with a prefix."""
        self._deletion_count += 1
        self._deletion_numbers[prefix] = self._deletion_count
        self._prefix_sizes.add(len(prefix))

    def note_write(self, id_key: bytes) -> None:
        """Note that a document is written, so that the deletions so far no longer cover it."""
        if self._deletion_count:
            self._written_after[id_key] = self._deletion_count

    def covers(self, id_key: bytes) -> bool:
        """Return whether a prefix of a document's key was deleted after the last write of the document."""
        if not self._deletion_count:
            return False
        written_after = self._written_after.get(id_key, 0)
        return any(self._deletion_numbers.get(id_key[:size], 0) > written_after for size in self._prefix_sizes)

    def merge(self, later: DeletedPrefixes, written_keys: Iterable[bytes]) -> None:
        """Take over the deletions of a later view, which has written the documents of `written_keys`."""
        for prefix in later._deletion_numbers:
            self.add(prefix)
        if not self._deletion_count:
            return
        for id_key in written_keys:
            if not later.covers(id_key):
                self.note_write(id_key)
