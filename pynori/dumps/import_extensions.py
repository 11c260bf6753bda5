"""Imports the counters and time series of a dump. Their documents come earlier in the dump, and are already stored.

Counters come in one of two forms. A *group* has whole counters of one document. Dumps of RavenDB 4.1 instead have
*shares*, each of which is one node's contribution to one counter, and which have to be added up. Time series come in
*segments* (`segments.py`).
"""

from __future__ import annotations

from collections import Counter

from pynori_core.documents import StreamItem

from pynori import limits
from pynori.documents.counters import CounterAction, CounterOperation, counter_command
from pynori.documents.export.lookups import head_of, snapshot_with
from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.names import find_named
from pynori.documents.series.commands import SeriesChange, bounds_of, is_incremental
from pynori.documents.series.times import time_of
from pynori.dumps.elements import CounterGroup, CounterShare, DeletedRange, SegmentHead, decoded
from pynori.dumps.segments import entries_of, read_segment, summed
from pynori.dumps.writes import Write, Writes
from pynori.errors import InvalidArgument
from pynori.text.filters import lower


class ExtensionImport:
    """Imports the counters and time series of one dump.

    Imported values replace the stored ones instead of adding to them, so importing a dump twice does no harm.
    """

    def __init__(self, writes: Writes) -> None:
        self._writes = writes
        self._first_etag = writes.database.last_etag + 1
        self._shares = Counter[tuple[str, str]]()  # by id and name
        self._last_begun: set[tuple[str, str]] = set()  # The counters that the last `flush_shares` has written.
        self._has_segments = False

    def _takes(self, kind: str, id: str, count: int, size_bytes: int, is_deletion: bool = False) -> bool:
        """Count an item of the document `id` as read, and return whether to import it.

        Raises InvalidArgument if that document was refused or is unexpectedly missing, and DocumentConflict if it is in
        conflict.
        """
        options, result = self._writes.options, self._writes.result
        result.count(kind, count, size_bytes)
        self._writes.require_accepted(id)
        owner = head_of(self._writes.database, id)
        is_filtered = options.looks_at_documents or options.collections or not options.include_archived
        if owner is None and not is_deletion and not is_filtered:
            raise InvalidArgument("its document is missing")
        if owner is None or not options.has_collection(owner.collection) or lower(id) in self._writes.spared:
            result.skip(kind, count)
            return False
        return True

    def _add(self, kind: str, what: str, command: ExtensionCommand) -> None:
        self._writes.add(Write(kind, f"{what} of '{command.id}'", command.add))

    def add_counters(self, text: bytes) -> None:
        group = decoded(text, CounterGroup)
        names = group.values.names
        # A deleted counter is a string. Any other is a list in which values and etags alternate.
        operations: list[CounterOperation] = [
            (CounterAction.DELETE, key, 0) if isinstance(shares, str)
            else (CounterAction.PUT, names.get(key, key), sum(shares[::2]))
            for key, shares in group.values.values.items()
        ]  # fmt: skip
        is_deletion = all(action is CounterAction.DELETE for action, _, _ in operations)
        if self._takes("Counters", group.doc_id, 1, len(text), is_deletion) and operations:
            self._add("Counters", "the counters", counter_command(group.doc_id, operations))

    def add_share(self, text: bytes) -> None:
        """Add one share to the running sum of its counter. Call `flush_shares` at the end of the section."""
        share = decoded(text, CounterShare)
        if self._takes("Counters", share.doc_id, 1, len(text)):
            self._shares[lower(share.doc_id), share.name] += share.value
        if len(self._shares) >= limits.DUMP_STEP_ITEMS:
            self.flush_shares()

    def flush_shares(self) -> None:
        """Write the sums of the shares so far. The first sum of a counter replaces its value, and later ones
        add to it.
        """
        shares, self._shares = self._shares, Counter()
        begun = set()
        for (id, name), value in shares.items():
            with snapshot_with(self._writes.database, id) as snapshot:
                row = find_named(snapshot, Kind.COUNTER, id, name)
            operations = [(CounterAction.INCREMENT, name, value)]
            if row is not None and self._is_from_before(row) and (id, lower(name)) not in begun:
                operations.insert(0, (CounterAction.DELETE, name, 0))
            begun.add((id, lower(name)))
            with self._writes.item("Counters", f"counter '{name}' of '{id}'"):
                self._add("Counters", f"counter '{name}'", counter_command(id, operations))
        self._writes.settle()
        self._last_begun = begun

    def _is_from_before(self, counter: StreamItem) -> bool:
        """Return whether a stored counter is older than this import.

        In an unsharded database, its etag tells. Each shard has etags of its own, so that fails there. But the shares
        of one counter are adjacent in the dump and span at most two flushes, so it is enough to check the previous
        flush.
        """
        if self._writes.database.neighbours is None:
            return counter.etag < self._first_etag
        return (lower(counter.id), counter.name.decode()) not in self._last_begun

    def add_deleted_range(self, text: bytes) -> None:
        kind, deleted = "TimeSeriesDeletedRanges", decoded(text, DeletedRange)
        if self._has_segments:
            raise InvalidArgument("it comes after the entries, and would delete later ones")
        if self._takes(kind, deleted.doc_id, 1, len(text), is_deletion=True):
            change = SeriesChange(deleted.doc_id, deleted.name, by_policy=True)
            change.delete(*bounds_of(deleted.low, deleted.high))
            self._add(kind, f"a range in '{deleted.name}'", change.command())

    def add_segment(self, text: bytes, segment: bytes) -> None:
        place = decoded(text, SegmentHead).place
        self._has_segments = True
        count, packed, deleted = read_segment(segment, time_of(place.baseline))
        if not self._takes("TimeSeries", place.doc_id, count, len(segment), not packed) or not count:
            return
        change = SeriesChange(place.doc_id, place.name, by_policy=True)
        if deleted and not packed:
            change.delete(deleted[0], deleted[-1])
        else:
            for time in deleted:
                change.delete(time, time)
        if is_incremental(place.name):
            change.put(summed(entries_of(packed)))
        elif packed:
            change.append_packed(packed)
        self._add("TimeSeries", f"time series '{place.name}'", change.command())
        for name, last in place.expired.items():
            noted = SeriesChange(place.doc_id, name, by_policy=True).note_expiry(time_of(last))
            self._add("TimeSeries", f"the expiry of time series '{name}'", noted.command())
