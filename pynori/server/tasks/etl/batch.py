"""A batch of an ETL script: what the reader hands to the writer."""

from __future__ import annotations

from typing import NamedTuple

from pynori.documents.database import Database
from pynori.etl.script import Entry, Failed
from pynori.etl.source import Position


class Batch(NamedTuple):
    """The changes between two positions, after the script has run on them."""

    entries: list[Entry]  # each change, with what the script has loaded for it, in the order of their etags
    failed: list[Failed]  # the changes for which the script has failed
    span: tuple[Position, Position] | None  # its start and end; None if these are failed documents that are retried
    is_last: bool  # no later change existed when it was read

    def split(self, count: int, database: Database) -> tuple[Batch, Batch]:
        """Return a batch of the first `count` entries, and one of the rest, which must not be empty."""
        first_entries = self.entries[:count]
        later_entries = self.entries[count:]
        if self.span is None:
            return self._replace(entries=first_entries), self._replace(entries=later_entries, failed=[])
        start, end = self.span
        first_later_change, _ = later_entries[0]
        middle = start.moved(first_later_change.etag - 1, "", database)
        first_failed = [failed for failed in self.failed if failed.change.etag < first_later_change.etag]
        later_failed = [failed for failed in self.failed if failed.change.etag >= first_later_change.etag]
        return (
            Batch(first_entries, first_failed, (start, middle), is_last=False),
            Batch(later_entries, later_failed, (middle, end), self.is_last),
        )

    def entries_up_to(self, etag: int) -> list[Entry]:
        return [(change, loads) for change, loads in self.entries if change.etag <= etag]
